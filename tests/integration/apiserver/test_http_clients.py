"""curl, http.client, aiohttp and grpcio against our HTTP server, with and without TLS."""

import asyncio
import http.client
import ssl
import subprocess
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import aiohttp
import grpc
import pytest

from pybernetes.cluster.pki import issuer
from pybernetes.component.clock import SystemClock
from pybernetes.component.tls import (
    TlsFiles,
    channel_credentials,
    client_ssl_context,
    server_ssl_context,
)
from pybernetes.transport.http.front import Front
from pybernetes.transport.http.reply import Reply
from pybernetes.transport.http.request import Request
from pybernetes.transport.server import Server

LARGE = bytes(range(256)) * (12 << 12)
"""12 MiB, which spans many chunks and flow-control windows."""

CLIENT_TIMEOUT_S = 30.0


@dataclass
class RunningServer:
    port: int
    bob: TlsFiles
    is_secure: bool

    @property
    def url(self) -> str:
        return f"{'https' if self.is_secure else 'http'}://127.0.0.1:{self.port}"


async def handle_request(request: Request, reply: Reply) -> None:
    match request.path:
        case "/large":
            await reply.respond(200, (), LARGE)
        case "/pieces":
            reply.start(200, (("Content-Type", "text/plain"),))
            for number in range(100):
                await reply.write(b"%d\n" % number)
            reply.end()
        case "/refuse":
            await reply.respond(401, (), b"not before I know you")
        case _:
            body = await request.read(64 << 20)
            text = f"{request.method} {request.version} {len(body)}"
            await reply.respond(200, (("X-Checked", "yes"),), text.encode())


async def Echo(request: bytes, context: Any) -> bytes:
    return request


def grpc_server() -> Server:
    server = Server()
    methods = {"Echo": grpc.unary_unary_rpc_method_handler(Echo)}
    handler = grpc.method_handlers_generic_handler("test.Echo", methods)
    server.add_generic_rpc_handlers((handler,))
    return server


@pytest.fixture(scope="module")
def files(tmp_path_factory: pytest.TempPathFactory) -> dict[str, TlsFiles]:
    directory = tmp_path_factory.mktemp("pki")
    ca = issuer.make_ca(directory)
    return {
        "server": issuer.issue(ca, "server", [], ["127.0.0.1"], directory),
        "bob": issuer.issue(ca, "bob", ["dev"], [], directory),
    }


@asynccontextmanager
async def running_server(
    files: dict[str, TlsFiles], *, is_secure: bool
) -> AsyncIterator[RunningServer]:
    async with asyncio.TaskGroup() as tasks:
        context = server_ssl_context(files["server"]) if is_secure else None
        rpc_server = grpc_server()
        front = Front(handle_request, tasks, SystemClock(), context=context, grpc=rpc_server.accept)
        port = await front.start("127.0.0.1:0")
        try:
            yield RunningServer(port, files["bob"], is_secure)
        finally:
            await front.drain(1.0)
            await rpc_server.stop(0)


@pytest.fixture(params=[True, False], ids=["tls", "clear"])
async def served(
    request: pytest.FixtureRequest, files: dict[str, TlsFiles]
) -> AsyncIterator[RunningServer]:
    async with running_server(files, is_secure=request.param) as server:
        yield server


async def curl(server: RunningServer, *arguments: str) -> tuple[str, bytes]:
    """Return the HTTP version and status code that curl reports, and the response body."""
    command = ["curl", "-sS", "--max-time", "20", "-w", "%{stderr}%{http_version} %{http_code}"]
    if server.is_secure:
        bob = server.bob
        command += ["--cacert", str(bob.ca), "--cert", str(bob.cert), "--key", str(bob.key)]
    result = await asyncio.to_thread(
        subprocess.run,
        [*command, *arguments],
        capture_output=True,
        timeout=CLIENT_TIMEOUT_S,
        check=False,
    )
    assert result.returncode == 0, result.stderr
    return result.stderr.decode(), result.stdout


pytest_curl = pytest.mark.needs("curl")


@pytest_curl
@pytest.mark.parametrize("version", ["1.1", "2"])
async def test_curl_downloads_and_uploads_over_http1_and_http2(
    served: RunningServer, version: str, tmp_path: Path
) -> None:
    http2_flag = "--http2" if served.is_secure else "--http2-prior-knowledge"
    version_flag = "--http1.1" if version == "1.1" else http2_flag
    file = tmp_path / "large"
    file.write_bytes(LARGE)
    status, body = await curl(served, version_flag, f"{served.url}/large")
    assert (status, body == LARGE) == (f"{version} 200", True)
    status, body = await curl(served, version_flag, f"{served.url}/pieces")
    assert body.split() == [b"%d" % number for number in range(100)]
    status, body = await curl(served, version_flag, "-I", f"{served.url}/large")
    assert (status, f"content-length: {len(LARGE)}" in body.decode().lower()) == (
        f"{version} 200",
        True,
    )
    for arguments in (["-T", str(file)], ["--data-binary", f"@{file}"]):
        status, body = await curl(served, version_flag, *arguments, f"{served.url}/sent")
        assert status == f"{version} 200"
        assert body.split()[1:] == [version.encode(), b"%d" % len(LARGE)]
    status, body = await curl(served, version_flag, "-T", str(file), f"{served.url}/refuse")
    assert (status, body) == (f"{version} 401", b"not before I know you")


