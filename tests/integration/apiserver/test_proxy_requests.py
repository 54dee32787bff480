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
from tests.support.apiserver_process import ApiServerProcess, running_apiserver
from tests.support.fake_node import NODE, PODS, fake_node

METHODS = ("GET", "POST", "PUT", "PATCH", "DELETE", "OPTIONS")
PAGE = b'<html><a href="/rewriteme">test</a></html>'
SIZE = 300_000
BREAKING = 1
"""A port whose connections fail immediately."""


class Program(BaseHTTPRequestHandler):
    """A backend that echoes the request, except on a few special paths."""

    protocol_version = "HTTP/1.1"

    def answer(self) -> None:
        size = int(self.headers.get("Content-Length") or 0)
        asked = self.rfile.read(size).decode()
        match self.path:
            case "/page":
                self.say(200, "text/html; charset=utf-8", PAGE)
            case "/page.gz":
                self.say(200, "text/html", gzip.compress(PAGE), ("Content-Encoding", "gzip"))
            case "/moved":
                self.say(302, "text/html", PAGE, ("Location", "/page"))
            case "/size":
                self.say(200, "text/plain", str(size).encode())
            case "/large":
                self.say(200, "text/plain; charset=utf-8", bytes(SIZE), ("X-Name", "\u00e4"))
            case _:
                said = {"method": self.command, "target": self.path, "body": asked}
                said["uri"] = self.headers["X-Forwarded-Uri"]
                self.say(200, "application/json", orjson.dumps(said))

    def say(self, status: int, kind: str, body: bytes, *more: tuple[str, str]) -> None:
        self.send_response(status)
        self.send_header("Content-Type", kind)
        for name, value in more:
            self.send_header(name, value.encode().decode("latin-1"))
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        if self.command != "HEAD":
            self.wfile.write(body)

    do_GET = do_HEAD = do_POST = do_PUT = do_PATCH = do_DELETE = do_OPTIONS = answer

    def log_message(self, format: str, *args: Any) -> None:
        """Suppress request logging, to keep the test output clean."""


class Forwarding(pb_grpc.NodeAgentServicer):
    """A node agent that forwards to the requested port on localhost."""

    async def Forward(
        self,
        requests: AsyncIterator[pb.ForwardInput],
        context: "grpc.aio.ServicerContext[Any, Any]",
    ) -> AsyncIterator[pb.ForwardOutput]:
        start = (await anext(requests)).start
        if start.port == BREAKING:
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
def api(tmp_path_factory: pytest.TempPathFactory) -> Iterator[ApiServerProcess]:
    with running_apiserver(tmp_path_factory.mktemp("api"), "pybernetes") as server:
        yield server


@pytest.fixture(scope="module")
def port() -> Iterator[int]:
    """The port of the backend server."""
    with ThreadingHTTPServer(("127.0.0.1", 0), Program) as server:
        thread = Thread(target=server.serve_forever)
        thread.start()
        yield server.server_port
        server.shutdown()
        thread.join()


@pytest.fixture
async def ours(api: ApiServerProcess, port: int) -> AsyncIterator[str]:
    """The path of the pod's proxy subresource."""
    async with fake_node(api, Forwarding(), pod_ip="127.0.0.1") as pod:
        yield f"{PODS}/{pod}:{port}/proxy"


async def ask(
    api: ApiServerProcess, method: str, path: str, body: bytes | None = None, **headers: str
) -> tuple[HTTPResponse, bytes]:
    def ask_now() -> tuple[HTTPResponse, bytes]:
        connection = api.connect()
        try:
            connection.request(method, path, body, headers)
            answer = connection.getresponse()
            return answer, answer.read()
        finally:
            connection.close()

    return await asyncio.to_thread(ask_now)


async def test_every_method_goes_through_with_path_query_and_body(
    api: ApiServerProcess, ours: str
) -> None:
    for method in METHODS:
        for path, target in (
            ("", "/"),
            ("?method=x", "/?method=x"),
            ("/", "/"),
            ("/a%2Fb/%C3%A4?c=%26&d", "/a%2Fb/%C3%A4?c=%26&d"),
        ):
            answer, said = await ask(api, method, ours + path, b"hello")
            if method == "GET" and path[:1] != "/":
                assert (answer.status, answer.getheader("Location")) == (301, f"{ours}/{path}")
                continue
            assert answer.status == 200
            assert orjson.loads(said) == {
                "method": method,
                "target": target,
                "body": "hello",
                "uri": ours + target.partition("?")[0],
            }


async def test_a_node_without_a_port_is_its_own_api(api: ApiServerProcess, ours: str) -> None:
    answer, _ = await ask(api, "GET", f"{NODE}/proxy")
    assert (answer.status, answer.getheader("Location")) == (301, f"{NODE}/proxy/")
    answer, said = await ask(api, "GET", f"{NODE}/proxy/healthz")  # the fake agent serves only gRPC
    assert (answer.status, b"error trying to reach service" in said) == (503, True)


async def test_other_methods_are_refused(api: ApiServerProcess, ours: str) -> None:
    assert (await ask(api, "TRACE", f"{ours}/"))[0].status == 405
    assert (await ask(api, "OPTIONS", PODS))[0].status == 405
    config_map = "/api/v1/namespaces/default/configmaps/x/proxy"
    assert (await ask(api, "OPTIONS", config_map))[0].status == 404


async def test_links_and_redirections_lead_through_us_again(
    api: ApiServerProcess, ours: str
) -> None:
    expected = PAGE.replace(b"/rewriteme", f"{ours}/rewriteme".encode())
    assert (await ask(api, "GET", f"{ours}/page"))[1] == expected
    answer, page = await ask(api, "GET", f"{ours}/page.gz")
    assert answer.getheader("Content-Encoding") == "gzip"
    assert gzip.decompress(page) == expected
    answer, page = await ask(api, "GET", f"{ours}/moved")
    assert (answer.status, answer.getheader("Location"), page) == (302, f"{ours}/page", PAGE)


async def test_a_large_body_goes_through(api: ApiServerProcess, ours: str) -> None:
    answer, said = await ask(api, "POST", f"{ours}/size", bytes(20 << 20))
    assert (answer.status, int(said)) == (200, 20 << 20)


async def test_a_connection_that_breaks_is_explained(api: ApiServerProcess, ours: str) -> None:
    answer, said = await ask(api, "GET", f"{PODS}/talker:{BREAKING}/proxy/")
    assert answer.status == 503
    assert orjson.loads(said)["message"] == "error trying to reach service: the pod has gone"


async def test_the_size_of_an_answer_is_known_before_it_comes(
    api: ApiServerProcess, ours: str
) -> None:
    for method, size in (("GET", SIZE), ("HEAD", 0)):
        answer, body = await ask(api, method, f"{ours}/large")
        assert answer.status == 200, body
        assert (answer.getheader("Content-Length"), len(body)) == (str(SIZE), size)
        assert (answer.getheader("X-Name") or "").encode("latin-1").decode() == "\u00e4"
    answer, _ = await ask(api, "GET", f"{ours}/page")
    assert answer.getheader("Transfer-Encoding") == "chunked"
