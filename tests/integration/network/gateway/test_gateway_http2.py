"""HTTP/2 and gRPC through the gateway, with the h2 and grpcio libraries as its peers."""

import asyncio
from collections.abc import AsyncIterator
from typing import Any

import grpc
import pytest
from h2 import events
from h2.config import H2Configuration
from h2.connection import H2Connection
from h2.errors import ErrorCodes

from pybernetes.services.proxy.core.gateway.model import Listener, VirtualHost
from tests.support.gateway_lab import (
    GET,
    OK,
    Lab,
    Wire,
    certificate,
    client_context,
    gateway_lab,
    rule,
    target,
)

pytestmark = pytest.mark.quick

FRAME = bytes(16_384)


class Http2:
    """One end of an HTTP/2 connection that does not validate outgoing headers."""

    def __init__(self, wire: Wire, *, is_client: bool = True) -> None:
        self.wire = wire
        self.h2 = H2Connection(
            H2Configuration(
                is_client,
                "utf-8",
                validate_outbound_headers=False,
                normalize_outbound_headers=False,
            )
        )
        self.h2.initiate_connection()
        self._events: list[Any] = []

    def request(self, *extra: tuple[str, str], path: str = "/", is_end: bool = True) -> int:
        method = "GET" if is_end else "POST"
        stream = self.h2.get_next_available_stream_id()
        first = {":method": method, ":scheme": "http", ":authority": "shop", ":path": path}
        self.h2.send_headers(stream, [*first.items(), *extra], end_stream=is_end)
        self.flush()
        return stream

    def flush(self) -> None:
        self.wire.send(self.h2.data_to_send())

    async def next(self, *kinds: type) -> Any:
        """Return the next event of one of these kinds, and drop those before it."""
        while True:
            self.flush()
            while self._events:
                if isinstance(event := self._events.pop(0), kinds):
                    return event
            data = await self.wire.reader.read(1 << 20)
            assert data, "the connection was closed"
            self._events = self.h2.receive_data(data)

    async def status(self) -> str:
        return str(dict((await self.next(events.ResponseReceived)).headers)[":status"])


async def test_http2_to_an_http1_backend_with_cookies_and_trailers(lab: Lab) -> None:
    backend = await lab.backend()
    client = Http2(await lab.client())
    cookies = ("cookie", "a=1"), ("cookie", "b=2")
    stream = client.request(*cookies, ("expect", "100-continue"), is_end=False)
    await client.next(events.InformationalResponseReceived)
    client.h2.send_data(stream, GET)
    client.h2.send_headers(stream, [("sum", "1")], end_stream=True)
    client.flush()
    wire, head, body = await backend.request()
    assert head[:3] == ["POST / HTTP/1.1", "Host: shop", "cookie: a=1; b=2"]
    assert (head[-2:], body) == (["Transfer-Encoding: chunked", "sum: 1"], GET)
    wire.send(b"HTTP/1.1 200 OK\r\nX-A: b \r\nConnection: close\r\nTransfer-Encoding: chunked\r\n")
    wire.send(b"\r\n2\r\nok\r\n0\r\nSum: 2\r\n\r\n")
    assert (await client.next(events.ResponseReceived)).headers == [
        (":status", "200"),
        ("x-a", "b"),
    ]
    assert (await client.next(events.DataReceived)).data == b"ok"
    assert (await client.next(events.TrailersReceived)).headers == [("sum", "2")]


async def test_requests_cannot_be_smuggled_into_http1(lab: Lab) -> None:
    backend = await lab.backend()
    client = Http2(await lab.client())
    client.request(("host", "other"))
    assert await client.status() == "400"
    for path, *extra in (
        ("/", ("transfer-encoding", "chunked")),
        ("/", ("a", "b\r\nContent-Length: 5")),
        ("/", ("a: b\r\nc", "d")),
        ("/", ("content-length", "5")),
        ("/", ("content-length", "0"), ("content-length", "5")),
        ("/ HTTP/1.1\r\n\r\nGET /admin",),
    ):
        client = Http2(await lab.client())
        client.request(*extra, path=path)  # type: ignore[arg-type]
        error = await client.next(events.StreamReset, events.ConnectionTerminated)
        assert error.error_code == ErrorCodes.PROTOCOL_ERROR
    assert backend.accepted.empty()
    client = Http2(await lab.client())
    stream = client.request(("content-length", "1"), is_end=False)
    wire = await backend.accepted.get()
    await wire.head()
    client.h2.send_data(stream, b"!" + GET)
    await client.next(events.StreamReset, events.ConnectionTerminated)
    assert await wire.rest() == b""


async def test_stalled_stream_closes_only_its_own_backend_connection() -> None:
    async with gateway_lab(stall_s=0.2) as lab:
        lab.serve(rule())
        backend = await lab.backend()
        client = Http2(await lab.client())
        client.h2.increment_flow_control_window(1 << 30)
        stalled = client.request()
        wire, _, _ = await backend.request()
        wire.send(b"HTTP/1.1 200 OK\r\n\r\n" + FRAME * 2_000)
        assert await client.status() == "200"
        assert (await client.next(events.StreamReset)).stream_id == stalled
        assert await wire.rest() == b""
        client.request()
        (await backend.request())[0].send(OK)
        assert await client.status() == "200"


