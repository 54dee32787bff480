"""Waits until a proxy has applied all that the API server holds, without asking what it should do.

The barrier moves a Service of its own to a new port, and that Service's endpoint too. A proxy reads
Services and EndpointSlices in order, so once the new ports work, it has seen every earlier change.
"""

import asyncio
import itertools

from tests.support.waiting import eventually

from . import clients, manifests
from .api import SERVICES, SLICES, Api
from .network import Address, abort
from .pods import Pod
from .servers import Greeting, Server
from .steps import Behavior, Endpoint, Protocol, Service

NAME = "barrier"
PORTS = range(2000, 4000)
ATTEMPT_S = 0.25


class Barrier:
    """Histories that wait at the same time share a round."""

    def __init__(self, api: Api, pod: Pod) -> None:
        self._api = api
        self._pod = pod
        self._ports = itertools.cycle(PORTS)
        self._lock = asyncio.Lock()
        self._started_rounds = 0
        self._finished_round = 0

    async def wait(self) -> None:
        needed_round = self._started_rounds + 1  # a running round may predate the caller's change
        async with self._lock:
            if self._finished_round < needed_round:
                self._started_rounds += 1
                await self._move()
                self._finished_round = self._started_rounds

    async def _move(self) -> None:
        port = next(self._ports)
        tcp = Protocol.TCP
        step = Service(port=port, has_selector=False)
        service = manifests.service(step, manifests.Identity(NAME), tcp)
        endpoints = manifests.endpoint_slice(
            NAME, [Endpoint(NAME)], {NAME: self._pod.ip}, tcp, port
        )
        server = Server(self._pod.network, (self._pod.ip, port), tcp)
        server.behave(Behavior.ANSWERS)
        try:
            await self._api.write(SLICES, endpoints)
            cluster_ip = (await self._api.write(SERVICES, service))["spec"]["clusterIP"]
            await eventually(lambda: self._is_served((cluster_ip, port)))
        finally:
            server.close()

    async def _is_served(self, address: Address) -> bool:
        sock = self._pod.network.client_socket(Protocol.TCP)
        try:
            reply = await clients.connect(sock, address, ATTEMPT_S) or await clients.ask(sock)
            return isinstance(reply, Greeting)
        finally:
            abort(sock)
