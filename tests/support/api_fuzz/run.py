"""Sends fuzzed requests and checks that each gets a response, and never a server error.

A 500, a malformed response, a dropped connection and a timeout are all failures.
"""

import gzip
import time
import zlib
from collections import Counter
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from dataclasses import field
from http.client import HTTPConnection, HTTPException, HTTPResponse
from itertools import chain
from random import Random
from typing import Any

import orjson

from pybernetes.primitives.dataclass import dataclass

from .requests import FuzzedRequest, Operations

CLIENTS = 4
"""Concurrent clients, which contend for the same objects."""

PROBLEMS_MAX = 20
"""A client stops after this many problems."""

UNAVAILABLE = (502, 503, 504)
"""Status codes expected for requests that are proxied to a node, since no node exists."""

_TOO_NEW = b"ResourceVersionTooLarge"
"""The expected error when a read at a future resourceVersion times out."""

UPSTREAM_500S = (
    "This pod has more than one PodDisruptionBudget",
    "failed to allocate a serviceIP",  # every ServiceCIDR was deleted
    # server-side apply of a body that does not match the schema
    "failed to create typed patch object (",
    "failed to convert new object (",
    "failed to merge config: ",
    # malformed strategic merge patches
    "does not contain declared merge key: ",
    "expected a ",
    "list element types are not identical: ",
    "merging an object in json but data type is not struct",
    "merging lists cannot yet be specified in the patch",
    "no elements in any of the given slices",
    "runtime error: hash of unhashable type",
    "The order in patch list:",
    "unable to find api field in struct",
    "unknown patch type: ",
)
"""Errors for which Kubernetes also responds with 500."""
_UPSTREAM_500S = tuple(text.encode() for text in UPSTREAM_500S)

_PROXIED = ("/exec", "/attach", "/portforward", "/proxy", "/log")


@dataclass
class Report:
    """The results of a fuzzing run."""

    statuses: Counter[int] = field(default_factory=Counter)
    problems: list[str] = field(default_factory=list)
    calls: Counter[int] = field(default_factory=Counter)
    """Counts of gRPC status codes."""

    @property
    def requests(self) -> int:
        """The number of REST requests sent."""
        return sum(self.statuses.values())


def fuzz(
    connect: Callable[[], HTTPConnection],
    operations: Operations,
    *,
    seed: str,
    seconds: float,
    clients: int = CLIENTS,
) -> Report:
    """Send requests from concurrent clients until the deadline or PROBLEMS_MAX."""
    deadline = time.monotonic() + seconds
    total = Report()
    with ThreadPoolExecutor(clients) as pool:
        running = [
            pool.submit(_client, connect(), operations, f"{seed}/{number}", deadline)
            for number in range(clients)
        ]
        for report in [future.result() for future in running]:
            total.statuses += report.statuses
            total.problems += report.problems
    return total


def _client(
    connection: HTTPConnection, operations: Operations, seed: str, deadline: float
) -> Report:
    """Send requests sequentially on one connection."""
    report = Report()
    try:
        for request in chain(operations.valid(), _random_requests(operations, Random(seed))):
            if time.monotonic() > deadline or len(report.problems) >= PROBLEMS_MAX:
                break
            problem = _send(connection, request, report)
            if problem:
                report.problems.append(f"{problem}: {str(request)[:2_000]}")
                connection.close()  # the next request reconnects
    finally:
        connection.close()
    return report


def _random_requests(operations: Operations, random: Random) -> Iterator[FuzzedRequest]:
    while True:
        yield operations.draw(random)


def _send(connection: HTTPConnection, request: FuzzedRequest, report: Report) -> str:
    """Send a request; return the problem with its response, or ""."""
    started = time.monotonic()
    try:
        connection.request(request.method, request.target, request.body, dict(request.headers))
        response = connection.getresponse()
        body = response.read()
    except (HTTPException, OSError, ValueError) as error:
        report.statuses[0] += 1
        return f"no answer ({error!r}) after {time.monotonic() - started:.1f} s"
    report.statuses[response.status] += 1
    return check_response(request, response, body)


def check_response(request: FuzzedRequest, response: HTTPResponse, body: bytes) -> str:
    """Return the problem with a response, or ""."""
    status = response.status
    path = request.target.partition("?")[0]
    if response.getheader("content-encoding") == "gzip":
        try:
            body = gzip.decompress(body)
        except (OSError, EOFError, zlib.error) as error:
            return f"{status} is no gzip: {error!r}"
    if status >= 500:
        is_expected = status in UNAVAILABLE and any(part in path for part in _PROXIED)
        is_expected = is_expected or (status == 504 and _TOO_NEW in body)
        is_expected = is_expected or any(text in body for text in _UPSTREAM_500S)
        return "" if is_expected else f"{status} {body[:500]!r}"
    if b"Traceback" in body:
        return f"{status} with a traceback"
    if request.method == "HEAD":
        return f"HEAD answered with {len(body)} bytes" if body else ""
    content_type = response.getheader("content-type", "")
    if content_type.startswith("application/json") and "stream=watch" not in content_type:
        return _check_json(status, body)
    return ""


def _read(body: bytes) -> Any:
    """Parse a JSON body, or each line of a watch stream."""
    if body.startswith(b'{"type":'):
        return [orjson.loads(line) for line in body.splitlines()]
    return orjson.loads(body) if body else None


def _check_json(status: int, body: bytes) -> str:
    try:
        parsed: Any = orjson.loads(body) if status >= 400 else _read(body)
    except orjson.JSONDecodeError:
        return f"{status} is no JSON: {body[:500]!r}"
    if status >= 400:
        if not isinstance(parsed, dict) or parsed.get("kind") != "Status":
            return f"{status} without a Status: {body[:500]!r}"
        if parsed.get("code") != status or not parsed.get("reason"):
            return f"{status} is another one in its Status: {body[:500]!r}"
    return ""