async def test_http1_to_an_http2_backend_with_tls_and_a_refused_stream(lab: Lab) -> None:
    lab.serve(rule(targets=(target(protocol="h2"),)))
    backend = await lab.backend(tls_name="backend")
    client = await lab.client(b"POST /a HTTP/1.1\r\nHost: shop\r\nContent-Length: 2\r\n\r\nhi")
    servers = [Http2(await backend.accepted.get(), is_client=False)]
    first = await servers[0].next(events.RequestReceived)
    assert {":scheme": "https", ":path": "/a", "content-length": "2"}.items() <= {*first.headers}
    servers[0].h2.send_headers(first.stream_id, [(":status", "200")])
    servers[0].h2.send_data(first.stream_id, b"ok", end_stream=True)
    servers[0].flush()
    assert (await client.message())[1] == b"ok"
    client.send(b"POST /b HTTP/1.1\r\nHost: shop\r\nContent-Length: 2\r\n\r\nho")
    await servers[0].next(events.RequestReceived)
    servers[0].h2.close_connection(last_stream_id=first.stream_id)
    servers[0].flush()
    servers.append(Http2(await backend.accepted.get(), is_client=False))
    resent = await servers[1].next(events.DataReceived)
    servers[1].h2.send_headers(resent.stream_id, [(":status", "202")], end_stream=True)
    servers[1].flush()
    assert (resent.data, await client.status()) == (b"ho", 202)


async def test_http2_backend_is_reconnected_after_a_protocol_error(lab: Lab) -> None:
    lab.serve(rule(targets=(target(protocol="h2c"),)))
    backend = await lab.backend()
    client = await lab.client(GET)
    for status in ("201", "202"):
        server = Http2(await backend.accepted.get(), is_client=False)
        request = await server.next(events.RequestReceived)
        server.h2.send_headers(request.stream_id, [(":status", status)], end_stream=True)
        server.flush()
        assert await client.status() == int(status)
        client.send(GET)
        await server.next(events.RequestReceived)
        server.wire.send(bytes(9))  # DATA on stream 0


async def test_alpn_selects_http2(lab: Lab) -> None:
    hosts = (VirtualHost(hostname="", rules=(rule(),)),)
    lab.listen(Listener(hosts=hosts, certificates=(("", certificate("shop")),)), is_tls=True)
    backend = await lab.backend()
    wire = await lab.client(server_hostname="shop", ssl=client_context("h2", "http/1.1"))
    assert wire.writer.get_extra_info("ssl_object").selected_alpn_protocol() == "h2"
    client = Http2(wire)
    client.request()
    backend_wire, head, _ = await backend.request()
    backend_wire.send(OK)
    assert "X-Forwarded-Proto: https" in head
    assert await client.status() == "200"


async def echo(requests: AsyncIterator[bytes], context: Any) -> AsyncIterator[bytes]:
    context.set_trailing_metadata((("sum", "1"),))
    async for request in requests:
        if request == b"fail":
            await context.abort(grpc.StatusCode.FAILED_PRECONDITION, "as asked")
        yield request


@pytest.fixture
async def grpc_backend(lab: Lab) -> AsyncIterator[grpc.aio.Server]:
    server = grpc.aio.server()
    methods = {"Chat": grpc.stream_stream_rpc_method_handler(echo)}
    server.add_generic_rpc_handlers([grpc.method_handlers_generic_handler("Echo", methods)])
    await lab.endpoints("web", server.add_insecure_port("127.0.0.1:0"))
    await server.start()
    lab.serve(
        rule("/Echo", targets=(target(protocol="h2c"),)), rule("/Empty", targets=(target("none"),))
    )
    yield server
    await server.stop(None)


def channel_to(lab: Lab) -> grpc.aio.Channel:
    return grpc.aio.insecure_channel("{}:{}".format(*lab.address), [("grpc.enable_http_proxy", 0)])


@pytest.mark.usefixtures("grpc_backend")
async def test_grpc_streams_both_ways_with_trailers(lab: Lab) -> None:
    async def chat(channel: grpc.aio.Channel, *messages: bytes) -> None:
        call = channel.stream_stream("/Echo/Chat")()
        for message in messages:
            await call.write(message)
            assert await call.read() == message
        await call.done_writing()
        assert await call.code() == grpc.StatusCode.OK
        assert (await call.trailing_metadata())["sum"] == "1"

    async with channel_to(lab) as channel, asyncio.TaskGroup() as tasks:
        tasks.create_task(chat(channel, b"a", FRAME * 200, b"b"))
        for number in range(20):
            tasks.create_task(chat(channel, b"%d" % number))


async def test_gateway_errors_map_to_grpc_status_codes(
    lab: Lab, grpc_backend: grpc.aio.Server
) -> None:
    async with channel_to(lab) as channel:
        for method, code in (
            ("/Echo/Chat", grpc.StatusCode.FAILED_PRECONDITION),
            ("/Other/Chat", grpc.StatusCode.UNIMPLEMENTED),
            ("/Empty/Chat", grpc.StatusCode.UNAVAILABLE),
        ):
            assert await channel.unary_unary(method)(b"fail").code() == code
        call = channel.stream_stream("/Echo/Chat")()
        await call.write(b"a")
        await call.read()
        await grpc_backend.stop(None)
        assert await call.code() == grpc.StatusCode.UNAVAILABLE
