"""Plain HTTP through a proxy. The smoke test of the lowest versions runs this too."""

import aiohttp
import pytest

from pybernetes.component.http_proxy import proxy_middleware
from tests.support.http_server import Handler, HttpServer


class Proxy(Handler):
    protocol_version = "HTTP/1.1"

    def do_GET(self) -> None:
        self.owner.requests.append((self.client_address, self.headers["Proxy-Authorization"]))
        self.send_response(204)
        self.end_headers()


async def test_each_request_of_a_connection_has_the_password(monkeypatch: pytest.MonkeyPatch):
    with HttpServer(Proxy) as proxy:
        proxy.requests = []
        monkeypatch.setenv("HTTP_PROXY", f"http://jo:pw@127.0.0.1:{proxy.port}")
        monkeypatch.setenv("NO_PROXY", "other.test")
        async with aiohttp.ClientSession(middlewares=(proxy_middleware,)) as session:
            for _ in range(2):
                async with session.get("http://registry.test/v2/") as response:
                    await response.read()
    connection, _ = proxy.requests[0]
    assert proxy.requests == [(connection, "Basic am86cHc=")] * 2
