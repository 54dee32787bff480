"""HTTP requests through the proxy subresource, with a fake node agent."""

import asyncio
import gzip
from collections.abc import AsyncIterator, Iterator
from http.client import HTTPResponse
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from threading import Thread
from typing import Any

import grpc
import orjson
import pytest

from pybernetes.rpc.node import v1_pb2 as pb
from pybernetes.rpc.node import v1_pb2_grpc as pb_grpc
from tests.support.apiserver_process import ApiServerProcess
from tests.support.fake_node import NODE, PODS, fake_node

METHODS = ("GET", "POST", "PUT", "PATCH", "DELETE", "OPTIONS")
PAGE = b'<html><a href="/rewriteme">test</a></html>'
SIZE = 300_000
BROKEN_PORT = 1
"""A port whose connections fail immediately."""


class BackendHandler(BaseHTTPRequestHandler):
    """A backend that echoes the request, except on a few special paths."""

    protocol_version = "HTTP/1.1"

    def handle_request(self) -> None:
        size = int(self.headers.get("Content-Length") or 0)
        request_body = self.rfile.read(size).decode()
        match self.path:
            case "/page":
                self.respond(200, "text/html; charset=utf-8", PAGE)
            case "/page.gz":
                self.respond(200, "text/html", gzip.compress(PAGE), ("Content-Encoding", "gzip"))
            case "/moved":
                self.respond(302, "text/html", PAGE, ("Location", "/page"))
            case "/size":
                self.respond(200, "text/plain", str(size).encode())
            case "/large":
                self.respond(200, "text/plain; charset=utf-8", bytes(SIZE), ("X-Name", "\u00e4"))
            case _:
                echo = {"method": self.command, "target": self.path, "body": request_body}
                echo["uri"] = self.headers["X-Forwarded-Uri"]
                self.respond(200, "application/json", orjson.dumps(echo))

    def respond(
        self, status: int, content_type: str, body: bytes, *headers: tuple[str, str]
    ) -> None:
        self.send_response(status)
        self.send_header("Content-Type", content_type)
        for name, value in headers:
            self.send_header(name, value.encode().decode("latin-1"))
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        if self.command != "HEAD":
            self.wfile.write(body)

    do_GET = do_HEAD = do_POST = do_PUT = do_PATCH = do_DELETE = do_OPTIONS = handle_request

    def log_message(self, format: str, *args: Any) -> None:
        """Suppress request logging, to keep the test output clean."""


class ForwardingAgent(pb_grpc.NodeAgentServicer):
    """A node agent that forwards to the requested port on localhost."""

    async def Forward(
        self,
        requests: AsyncIterator[pb.ForwardInput],
        context: grpc.aio.ServicerContext[Any, Any],
    ) -> AsyncIterator[pb.ForwardOutput]:
        start = (await anext(requests)).start
        if start.port == BROKEN_PORT:
            yield pb.ForwardOutput(connected=True)
            await context.abort(grpc.StatusCode.UNAVAILABLE, "the pod has gone")
        reader, writer = await asyncio.open_connection("127.0.0.1", start.port)

        async def send() -> None:
            async for message in requests:
                writer.write(message.data)

        sending = asyncio.create_task(send())
        try:
            yield pb.ForwardOutput(connected=True)
            while data := await reader.read(100_000):
                yield pb.ForwardOutput(data=data)
            yield pb.ForwardOutput(closed=True)
        finally:
            sending.cancel()
            writer.close()


@pytest.fixture(scope="module")
def port() -> Iterator[int]:
    """The port of the backend server."""
    with ThreadingHTTPServer(("127.0.0.1", 0), BackendHandler) as server:
        thread = Thread(target=server.serve_forever)
        thread.start()
        yield server.server_port
        server.shutdown()
        thread.join()


@pytest.fixture
async def proxy_path(api: ApiServerProcess, port: int) -> AsyncIterator[str]:
    """The path of the pod's proxy subresource."""
    async with fake_node(api, ForwardingAgent(), pod_ip="127.0.0.1") as pod:
        yield f"{PODS}/{pod}:{port}/proxy"


async def send_request(
    api: ApiServerProcess, method: str, path: str, body: bytes | None = None, **headers: str
) -> tuple[HTTPResponse, bytes]:
    def send_blocking() -> tuple[HTTPResponse, bytes]:
        connection = api.connect()
        try:
            connection.request(method, path, body, headers)
            response = connection.getresponse()
            return response, response.read()
        finally:
            connection.close()

    return await asyncio.to_thread(send_blocking)


