"""HTTP and gRPC probes against real local servers."""

import asyncio
import resource
import ssl
import tracemalloc
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress
from pathlib import Path

import grpc
import msgspec
import pytest

from pybernetes.api.core_v1 import Container, Probe
from pybernetes.cluster.pki import issuer
from pybernetes.component.clock import SystemClock
from pybernetes.component.rpc.server import RpcServer
from pybernetes.machinery.resource import Json
from pybernetes.services.nodeagent.config import Config
from pybernetes.services.nodeagent.pods.prober import Prober
from pybernetes.services.nodeagent.runtime.fake import FakeRuntime
from pybernetes.testing.ports import free_port

HOST = "127.0.0.1"
EMPTY = b"Content-Length: 0\r\n\r\n"


@asynccontextmanager
async def serving(
    *responses: bytes, tls: ssl.SSLContext | None = None
) -> AsyncIterator[tuple[int, list[str]]]:
    """Serve the responses in order; yield the port and the received requests."""
    requests: list[str] = []
    remaining = iter(responses)

    async def serve(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        requests.append((await reader.readuntil(b"\r\n\r\n")).decode())
        writer.write(next(remaining))
        writer.close()
        with suppress(OSError):
            await writer.wait_closed()

    async with await asyncio.start_server(serve, HOST, 0, ssl=tls) as server:
        yield server.sockets[0].getsockname()[1], requests


async def probe(tree: Json, timeout_s: float = 5) -> tuple[bool, str]:
    prober = Prober(FakeRuntime(Config(), SystemClock()))
    action = msgspec.convert(tree, Probe)
    return await prober.perform("uid", Container(name="main"), action, HOST, timeout_s)


@pytest.mark.parametrize(
    ("status", "output"),
    [
        (200, ""),
        (204, ""),
        (399, "Probe terminated redirects, Response body: "),
        (400, "HTTP probe failed with statuscode: 400"),
        (500, "HTTP probe failed with statuscode: 500"),
    ],
)
async def test_http_status_determines_the_probe_result(status: int, output: str) -> None:
    async with serving(f"HTTP/1.1 {status} Whatever\r\n".encode() + EMPTY) as (port, _):
        assert await probe({"httpGet": {"port": port, "path": "/"}}) == (status < 400, output)


async def test_empty_values_remove_the_default_headers() -> None:
    headers = [{"name": name, "value": ""} for name in ("accept", "User-Agent", "Host", "X-A")]
    async with serving(b"HTTP/1.0 200 OK\r\n\r\n") as (port, requests):
        assert await probe({"httpGet": {"port": port, "httpHeaders": headers}}) == (True, "")
    sent_headers = requests[0].strip().split("\r\n")[1:]
    assert sent_headers == [f"Host: 127.0.0.1:{port}", "X-A: ", "Connection: close"]


async def test_request_matches_the_kubelets_plus_the_probes_headers() -> None:
    async with serving(b"HTTP/1.0 200 OK\r\n\r\nbody") as (port, requests):
        headers = [{"name": "host", "value": "web"}, {"name": "X-A", "value": "1"}]
        tree = {"port": port, "path": "/a b?c=d&e=%20#f", "httpHeaders": headers}
        assert await probe({"httpGet": tree}) == (True, "")
    assert requests[0].split("\r\n") == [
        "GET /a%20b?c=d&e=%20 HTTP/1.1",
        "Host: web",
        "User-Agent: kube-probe/1.36",
        "Accept: */*",
        "X-A: 1",
        "Connection: close",
        "",
        "",
    ]


async def test_long_paths_and_redirects_are_not_kept() -> None:
    padding = "x" * 50_000
    redirects = [f"HTTP/1.1 302 Found\r\nLocation: /{n}{padding}\r\n".encode() for n in range(21)]
    async with serving(*(each + EMPTY for each in redirects)) as (port, requests):
        expected = (True, "Probe terminated redirects, Response body: ")
        assert await probe({"httpGet": {"port": port}}) == expected
        tracemalloc.start()
        try:
            for number in range(20):
                path = f"/{number}{padding}"
                assert await probe({"httpGet": {"port": port, "path": path}}) == expected
            requests.clear()
            assert tracemalloc.get_traced_memory()[0] < 10 * len(padding)
        finally:
            tracemalloc.stop()


async def test_a_redirect_is_followed_on_the_same_host_only() -> None:
    local_redirect = b"HTTP/1.1 302 Found\r\nLocation: /there\r\n" + EMPTY
    not_found = b"HTTP/1.1 404 Not Found\r\n" + EMPTY
    async with serving(local_redirect, not_found) as (port, requests):
        assert await probe({"httpGet": {"port": port}}) == (
            False,
            "HTTP probe failed with statuscode: 404",
        )
    assert requests[1].startswith("GET /there HTTP/1.1")
    remote_redirect = b"HTTP/1.1 302 Found\r\nLocation: http://example.com/\r\n"
    chunked = b"Transfer-Encoding: chunked\r\n\r\n2\r\nFo\r\n3\r\nund\r\n0\r\n\r\n"
    for rest in (b"Content-Length: 5\r\n\r\nFound", chunked):
        async with serving(remote_redirect + rest) as (port, _):
            warning = "Probe terminated redirects, Response body: Found"
            assert await probe({"httpGet": {"port": port}}) == (True, warning)
    async with serving(*[local_redirect] * 10) as (port, _):
        success, output = await probe({"httpGet": {"port": port}})
        assert not success
        assert output.endswith("stopped after 10 redirects")


@pytest.mark.parametrize(
    ("response", "error"),
    [
        (b"HTTP/1.1 200 OK\nContent-Length: 2\n\nok", ""),
        (b"HTTP/1.0  200\r\n\n", ""),
        (b"HTTP/2.0 200 OK\r\nA : b\r\nC: d\r\n\te\r\n\r\n", ""),
        (b"HTTP/1.1 200 OK\r\nContent-Length: 0\r\n" + EMPTY, ""),
        (b"HTTP/1.0 200 OK\r\nTransfer-Encoding: gzip\r\n\r\n", ""),
        (b"HTTP/1.1 101 Switching Protocols\r\n\r\n", "statuscode: 101"),
        (b"HTTP/1.1 2000 OK\r\n\r\n", "malformed HTTP response"),
        (b"HTTP/1.1 200 OK\r\nhealthy\r\n\r\n", "malformed MIME header"),
        (b"HTTP/1.1 200 OK\r\nContent-Length: 1\r\n" + EMPTY, "bad Content-Length"),
        (b"HTTP/1.1 200 OK\r\nContent-Length: -1\r\n\r\n", "bad Content-Length"),
        (b"HTTP/1.1 200 OK\r\nTransfer-Encoding: gzip\r\n\r\n", "unsupported transfer"),
    ],
)
async def test_a_response_is_accepted_if_go_accepts_it(response: bytes, error: str) -> None:
    async with serving(response) as (port, _):
        success, output = await probe({"httpGet": {"port": port}})
    assert success == (not error)
    assert error in output


async def test_a_location_is_escaped_and_chunks_may_have_extensions() -> None:
    first = "HTTP/1.1 302 Found\r\nLocation: /é b\r\n".encode() + EMPTY
    second = b"HTTP/1.1 300 X\r\nTransfer-Encoding: Chunked\r\n" + EMPTY + b"2;a\r\nok\r\n0\r\n\r\n"
    async with serving(first, second) as (port, requests):
        _, output = await probe({"httpGet": {"port": port}})
    assert requests[1].startswith("GET /%C3%A9%20b HTTP/1.1")
    assert output.endswith("body: ok")


@pytest.mark.parametrize(
    ("response", "output"),
    [
        (b"\x08\x01\x10\x05", ""),
        (b"", 'service unhealthy (responded with "UNKNOWN")'),
        (b"\x08\x09", 'service unhealthy (responded with "9")'),
        (b"\xff", "error: health rpc probe failed: "),
    ],
    ids=["unknown field", "no field", "unknown status", "invalid"],
)
async def test_any_grpc_response_gives_a_result(response: bytes, output: str) -> None:
    async def check(request: bytes, context: object) -> bytes:
        return response

    methods = {"Check": grpc.unary_unary_rpc_method_handler(check)}
    service = grpc.method_handlers_generic_handler("grpc.health.v1.Health", methods)
    server = grpc.aio.server(handlers=[service])
    port = server.add_insecure_port(f"{HOST}:0")
    await server.start()
    try:
        success, message = await probe({"grpc": {"port": port}})
    finally:
        await server.stop(None)
    assert (success, message[: len(output)]) == (not output, output)


async def test_informational_response_is_skipped() -> None:
    async with serving(b"HTTP/1.1 103 Early Hints\r\n\r\nHTTP/1.1 503 No\r\n" + EMPTY) as (
        port,
        _,
    ):
        assert await probe({"httpGet": {"port": port}}) == (
            False,
            "HTTP probe failed with statuscode: 503",
        )


async def test_https_probe_does_not_verify_the_certificate(tmp_path: Path) -> None:
    files = issuer.issue(issuer.make_ca(tmp_path), "somebody", [], ["elsewhere"], tmp_path)
    secure = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    secure.load_cert_chain(files.cert, files.key)
    async with serving(b"HTTP/1.1 200 OK\r\n" + EMPTY, tls=secure) as (port, _):
        assert await probe({"httpGet": {"port": port, "scheme": "HTTPS"}}) == (True, "")


@pytest.mark.parametrize(
    ("response", "message"),
    [(b"", "EOF"), (b"SSH-2.0-x\r\n\r\n", 'malformed HTTP response "SSH-2.0-x"')],
)
async def test_non_http_response_gives_a_descriptive_error(response: bytes, message: str) -> None:
    async with serving(response) as (port, _):
        url = f"http://{HOST}:{port}/"
        assert await probe({"httpGet": {"port": port}}) == (False, f'Get "{url}": {message}')


async def test_refused_connection_is_reported_as_by_the_kubelet() -> None:
    port = free_port()
    address = f"{HOST}:{port}"
    message = f'Get "http://{address}/": dial tcp {address}: connect: connection refused'
    assert await probe({"httpGet": {"port": port}}) == (False, message)
    success, message = await probe({"grpc": {"port": port}})
    assert not success
    assert message.startswith(f'failed to connect service "{address}"')


async def test_header_injection_is_rejected() -> None:
    headers = [{"name": "X-A", "value": "1\r\nX-B: 2"}]
    success, message = await probe({"httpGet": {"port": 1, "httpHeaders": headers}})
    assert not success
    assert message.endswith('invalid header field value for "X-A"')


async def test_grpc_probe_calls_the_health_service() -> None:
    port = free_port()
    server = RpcServer(f"{HOST}:{port}", None)
    await server.start()
    try:
        server.health.set(serving=True)
        assert await probe({"grpc": {"port": port}}) == (True, "")
        server.health.set(serving=False)
        message = 'service unhealthy (responded with "NOT_SERVING")'
        assert await probe({"grpc": {"port": port}}) == (False, message)
        message = "error: health rpc probe failed: unknown service 'other'"
        assert await probe({"grpc": {"port": port, "service": "other"}}) == (False, message)
    finally:
        await server.drain(0)


async def test_a_redirect_to_another_protocol_is_a_failure() -> None:
    redirect = b"HTTP/1.1 302 Found\r\nLocation: ftp://127.0.0.1/\r\n" + EMPTY
    async with serving(redirect) as (port, _):
        message = 'Get "ftp://127.0.0.1/": unsupported protocol scheme "ftp"'
        assert await probe({"httpGet": {"port": port}}) == (False, message)


@pytest.mark.parametrize("action", ["httpGet", "tcpSocket"])
async def test_a_malformed_host_is_a_failure(action: str) -> None:
    success, output = await probe({action: {"host": "a..b", "port": 80}})
    assert not success
    assert "a..b:80" in output


@pytest.mark.parametrize("action", ["httpGet", "tcpSocket", "grpc"])
async def test_a_probe_has_no_result_while_the_agent_is_out_of_descriptors(action: str) -> None:
    tree = {action: {"port": free_port()}}
    assert not (await probe(tree))[0]
    limits = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (0, limits[1]))
    try:
        with pytest.raises(OSError, match="open files"):
            await probe(tree)
    finally:
        resource.setrlimit(resource.RLIMIT_NOFILE, limits)


async def test_grpc_probe_fails_alike_on_both_transports(monkeypatch: pytest.MonkeyPatch) -> None:
    action = {"grpc": {"port": free_port()}}
    monkeypatch.setenv("PYBERNETES_TRANSPORT", "h2")
    on_h2 = await probe(action)
    monkeypatch.setenv("PYBERNETES_TRANSPORT", "grpcio")
    assert await probe(action) == on_h2
