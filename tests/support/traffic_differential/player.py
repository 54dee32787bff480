"""Plays a history on one side, and records what its clients see."""

import asyncio
import itertools
import socket
from collections import Counter
from collections.abc import Sequence

from . import clients
from .clients import DnsAnswer, Reply
from .cluster import Cluster
from .connection import Connection
from .manifests import TARGET_PORT, full_name
from .network import Address, abort
from .outcomes import Observation, Record, answered_by, once
from .script import CLIENT
from .servers import Greeting
from .stage import Stage, staged
from .steps import (
    Accident,
    Ask,
    Behave,
    Change,
    Close,
    End,
    Front,
    History,
    Open,
    Pin,
    Protocol,
    Push,
    Reappear,
    Remove,
    Resolve,
    Roam,
    Sample,
    ShowSource,
    Step,
    TcpCall,
    Vanish,
    Visit,
    Wait,
)

FIRST_REQUESTS = 60
"""If these all end alike, a sample is over. They miss one of four endpoints once in 30 million."""
SAMPLE_REQUESTS = 480
BURST_REQUESTS = 20
"""More would overflow a UDP socket's buffer. Fewer need many turns of a busy event loop."""
BURST_GAP_S = 0.04
OPEN_ATTEMPTS = 40
OPEN_TIMEOUT_S = 12.0
ROAM_REQUESTS = 16
"""These all meet the same one of three pods once in 14 million."""


async def play(cluster: Cluster, history: History) -> Record:
    observations = []
    async with staged(cluster, history) as stage, asyncio.TaskGroup() as background:
        player = Player(stage, background)
        try:
            for step in history.steps:
                observations.append(await player.play(step))
        except AssertionError as error:
            return Record(tuple(observations), error=str(error))
        finally:
            player.close()
    return Record(tuple(observations))