async def test_every_method_is_proxied_with_path_query_and_body(
    api: ApiServerProcess, proxy_path: str
) -> None:
    for method in METHODS:
        for path, target in (
            ("", "/"),
            ("?method=x", "/?method=x"),
            ("/", "/"),
            ("/a%2Fb/%C3%A4?c=%26&d", "/a%2Fb/%C3%A4?c=%26&d"),
        ):
            response, content = await send_request(api, method, proxy_path + path, b"hello")
            if method == "GET" and path[:1] != "/":
                assert (response.status, response.getheader("Location")) == (
                    301,
                    f"{proxy_path}/{path}",
                )
                continue
            assert response.status == 200
            assert orjson.loads(content) == {
                "method": method,
                "target": target,
                "body": "hello",
                "uri": proxy_path + target.partition("?")[0],
            }


async def test_a_service_is_proxied_only_to_a_pod_that_has_the_endpoints_address(
    api: ApiServerProcess, port: int
) -> None:
    services = "/api/v1/namespaces/default/services"
    slices = "/apis/discovery.k8s.io/v1/namespaces/default/endpointslices"
    async with fake_node(api, ForwardingAgent(), pod_ip="192.0.2.5") as pod:
        for name, target, address, status in (
            ("its-pod", pod, "192.0.2.5", 200),
            ("other-address", pod, "192.0.2.6", 503),
            ("no-pod", "missing", "192.0.2.5", 503),
        ):
            metadata = {"name": name, "labels": {"kubernetes.io/service-name": name}}
            endpoint = {"addresses": [address], "nodeName": NODE.rpartition("/")[2]}
            endpoint["targetRef"] = {"kind": "Pod", "name": target}
            content = {"addressType": "IPv4", "endpoints": [endpoint], "ports": [{"port": port}]}
            api.request("POST", slices, {"metadata": metadata, **content})
            api.request("POST", services, {"metadata": metadata, "spec": {"ports": [{"port": 80}]}})
            response, _ = await send_request(api, "GET", f"{services}/{name}/proxy/")
            assert response.status == status


async def test_node_proxy_without_a_port_targets_the_kubelet_api(
    api: ApiServerProcess, proxy_path: str
) -> None:
    response, _ = await send_request(api, "GET", f"{NODE}/proxy")
    assert (response.status, response.getheader("Location")) == (301, f"{NODE}/proxy/")
    # the fake agent serves only gRPC
    response, content = await send_request(api, "GET", f"{NODE}/proxy/healthz")
    assert (response.status, b"error trying to reach service" in content) == (503, True)


async def test_unsupported_methods_and_resources_are_rejected(
    api: ApiServerProcess, proxy_path: str
) -> None:
    assert (await send_request(api, "TRACE", f"{proxy_path}/"))[0].status == 405
    assert (await send_request(api, "OPTIONS", PODS))[0].status == 405
    config_map = "/api/v1/namespaces/default/configmaps/x/proxy"
    assert (await send_request(api, "OPTIONS", config_map))[0].status == 404


async def test_links_and_redirects_are_rewritten_to_the_proxy_path(
    api: ApiServerProcess, proxy_path: str
) -> None:
    expected = PAGE.replace(b"/rewriteme", f"{proxy_path}/rewriteme".encode())
    assert (await send_request(api, "GET", f"{proxy_path}/page"))[1] == expected
    response, page = await send_request(api, "GET", f"{proxy_path}/page.gz")
    assert response.getheader("Content-Encoding") == "gzip"
    assert gzip.decompress(page) == expected
    response, page = await send_request(api, "GET", f"{proxy_path}/moved")
    assert (response.status, response.getheader("Location"), page) == (
        302,
        f"{proxy_path}/page",
        PAGE,
    )


async def test_large_request_body_is_proxied(api: ApiServerProcess, proxy_path: str) -> None:
    response, content = await send_request(api, "POST", f"{proxy_path}/size", bytes(20 << 20))
    assert (response.status, int(content)) == (200, 20 << 20)


async def test_broken_backend_connection_returns_503_with_the_cause(
    api: ApiServerProcess, proxy_path: str
) -> None:
    response, content = await send_request(api, "GET", f"{PODS}/talker:{BROKEN_PORT}/proxy/")
    assert response.status == 503
    assert orjson.loads(content)["message"] == "error trying to reach service: the pod has gone"


async def test_content_length_is_preserved_unless_the_body_is_rewritten(
    api: ApiServerProcess, proxy_path: str
) -> None:
    for method, size in (("GET", SIZE), ("HEAD", 0)):
        response, body = await send_request(api, method, f"{proxy_path}/large")
        assert response.status == 200, body
        assert (response.getheader("Content-Length"), len(body)) == (str(SIZE), size)
        assert (response.getheader("X-Name") or "").encode("latin-1").decode() == "\u00e4"
    response, _ = await send_request(api, "GET", f"{proxy_path}/page")
    assert response.getheader("Transfer-Encoding") == "chunked"
