import asyncio
import ssl
from pathlib import Path
from typing import Any

import pytest

from pybernetes.cluster.pki import issuer
from pybernetes.component.clock import FakeClock
from pybernetes.component.tls import TlsFiles, client_ssl_context, server_ssl_context
from pybernetes.transport.http.front import Front
from pybernetes.transport.http2 import ServerStream, StreamHandler

GET = b"GET /%b HTTP/1.1\r\nHost: a\r\n\r\n"


class BlockingHandler:
    """A handler that blocks on /slow until it is released."""

    def __init__(self) -> None:
        self.started = asyncio.Event()
        self.release = asyncio.Event()
        self.cancelled = 0
        self.all_cancelled = asyncio.Event()

    async def handle(self, request: Any, reply: Any) -> None:
        if request.path == "/slow":
            self.started.set()
            try:
                await self.release.wait()
            except asyncio.CancelledError:
                self.cancelled += 1
                if self.cancelled == 2:
                    self.all_cancelled.set()
                raise
        await reply.respond(200, (), request.version.encode())


async def test_one_plaintext_port_serves_http1_and_http2(serve: Any, echo: Any) -> None:
    async with serve(echo) as server:
        http1_peer = await server.connect()
        http2_peer = await server.connect_http2()
        assert await http2_peer.response(http2_peer.request("/2")) == (200, b"GET /2 ")
        for byte in GET % b"1":
            http1_peer.send(bytes([byte]))
            await asyncio.sleep(0)
        assert await http1_peer.response() == (200, b"GET /1 ")


async def test_http2_preface_is_detected_byte_by_byte(serve: Any, echo: Any) -> None:
    async with serve(echo) as server:
        peer = await server.connect_http2()
        peer.engine.send_request(
            [
                (b":method", b"GET"),
                (b":scheme", b"http"),
                (b":path", b"/"),
                (b":authority", b"a"),
            ],
            end_stream=True,
        )
        peer.bodies[1] = bytearray()
        for byte in peer.engine.data_to_send():
            peer.writer.write(bytes([byte]))
            await asyncio.sleep(0.0005)
        assert await peer.response(1) == (200, b"GET / ")


async def test_grpc_requests_are_routed_to_the_grpc_server(serve: Any, echo: Any) -> None:
    def accept(stream: ServerStream) -> StreamHandler:
        stream.respond([(b":status", b"200"), (b"grpc-status", b"0")], end=True)
        return NoOpHandler()

    async with serve(echo, grpc=accept) as server:
        peer = await server.connect_http2()
        for content_type in (b"application/grpc", b"application/grpc+proto"):
            stream = peer.request("/a.B/C", "POST", b"", (b"content-type", content_type))
            await peer.receive_until(lambda stream=stream: stream in peer.heads)
            assert peer.heads[stream][b"grpc-status"] == b"0"
        stream = peer.request("/a.B/C", "POST", b"x", (b"content-type", b"application/json"))
        assert await peer.response(stream) == (200, b"POST /a.B/C x")


class NoOpHandler:
    """A no-op stream handler."""

    def data_received(self, data: bytes) -> None:
        pass

    def end_received(self) -> None:
        pass

    def writable(self) -> None:
        pass

    def closed(self, error_code: int | None) -> None:
        pass


async def test_drain_finishes_requests_in_flight(serve: Any) -> None:
    handler = BlockingHandler()
    async with serve(handler.handle) as server, asyncio.timeout(5):
        idle = await server.connect()
        busy = await server.connect()
        http2_peer = await server.connect_http2()
        idle.send(GET % b"")
        await idle.response()
        stream = http2_peer.request("/slow")
        busy.send(GET % b"slow")
        await handler.started.wait()
        await http2_peer.receive_until(lambda: not http2_peer.engine.want_write)
        drained = asyncio.ensure_future(server.front.drain(5.0))
        assert await idle.read_to_eof() == b""
        with pytest.raises(ConnectionRefusedError):
            await server.connect()
        assert not drained.done()
        handler.release.set()
        response = await busy.read_to_eof()
        assert response.startswith(b"HTTP/1.1 200 ")
        assert b"\r\nConnection: close\r\n" in response
        assert await http2_peer.response(stream) == (200, b"2")
        assert http2_peer.is_going_away
        await drained
        assert handler.cancelled == 0


