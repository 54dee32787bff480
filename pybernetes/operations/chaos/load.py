"""Sends requests at a steady rate while faults are injected, and records their outcomes."""

import asyncio
import time
from collections.abc import Awaitable, Callable

import aiohttp

from pybernetes.machinery.errors import ApiError

from .report import Request

INTERVAL_S = 0.05
TIMEOUT_S = 3.0


async def repeat(
    call: Callable[[], Awaitable[object]], requests: list[Request], interval_s: float = INTERVAL_S
) -> None:
    """Send requests sequentially until cancelled, appending each result to `requests`."""
    while True:
        started_s = time.monotonic()
        problem = ""
        try:
            async with asyncio.timeout(TIMEOUT_S):
                await call()
        except (OSError, aiohttp.ClientError, ApiError) as error:
            problem = f"{type(error).__name__}: {error}".removesuffix(": ")
        requests.append(Request(started_s, time.monotonic(), problem))
        await asyncio.sleep(interval_s)


def session() -> aiohttp.ClientSession:
    """Return a session that opens a new connection per request, and raises for status >= 400."""
    connector = aiohttp.TCPConnector(force_close=True)
    return aiohttp.ClientSession(connector=connector, raise_for_status=True)


async def fetch(http: aiohttp.ClientSession, url: str, body: bytes | None = None) -> bytes:
    """GET a URL, or POST a body to it; return the response's body."""
    async with http.request("GET" if body is None else "POST", url, data=body) as response:
        return await response.read()
