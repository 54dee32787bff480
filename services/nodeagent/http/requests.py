"""Request metrics of the kubelet API.

Source: kubelet, pkg/kubelet/server/metrics/metrics.go.
"""

from collections import Counter
from collections.abc import Iterable
from typing import TYPE_CHECKING, Final

from pybernetes.component.metrics import Histogram, labelled, labelled_histogram
from pybernetes.transport.http.request import Request

if TYPE_CHECKING:
    from prometheus_client.core import Metric

LABELS: Final = ("method", "path", "server_type", "long_running")
SERVER: Final = "readwrite"
BUCKETS_S: Final = (0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1, 2.5, 5, 10)
METHODS: Final = frozenset({"CONNECT", "DELETE", "GET", "HEAD", "OPTIONS", "POST", "PUT", "TRACE"})
LONG_RUNNING: Final = frozenset({"attach", "debug", "exec", "portforward"})
"""The paths that get the label `long_running="true"`.

The lower-case `portforward` never matches the real path, `portForward`. The kubelet's server.go has
the same mismatch.
"""
PATHS: Final = frozenset(
    (
        "attach",
        "checkpoint",
        "configz",
        "containerLogs",
        "debug",
        "exec",
        "healthz",
        "logs",
        "metrics",
        "metrics/cadvisor",
        "metrics/probes",
        "metrics/resource",
        "pods",
        "portForward",
        "run",
        "runningpods",
        "stats",
    )
)
"""Paths with their own label value; the rest are counted as `other`."""
OTHER: Final = "other"

LabelValues = tuple[str, str, str, str]
"""A request's values of `LABELS`."""


class Requests:
    """Request counts and latencies."""

    def __init__(self) -> None:
        self._total: Counter[LabelValues] = Counter()
        self._in_flight: Counter[LabelValues] = Counter()
        self._durations: dict[LabelValues, Histogram] = {}

    def begin(self, request: Request) -> None:
        """Record the start of a request."""
        labels = self._labels_of(request)
        self._total[labels] += 1
        self._in_flight[labels] += 1

    def end(self, request: Request, duration_s: float) -> None:
        """Record the end of a request."""
        labels = self._labels_of(request)
        self._in_flight[labels] -= 1
        self._durations.setdefault(labels, Histogram(BUCKETS_S)).observe(duration_s)

    def collect(self) -> "Iterable[Metric]":
        prefix = "kubelet_http"
        yield labelled(
            f"{prefix}_requests_total",
            "Requests to this API.",
            LABELS,
            self._total.items(),
        )
        yield labelled(
            f"{prefix}_inflight_requests",
            "Requests in flight.",
            LABELS,
            self._in_flight.items(),
        )
        yield labelled_histogram(
            f"{prefix}_requests_duration_seconds",
            "Request latency.",
            LABELS,
            self._durations.items(),
        )

    def _labels_of(self, request: Request) -> LabelValues:
        method = request.method if request.method in METHODS else OTHER
        segments = request.path.strip("/").split("/")
        path = "/".join(segments[:2]) if segments[0] == "metrics" else segments[0]
        path = path if path in PATHS else OTHER
        return (method, path, SERVER, "true" if path in LONG_RUNNING else "false")
