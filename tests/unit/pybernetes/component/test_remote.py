"""The JSON client for external servers."""

import orjson
import pytest
from aiohttp import web

from pybernetes.component.remote import Remote, RemoteError


async def handle(request: web.Request) -> web.Response:
    size = int(request.query["size"])
    return web.json_response({"text": "x" * size}, status=200 if size else 404)


async def test_large_response_is_read_whole_and_http_error_is_reported() -> None:
    app = web.Application()
    app.router.add_post("/", handle)
    runner = web.AppRunner(app)
    await runner.setup()
    await web.TCPSite(runner, "127.0.0.1", 0).start()
    host, port = runner.addresses[0]
    remote = Remote(None, 5.0)
    try:
        response = await remote.post(f"http://{host}:{port}/?size=3000000", {})
        assert len(orjson.loads(response)["text"]) == 3_000_000
        with pytest.raises(RemoteError, match='404 Not Found: {"text": ""}'):
            await remote.post(f"http://{host}:{port}/?size=0", {})
    finally:
        await remote.close()
        await runner.cleanup()