class Player:
    """A step that cannot be played raises AssertionError."""

    def __init__(self, stage: Stage, background: asyncio.TaskGroup) -> None:
        self._stage = stage
        self._background = background
        self._connection: Connection | None = None
        self._flow: socket.socket | None = None

    def close(self) -> None:
        if self._connection is not None:
            self._connection.abort()
        if self._flow is not None:
            self._flow.close()

    async def play(self, step: Step) -> Observation:
        if isinstance(step, Remove) and self._connection is not None:
            await self._connection.play(Close(End.SERVER))
        if isinstance(step, Change):
            await self._stage.change(step)
            return Observation()
        await self._stage.settle()
        if isinstance(step, Accident):
            await self._let_happen(step)
            return Observation()
        if isinstance(step, TcpCall):
            assert self._connection is not None, "no connection is open"
            return await self._connection.play(step)
        if isinstance(step, Sample):
            return await self._sample(step)
        return once(await self._visit(step))

    async def _let_happen(self, step: Accident) -> None:
        match step:
            case Behave():
                self._stage.server_of(step.pod).behave(step.behavior)
            case Vanish():
                await self._stage.network_of(step.pod).vanish()
                if step.for_s is not None:
                    self._background.create_task(self._reappear_later(step.pod, step.for_s))
            case Reappear():
                await self._stage.network_of(step.pod).reappear()
            case Wait():
                await asyncio.sleep(step.duration_s)

    async def _reappear_later(self, pod: str, delay_s: float) -> None:
        await asyncio.sleep(delay_s)
        await self._stage.network_of(pod).reappear()

    async def _visit(self, step: Visit) -> str:
        match step:
            case ShowSource():
                return await self._show_source(step)
            case Resolve():
                return self._describe_answer(await self._resolve(step.front))
            case Pin():
                return await self._pin(step)
            case Roam():
                return await self._roam(step)
            case Open():
                return await self._open(step)
            case Ask():
                assert self._flow is not None, "no flow is open"
                return self._describe(await clients.ask(self._flow))
            case Push():
                assert self._flow is not None, "no flow is open"
                self._stage.server_of(step.pod).push()
                return self._describe(await clients.read_greeting(self._flow))

    async def _sample(self, step: Sample) -> Observation:
        addresses = await self._addresses_of(step.client, step.front)
        if not addresses:
            return once("no address")
        counts = await self._count(step.client, addresses, FIRST_REQUESTS)
        if len(counts) > 1:
            counts += await self._count(step.client, addresses, SAMPLE_REQUESTS - FIRST_REQUESTS)
        return Observation(dict(counts))

    async def _count(self, client: str, addresses: Sequence[Address], size: int) -> Counter[str]:
        """Send requests to the addresses in turn. None waits for another."""
        requests = []
        async with asyncio.TaskGroup() as group:
            for address in itertools.islice(itertools.cycle(addresses), size):
                requests.append(group.create_task(self._request(client, address)))
                if len(requests) % BURST_REQUESTS == 0:
                    await asyncio.sleep(BURST_GAP_S)
        return Counter(self._describe(request.result()) for request in requests)

    async def _request(self, client: str, address: Address) -> Reply:
        sock = self._stage.network_of(client).client_socket(self._stage.protocol)
        try:
            reply = await clients.request(sock, address)
        finally:
            abort(sock)
        if isinstance(reply, Greeting) and (accepted := self._take_server_end(reply)):
            abort(accepted)
        return reply

    def _take_server_end(self, greeting: Greeting) -> socket.socket | None:
        server = self._stage.servers.get(greeting.pod_ip)
        return server.accepted.pop(greeting.connection, None) if server else None

    async def _show_source(self, step: ShowSource) -> str:
        for _ in range(OPEN_ATTEMPTS):
            reply = await self._request(
                step.client, self._stage.address_of(step.client, step.front)
            )
            if not isinstance(reply, Greeting):
                return reply
            if reply.pod_ip == self._stage.pods[step.pod].ip:
                is_own = reply.client_ip == self._stage.pods[step.client].ip
                return "the client's address" if is_own else "another address"
        return "never reached"

    async def _pin(self, step: Pin) -> str:
        reply = await self._request(step.client, self._stage.address_of(step.client, step.front))
        if (
            isinstance(reply, Greeting)
            and (chosen := self._stage.name_of(reply.pod_ip)) in step.pods
        ):
            pods = self._stage.pods
            first = step.pods[0]
            pods[first], pods[chosen] = pods[chosen], pods[first]
        return self._describe(reply)

    async def _roam(self, step: Roam) -> str:
        seen = set()
        for _ in range(ROAM_REQUESTS):
            reply = await self._request(
                step.client, self._stage.address_of(step.client, step.front)
            )
            if not isinstance(reply, Greeting):
                return reply
            seen.add(reply.pod_ip)
            if len(seen) > 1:
                return "moves"
            await asyncio.sleep(step.pause_s)
        return "stays"

    async def _open(self, step: Open) -> str:
        """A TCP client sends nothing, so the server speaks first."""
        is_tcp = self._stage.protocol is Protocol.TCP
        greet = clients.read_greeting if is_tcp else clients.ask
        address = self._stage.address_of(step.client, step.front)
        for _ in range(OPEN_ATTEMPTS):
            sock = self._stage.network_of(step.client).client_socket(self._stage.protocol)
            reply = await clients.connect(sock, address, OPEN_TIMEOUT_S) or await greet(sock)
            if isinstance(reply, Greeting) and self._stage.name_of(reply.pod_ip) == step.pod:
                accepted = self._take_server_end(reply)
                self._connection = Connection(sock, accepted) if accepted else None
                self._flow = None if is_tcp else sock
                return self._describe(reply)
            abort(sock)
            if not isinstance(reply, Greeting):
                return reply
        return "never reached"

    async def _addresses_of(self, client: str, front: Front) -> list[Address]:
        if front not in (Front.NAME, Front.ALIAS):
            return [self._stage.address_of(client, front)]
        service = self._stage.service
        port = TARGET_PORT if service.is_headless else service.port
        return [(ip, port) for ip in (await self._resolve(front)).addresses]

    async def _resolve(self, front: Front) -> DnsAnswer:
        identity = self._stage.identity
        name = full_name(identity.alias if front is Front.ALIAS else identity.name)
        network = self._stage.network_of(CLIENT)
        return await clients.resolve(network, self._stage.cluster.dns_ip, name)

    def _describe(self, reply: Reply) -> str:
        if isinstance(reply, Greeting):
            return answered_by(self._stage.name_of(reply.pod_ip))
        return reply

    def _describe_answer(self, answer: DnsAnswer) -> str:
        records = sorted(self._stage.name_of(ip) for ip in answer.addresses)
        if answer.has_alias:
            records.insert(0, "CNAME")
        return f"{answer.code} [{', '.join(records)}]"
