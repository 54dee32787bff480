import asyncio
import gzip
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from functools import partial
from pathlib import Path

import aiohttp
import pytest

from pybernetes.cluster.pki.issuer import make_ca
from pybernetes.component.clock import FakeClock
from pybernetes.contracts.metrics_targets import Target
from pybernetes.formats.http1 import HttpError
from pybernetes.services.nodeagent.http.relay import Relay
from pybernetes.transport.http.front import Front
from pybernetes.transport.http.reply import Handler, Reply
from pybernetes.transport.http.request import Request


@asynccontextmanager
async def relayed(component: Handler, tmp_path: Path) -> AsyncIterator[aiohttp.ClientResponse]:
    """Scrape a component without TLS through a relay."""
    async with asyncio.TaskGroup() as tasks:
        behind = Front(component, tasks, FakeClock())
        await behind.start("127.0.0.1:0")
        make_ca(tmp_path)
        store = Target("etcd", "a", "http", f"127.0.0.1:{behind.port}")
        relay = Relay([store], tmp_path / "ca.crt")
        front = Front(partial(relay.serve, "etcd"), tasks, FakeClock())
        await front.start("127.0.0.1:0")
        url = f"http://127.0.0.1:{front.port}/a?b=c"
        headers = {"Authorization": "Bearer secret"}
        try:
            async with aiohttp.request("POST", url, headers=headers) as response:
                yield response
        finally:
            await front.drain(1.0)
            await behind.drain(1.0)


async def test_relay_forwards_only_get_metrics_and_preserves_gzip(tmp_path: Path) -> None:
    async def component(request: Request, reply: Reply) -> None:
        received = (request.method, request.path, bool(request.header("authorization")))
        await reply.respond(
            200, [("Content-Encoding", "gzip")], gzip.compress(str(received).encode())
        )

    async with relayed(component, tmp_path) as response:
        assert response.headers["Content-Encoding"] == "gzip"
        assert await response.text() == "('GET', '/metrics', False)"


async def test_response_is_streamed_and_truncation_is_an_error(tmp_path: Path) -> None:
    received = asyncio.Event()

    async def component(request: Request, reply: Reply) -> None:
        reply.start(200, [])
        await reply.write(b"first 1\n")
        await received.wait()
        raise HttpError(500, "cut")

    async with relayed(component, tmp_path) as response:
        assert await response.content.readline() == b"first 1\n"
        received.set()
        with pytest.raises(aiohttp.ClientError):
            await response.read()
