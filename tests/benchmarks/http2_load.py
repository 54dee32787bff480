"""One load generator for gRPC and for REST over HTTP/2: it sends fixed bytes and parses no body."""

import asyncio
import itertools
import time
from collections.abc import Iterable

from bench_apiserver import Bench, Result, for_seconds

from pybernetes.component.tls import rpc_client_ssl_context
from pybernetes.transport.http2_client import ClientConnection
from pybernetes.transport.limits import Limits
from tests.support.apiserver_process import ADMIN

Headers = tuple[tuple[bytes, bytes], ...]
Request = tuple[Headers, bytes]


def _headers(method: str, path: str, *rest: tuple[bytes, bytes]) -> Headers:
    target = ((b":scheme", b"https"), (b":authority", b"127.0.0.1"), (b":path", path.encode()))
    return ((b":method", method.encode()), *target, (b"user-agent", b"bench/1"), *rest)


def rest_get(path: str, accept: str) -> Request:
    return _headers("GET", path, (b"accept", accept.encode())), b""


def grpc_call(method: str, message: bytes) -> Request:
    headers = _headers("POST", method, (b"content-type", b"application/grpc"), (b"te", b"trailers"))
    return headers, b"\0" + len(message).to_bytes(4, "big") + message


class Client:
    """One connection that sends its next request as soon as the last one has a response."""

    def __init__(self, requests: Iterable[Request], expected: bytes) -> None:
        """Every response must succeed and contain `expected`."""
        self._requests = iter(requests)
        self._expected = expected
        self.times_s: list[float] = []
        self.ready = asyncio.Event()
        self._done: asyncio.Future[None] = asyncio.get_running_loop().create_future()
        self.connection = ClientConnection(
            Limits(),
            on_ready=lambda _: self.ready.set(),
            on_lost=lambda _: None,
            on_goaway=lambda _: None,
        )

    async def run(self) -> None:
        self._next()
        await self._done

    def _next(self) -> None:
        request = next(self._requests, None)
        if request is None:
            self._done.set_result(None)
            return
        self._fields: dict[bytes, bytes] = {}
        self._body = b""
        self._started_s = time.perf_counter()
        headers, body = request
        self._stream = self.connection.request(headers, self, body)

    def headers_received(self, headers: Headers) -> None:
        self._fields.update(headers)

    trailers_received = headers_received

    def data_received(self, data: bytes) -> None:
        self._body += data
        self._stream.consumed(len(data))

    def writable(self) -> None:
        """Do nothing: requests are too small to need backpressure."""

    def closed(self, error_code: int | None) -> None:
        status = (error_code, self._fields.get(b":status"), self._fields.get(b"grpc-status", b"0"))
        if status != (0, b"200", b"0") or self._expected not in self._body:
            self._done.set_exception(AssertionError((error_code, self._fields, self._body[:500])))
            return
        self.times_s.append(time.perf_counter() - self._started_s)
        self._next()


async def repeat(
    bench: Bench, request: Request, expected: bytes, clients: int, seconds: float
) -> Result:
    """Let each client repeat a request on its own connection."""
    context = rpc_client_ssl_context(bench.server.certificates[ADMIN])
    connected = [
        Client(for_seconds(seconds, itertools.repeat(request)), expected) for _ in range(clients)
    ]
    for each in connected:
        await Bench(bench.server, context).connect(each.connection)
        await each.ready.wait()

    async def work() -> list[float]:
        await asyncio.gather(*(each.run() for each in connected))
        return [time_s for each in connected for time_s in each.times_s]

    result = await bench.measured(work())
    for each in connected:
        each.connection.close()
    return result
