"""Metrics of a component's requests to the API server.

Source: client-go tools/metrics, and Kubernetes' component-base/metrics/prometheus/restclient.
"""

from collections import Counter
from collections.abc import Iterator
from typing import TYPE_CHECKING, Any, Final

from pybernetes.component.metrics import Histogram, labelled, labelled_histogram
from pybernetes.rpc.objects import v1_pb2 as pb

if TYPE_CHECKING:
    from prometheus_client.core import Metric

LIMITS_S: Final = (0.005, 0.025, 0.1, 0.25, 0.5, 1.0, 2.0, 4.0, 8.0, 15.0, 30.0, 60.0)
"""The upper bounds of the latency histogram's buckets."""
OK = 200
CREATED = 201

_METHODS: Final[dict[type, str]] = {
    pb.CreateRequest: "POST",
    pb.UpdateRequest: "PUT",
    pb.PatchRequest: "PATCH",
    pb.DeleteRequest: "DELETE",
    pb.DeleteCollectionRequest: "DELETE",
}
"""The REST method of each write request; all other requests are GET."""


class Requests:
    """Counts and latencies of calls by result; watches are only counted."""

    def __init__(self) -> None:
        self._codes: Counter[tuple[int, str]] = Counter()
        self._latencies: dict[str, Histogram] = {}

    def answered(self, request: Any, took_s: float) -> None:
        """Count a successful call."""
        method = _METHODS.get(type(request), "GET")
        code = CREATED if method == "POST" else OK
        self._codes[code, method] += 1
        self._observe(method, took_s)

    def failed(self, request: Any, code: int, took_s: float) -> None:
        """Count a failed call, by its HTTP status code."""
        method = _METHODS.get(type(request), "GET")
        self._codes[code, method] += 1
        self._observe(method, took_s)

    def watched(self) -> None:
        """Count the start of a watch."""
        self._codes[OK, "GET"] += 1

    def metrics(self, host: str) -> "Iterator[Metric]":
        """Yield all metrics; `host` is the API server's address."""
        yield labelled(
            "rest_client_requests_total",
            "Requests to the API server, by status code.",
            ("code", "method", "host"),
            [((str(code), method, host), count) for (code, method), count in self._codes.items()],
        )
        yield labelled_histogram(
            "rest_client_request_duration_seconds",
            "Latency of requests to the API server.",
            ("verb", "host"),
            [((method, host), latency) for method, latency in self._latencies.items()],
        )

    def _observe(self, method: str, duration_s: float) -> None:
        latency = self._latencies.get(method)
        if latency is None:
            latency = self._latencies[method] = Histogram(LIMITS_S)
        latency.observe(duration_s)
