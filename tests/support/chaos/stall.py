"""The fault that freezes the cluster's disk, and the requests that must succeed meanwhile."""

import asyncio
import random
import socket
import time
from contextlib import ExitStack
from functools import partial
from pathlib import Path

import aiohttp
import dnslib

from pybernetes.cluster import control
from pybernetes.cluster.spec import ClusterSpec
from pybernetes.operations.chaos.load import fetch, repeat
from pybernetes.operations.chaos.report import Outcome
from pybernetes.operations.chaos.schedule import Fault
from pybernetes.operations.inspection import status
from pybernetes.uninterrupted import in_thread
from tests.support.loop_disk import frozen
from tests.support.waiting import eventually

from .history import History

DURATIONS_S = (5.0, 12.0, 25.0)
"""These outlast a request's timeout, a node's grace period, and the controllers' Lease."""
AFTERMATH_S = 3.0
"""How long the requests go on after the recovery, when the delayed writes have their effect."""
SERVICE_NAME = "guestbook.default.svc.cluster.local"
DNS_PORT = 53


async def stall_disk(
    spec: ClusterSpec,
    disk: Path,
    duration_s: float,
    *,
    http: aiohttp.ClientSession,
    url: str,
    history: History,
) -> Outcome:
    """Freeze the disk while nothing else is broken; `url` is that of the guestbook's Service."""
    async with asyncio.TaskGroup() as tasks:
        calls = (partial(fetch, http, f"{url}/whoami"), partial(_resolve, spec.dns_address))
        requesting = [tasks.create_task(repeat(call, history.stall_requests)) for call in calls]
        started_s = time.monotonic()
        with ExitStack() as thaw:
            await in_thread(thaw.enter_context, frozen(disk))  # this flushes the disk first
            await asyncio.sleep(duration_s)
        ended_s = time.monotonic()
        await eventually(partial(asyncio.to_thread, _unready, spec), [])
        recovered_s = time.monotonic()
        await asyncio.sleep(AFTERMATH_S)
        for task in requesting:
            task.cancel()
    return Outcome(Fault(0, "stall", "disk", duration_s), started_s, ended_s, recovered_s)


def _unready(spec: ClusterSpec) -> list[str]:
    observed = status.observe(spec)
    return control.unready(spec, observed) if observed else ["the supervisor"]


async def _resolve(server: str) -> None:
    """Look up the guestbook's Service in cluster DNS. Raises OSError."""
    loop = asyncio.get_running_loop()
    name = _in_random_case(SERVICE_NAME)  # the proxy would answer a repeated query from its cache
    with socket.socket(type=socket.SOCK_DGRAM) as client:
        client.setblocking(False)
        client.connect((server, DNS_PORT))
        client.send(dnslib.DNSRecord.question(name).pack())
        response = dnslib.DNSRecord.parse(await loop.sock_recv(client, 512))
    if not response.rr:
        raise OSError(f"no address for {SERVICE_NAME}")


def _in_random_case(name: str) -> str:
    return "".join(random.choice((letter, letter.upper())) for letter in name)