@pytest_curl
async def test_h2c_upgrade_is_ignored_and_curl_stays_on_http1(files: dict[str, TlsFiles]) -> None:
    async with running_server(files, is_secure=False) as server:
        for arguments in ([], ["-d", "body"]):
            status, body = await curl(server, "--http2", *arguments, f"{server.url}/sent")
            assert status == "1.1 200"
            assert body.endswith(b"4" if arguments else b"0")


@pytest_curl
async def test_curl_uploads_chunked_with_expect_100_continue(
    served: RunningServer, tmp_path: Path
) -> None:
    file = tmp_path / "some"
    file.write_bytes(b"x" * 100_000)
    chunked = ["--http1.1", "-H", "Transfer-Encoding: chunked", "-H", "Expect: 100-continue"]
    status, body = await curl(served, *chunked, "-T", str(file), f"{served.url}/sent")
    assert (status, body) == ("1.1 200", b"PUT 1.1 100000")


async def test_http_client_reuses_its_connection(served: RunningServer) -> None:
    def send_requests() -> None:
        connection: http.client.HTTPConnection
        if served.is_secure:
            context = client_ssl_context(served.bob)
            connection = http.client.HTTPSConnection("127.0.0.1", served.port, context=context)
        else:
            connection = http.client.HTTPConnection("127.0.0.1", served.port)
        try:
            local_addresses = set()
            for number in range(20):
                connection.request("POST", "/", b"x" * number)
                response = connection.getresponse()
                assert response.read() == b"POST 1.1 %d" % number
                local_addresses.add(connection.sock.getsockname())
            assert len(local_addresses) == 1
            connection.request("GET", "/large")
            assert connection.getresponse().read() == LARGE
            connection.request("PUT", "/", iter([b"a", b"b" * 100_000]), encode_chunked=True)
            assert connection.getresponse().read() == b"PUT 1.1 100001"
        finally:
            connection.close()

    await asyncio.to_thread(send_requests)


async def test_aiohttp_sends_many_concurrent_requests(served: RunningServer) -> None:
    tls: Any = client_ssl_context(served.bob) if served.is_secure else False
    connector = aiohttp.TCPConnector(ssl=tls)
    async with aiohttp.ClientSession(served.url, connector=connector) as session:

        async def send_requests(number: int) -> None:
            async with session.post("/", data=bytes(number * 100)) as response:
                assert await response.text() == f"POST 1.1 {number * 100}"

        async with asyncio.TaskGroup() as tasks:
            for number in range(200):
                tasks.create_task(send_requests(number))
        async with session.get("/pieces") as response:
            assert len((await response.read()).split()) == 100


async def test_grpc_is_served_on_the_same_port(served: RunningServer) -> None:
    address = f"127.0.0.1:{served.port}"
    dial: Callable[[], grpc.aio.Channel] = (
        (lambda: grpc.aio.secure_channel(address, channel_credentials(served.bob)))
        if served.is_secure
        else (lambda: grpc.aio.insecure_channel(address))
    )
    async with dial() as channel:
        echo = channel.unary_unary("/test.Echo/Echo")
        for size in (0, 10, 1_000_000):
            assert await echo(bytes(size), timeout=10) == bytes(size)
        missing = channel.unary_unary("/test.Echo/Missing")
        with pytest.raises(grpc.aio.AioRpcError) as raised:
            await missing(b"", timeout=10)
        assert raised.value.code() is grpc.StatusCode.UNIMPLEMENTED


async def test_certificate_from_another_ca_fails_the_handshake(
    files: dict[str, TlsFiles], tmp_path: Path
) -> None:
    untrusted = issuer.issue(issuer.make_ca(tmp_path), "bob", ["dev"], [], tmp_path)
    context = ssl.create_default_context(cafile=str(files["server"].ca))
    context.load_cert_chain(untrusted.cert, untrusted.key)

    async def send_requests(port: int) -> None:
        reader, writer = await asyncio.open_connection("127.0.0.1", port, ssl=context)
        try:
            writer.write(b"GET / HTTP/1.1\r\nHost: a\r\n\r\n")
            assert await reader.read() == b""
            raise ConnectionError("closed without an answer")
        finally:
            writer.transport.abort()

    async with running_server(files, is_secure=True) as server:
        with pytest.raises((ssl.SSLError, ConnectionError)):
            await send_requests(server.port)
