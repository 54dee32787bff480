"""Clients of logs and upgraded connections may stop reading, but dead ones are dropped."""

import asyncio
import subprocess
import sys
from pathlib import Path

import pytest

from pybernetes.transport import tcp
from tests.support.own_network import own_network
from tests.support.waiting import eventually

UPGRADE = b"GET / HTTP/1.1\r\nHost: a\r\nConnection: Upgrade\r\nUpgrade: raw\r\n\r\n"
LOG = b"GET /log HTTP/1.1\r\nHost: a\r\nConnection: close\r\n\r\n"
OTHER = b"GET /other HTTP/1.1\r\nHost: a\r\n\r\n"
BODY_BYTES = 16 << 20
"""More than all buffers between the handler and the client."""


async def send_body(request, reply):
    if request.upgrade:
        await reply.upgrade([]).write(bytes(BODY_BYTES))
        return
    if request.path == "/log":
        reply.allow_pauses()
    reply.start(200, [], BODY_BYTES)
    await reply.write(bytes(BODY_BYTES))
    reply.end()


async def open_stream(server, request):
    peer = await server.connect()
    peer.send(request)
    await peer.head()
    return peer


async def outlast_the_stall_timeout(server):
    """Wait until the server has dropped a later client that may not pause."""
    await open_stream(server, OTHER)
    await eventually(lambda: server.front.connections_open <= 1)


@pytest.mark.sampled
@pytest.mark.parametrize("request_head", [UPGRADE, LOG], ids=["upgrade", "log"])
async def test_pausing_client_gets_everything(serve, request_head):
    async with serve(send_body, stall_s=0.05) as server:
        peer = await open_stream(server, request_head)
        await outlast_the_stall_timeout(server)
        assert len(await peer.read_to_eof()) == BODY_BYTES


@pytest.mark.core
async def test_pausing_http2_client_gets_everything(serve):
    async with serve(send_body, stall_s=0.05) as server:
        peer = await server.connect_http2()
        stream = peer.request("/log")
        await outlast_the_stall_timeout(server)
        status, body = await peer.response(stream)
        assert (status, len(body)) == (200, BODY_BYTES)


async def test_client_that_pauses_for_too_long_is_dropped(serve):
    async with serve(send_body, stall_s=0.05, pause_s=0.1) as server:
        await open_stream(server, UPGRADE)
        await eventually(lambda: server.front.connections_open, 0)


@pytest.mark.skipif(sys.platform != "linux", reason="only Linux reports its send queue")
async def test_input_after_the_handlers_end_does_not_destroy_unsent_output(serve):
    output_bytes = 1 << 20

    async def send_and_return(request, reply):
        await reply.upgrade([]).write(bytes(output_bytes))

    async with serve(send_and_return) as server:
        peer = await open_stream(server, UPGRADE)
        peer.send(bytes(BODY_BYTES))
        await peer.writer.drain()
        assert await peer.reader.readexactly(output_bytes) == bytes(output_bytes)


def set_loopback(state):
    subprocess.run(["ip", "link", "set", "lo", state], check=True)


@pytest.fixture
def impatient_network(monkeypatch):
    """A network namespace in which TCP gives up within seconds."""
    for name in ("KEEPALIVE_IDLE_S", "KEEPALIVE_INTERVAL_S", "KEEPALIVE_PROBES"):
        monkeypatch.setattr(tcp, name, 1)
    with own_network():
        Path("/proc/sys/net/ipv4/tcp_retries2").write_text("1")
        set_loopback("up")
        yield


@pytest.mark.long
@pytest.mark.needs("root", "ip")
@pytest.mark.parametrize("output", [b"", b"unacknowledged"], ids=["idle", "sending"])
async def test_client_behind_a_cut_link_is_dropped(serve, impatient_network, output):
    is_cut = asyncio.Event()

    async def wait_for_input(request, reply):
        duplex = reply.upgrade([])
        await duplex.read()  # this input also acknowledges the response
        set_loopback("down")
        is_cut.set()
        await duplex.write(output)
        await duplex.read()

    async with serve(wait_for_input) as server:
        peer = await open_stream(server, UPGRADE)
        peer.send(b"hello")
        await is_cut.wait()
        await peer.close()  # the server cannot learn of this
        await eventually(lambda: server.front.connections_open, 0)
