"""HTTP and gRPC probes against real local servers."""

import asyncio
import ssl
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress
from pathlib import Path

import msgspec
import pytest

from pybernetes.api.core_v1 import Container, Probe
from pybernetes.cluster.pki import issuer
from pybernetes.component.clock import SystemClock
from pybernetes.component.rpc_server import RpcServer
from pybernetes.machinery.resource import Json
from pybernetes.services.nodeagent.config import Config
from pybernetes.services.nodeagent.pods.prober import Prober
from pybernetes.services.nodeagent.runtime.fake import FakeRuntime
from pybernetes.testing.ports import free_port

HOST = "127.0.0.1"
EMPTY = b"Content-Length: 0\r\n\r\n"


@asynccontextmanager
async def answering(
    *answers: bytes, tls: ssl.SSLContext | None = None
) -> AsyncIterator[tuple[int, list[str]]]:
    """Serve the responses in order; yield the port and the received requests."""
    asked: list[str] = []
    left = iter(answers)

    async def serve(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        asked.append((await reader.readuntil(b"\r\n\r\n")).decode())
        writer.write(next(left))
        writer.close()
        with suppress(OSError):
            await writer.wait_closed()

    async with await asyncio.start_server(serve, HOST, 0, ssl=tls) as server:
        yield server.sockets[0].getsockname()[1], asked


async def probe(tree: Json, timeout_s: float = 5) -> tuple[bool, str]:
    prober = Prober(FakeRuntime(Config(), SystemClock()))
    action = msgspec.convert(tree, Probe)
    return await prober.perform("uid", Container(name="main"), action, HOST, timeout_s)


@pytest.mark.parametrize(
    ("status", "said"),
    [
        (200, ""),
        (204, ""),
        (399, "Probe terminated redirects, Response body: "),
        (400, "HTTP probe failed with statuscode: 400"),
        (500, "HTTP probe failed with statuscode: 500"),
    ],
)
async def test_the_status_decides(status: int, said: str) -> None:
    async with answering(f"HTTP/1.1 {status} Whatever\r\n".encode() + EMPTY) as (port, _):
        assert await probe({"httpGet": {"port": port, "path": "/"}}) == (status < 400, said)


async def test_the_request_is_the_kubelets_with_what_the_probe_adds() -> None:
    async with answering(b"HTTP/1.0 200 OK\r\n\r\nbody") as (port, asked):
        headers = [{"name": "host", "value": "web"}, {"name": "X-A", "value": "1"}]
        tree = {"port": port, "path": "/a b?c=d&e=%20#f", "httpHeaders": headers}
        assert await probe({"httpGet": tree}) == (True, "")
    assert asked[0].split("\r\n") == [
        "GET /a%20b?c=d&e=%20 HTTP/1.1",
        "Host: web",
        "User-Agent: kube-probe/1.36",
        "Accept: */*",
        "X-A: 1",
        "Connection: close",
        "",
        "",
    ]


async def test_a_redirect_is_followed_on_the_same_host_only() -> None:
    here = b"HTTP/1.1 302 Found\r\nLocation: /there\r\n" + EMPTY
    gone = b"HTTP/1.1 404 Not Found\r\n" + EMPTY
    async with answering(here, gone) as (port, asked):
        assert await probe({"httpGet": {"port": port}}) == (
            False,
            "HTTP probe failed with statuscode: 404",
        )
    assert asked[1].startswith("GET /there HTTP/1.1")
    away = b"HTTP/1.1 302 Found\r\nLocation: http://example.com/\r\n"
    chunked = b"Transfer-Encoding: chunked\r\n\r\n2\r\nFo\r\n3\r\nund\r\n0\r\n\r\n"
    for rest in (b"Content-Length: 5\r\n\r\nFound", chunked):
        async with answering(away + rest) as (port, _):
            warning = "Probe terminated redirects, Response body: Found"
            assert await probe({"httpGet": {"port": port}}) == (True, warning)
    async with answering(*[here] * 10) as (port, _):
        good, said = await probe({"httpGet": {"port": port}})
        assert not good
        assert said.endswith("stopped after 10 redirects")


async def test_an_answer_that_is_on_its_way_is_waited_for() -> None:
    async with answering(b"HTTP/1.1 103 Early Hints\r\n\r\nHTTP/1.1 503 No\r\n" + EMPTY) as (
        port,
        _,
    ):
        assert await probe({"httpGet": {"port": port}}) == (
            False,
            "HTTP probe failed with statuscode: 503",
        )


async def test_any_certificate_will_do(tmp_path: Path) -> None:
    files = issuer.issue(issuer.make_ca(tmp_path), "somebody", [], ["elsewhere"], tmp_path)
    secure = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    secure.load_cert_chain(files.cert, files.key)
    async with answering(b"HTTP/1.1 200 OK\r\n" + EMPTY, tls=secure) as (port, _):
        assert await probe({"httpGet": {"port": port, "scheme": "HTTPS"}}) == (True, "")


@pytest.mark.parametrize(
    ("answer", "why"),
    [(b"", "EOF"), (b"SSH-2.0-x\r\n\r\n", 'malformed HTTP response "SSH-2.0-x"')],
)
async def test_what_is_no_http_is_explained(answer: bytes, why: str) -> None:
    async with answering(answer) as (port, _):
        url = f"http://{HOST}:{port}/"
        assert await probe({"httpGet": {"port": port}}) == (False, f'Get "{url}": {why}')


async def test_nobody_there_is_told_as_the_kubelet_does() -> None:
    port = free_port()
    at = f"{HOST}:{port}"
    why = f'Get "http://{at}/": dial tcp {at}: connect: connection refused'
    assert await probe({"httpGet": {"port": port}}) == (False, why)
    good, why = await probe({"grpc": {"port": port}})
    assert not good
    assert why.startswith(f'failed to connect service "{at}"')


async def test_a_header_cannot_smuggle_another_one() -> None:
    headers = [{"name": "X-A", "value": "1\r\nX-B: 2"}]
    good, why = await probe({"httpGet": {"port": 1, "httpHeaders": headers}})
    assert not good
    assert why.endswith('invalid header field value for "X-A"')


async def test_a_grpc_probe_asks_the_health_service() -> None:
    port = free_port()
    server = RpcServer(f"{HOST}:{port}", None)
    await server.start()
    try:
        server.health.set(serving=True)
        assert await probe({"grpc": {"port": port}}) == (True, "")
        server.health.set(serving=False)
        why = 'service unhealthy (responded with "NOT_SERVING")'
        assert await probe({"grpc": {"port": port}}) == (False, why)
        why = "error: health rpc probe failed: unknown service 'other'"
        assert await probe({"grpc": {"port": port, "service": "other"}}) == (False, why)
    finally:
        await server.drain(0)
