"""Cluster DNS forwards to a resolver such as `nameserver fe80::1%wlan0`."""

import asyncio
import random
import socket
import subprocess
from pathlib import Path

import pytest

from pybernetes.services.proxy.dns.forwarder import Forwarder, Resolvers
from tests.support.own_network import own_network

TIMEOUT_S = 30


@pytest.mark.needs("root", "ip")
@pytest.mark.parametrize("scope", ["lo", "1"])
async def test_the_query_is_sent_within_the_scope(tmp_path: Path, scope: str) -> None:
    (file := tmp_path / "resolv.conf").write_text(f"nameserver fe80::1%{scope}\n")
    kind = socket.SOCK_DGRAM | socket.SOCK_NONBLOCK
    with own_network(), socket.socket(socket.AF_INET6, kind) as server:
        script = "link set lo up\naddress add fe80::1/64 dev lo nodad"
        subprocess.run(("ip", "-batch", "-"), input=script, text=True, check=True)
        server.bind(("::", 0))
        host = Resolvers(file, (), server.getsockname()[1])
        async with asyncio.timeout(TIMEOUT_S), asyncio.TaskGroup() as tasks:
            forwarder = Forwarder(host, tasks, random.Random(1))
            asking = tasks.create_task(forwarder.detects_loop(b"\3org\0", host.addresses()[0]))
            assert b"\3org\0" in await asyncio.get_running_loop().sock_recv(server, 512)
            asking.cancel()