async def test_drain_cancels_requests_after_the_grace_period(serve: Any) -> None:
    handler = BlockingHandler()
    async with serve(handler.handle) as server, asyncio.timeout(5):
        busy = await server.connect()
        http2_peer = await server.connect_http2()
        busy.send(GET % b"slow")
        await handler.started.wait()
        handler.started.clear()
        http2_peer.request("/slow")
        await handler.started.wait()
        await server.front.drain(0.05)
        await handler.all_cancelled.wait()


async def test_bind_error_names_the_address(serve: Any, echo: Any) -> None:
    async with serve(echo) as server:
        with pytest.raises(OSError, match=f"cannot listen on 127.0.0.1:{server.front.port}: "):
            await server.front.start(f"127.0.0.1:{server.front.port}")


@pytest.fixture(scope="module")
def files(tmp_path_factory: pytest.TempPathFactory) -> dict[str, TlsFiles]:
    directory = tmp_path_factory.mktemp("pki")
    authority = issuer.make_ca(directory)
    return {
        "server": issuer.issue(authority, "server", [], ["127.0.0.1"], directory),
        "bob": issuer.issue(authority, "bob", ["dev"], [], directory),
    }


async def _report_certificate(request: Any, reply: Any) -> None:
    certificate = request.peer.certificate
    text = "nobody" if certificate is None else str(len(certificate))
    await reply.respond(200, (), f"{request.version} {text}".encode())


@pytest.mark.sampled
@pytest.mark.parametrize("alpn", ["h2", "http/1.1", ""])
async def test_alpn_selects_the_protocol_and_the_client_certificate_is_exposed(
    serve: Any, files: dict[str, TlsFiles], alpn: str
) -> None:
    bob = client_ssl_context(files["bob"])
    nobody = ssl.create_default_context(cafile=str(files["bob"].ca))
    der = len(ssl.PEM_cert_to_DER_cert(Path(files["bob"].cert).read_text()))
    async with serve(_report_certificate, context=server_ssl_context(files["server"])) as server:
        for context, name in ((bob, str(der)), (nobody, "nobody")):
            if alpn:
                context.set_alpn_protocols([alpn])
            reader, writer = await asyncio.open_connection(
                "127.0.0.1", server.front.port, ssl=context
            )
            peer = server.peer(reader, writer, is_http2=alpn == "h2")
            if alpn == "h2":
                assert await peer.response(peer.request("/")) == (200, f"2 {name}".encode())
            else:
                peer.send(GET % b"")
                assert await peer.response() == (200, f"1.1 {name}".encode())


async def test_no_new_requests_start_while_the_task_group_is_cancelled() -> None:
    handler = BlockingHandler()
    events: list[str] = []

    async def crash() -> None:
        await handler.started.wait()
        raise LookupError("another task")

    try:
        async with asyncio.timeout(5), asyncio.TaskGroup() as tasks:
            front = Front(handler.handle, tasks, FakeClock())
            port = await front.start("127.0.0.1:0")
            streams = [await asyncio.open_connection("127.0.0.1", port) for _ in range(2)]
            (_, idle), (busy_reader, busy) = streams
            idle.write(b"G")
            busy.write(GET % b"slow")
            tasks.create_task(crash())
            await asyncio.Event().wait()
    except* LookupError:
        events.append("crashed")
    assert (handler.cancelled, events) == (1, ["crashed"])
    async with asyncio.timeout(5):
        idle.write((GET % b"late")[1:])
        assert await busy_reader.read() == b""
        await front.drain(0.05)
    assert front.connections_open == 0
    for writer in (idle, busy):
        writer.transport.abort()
