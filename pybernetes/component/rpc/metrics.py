"""Prometheus metrics of gRPC servers, named as in go-grpc-prometheus.

Source: github.com/grpc-ecosystem/go-grpc-prometheus, server_metrics.go.
"""

from collections.abc import Iterable, Iterator
from typing import TYPE_CHECKING

from pybernetes.transport.methods import Method

from ..metrics import labelled

if TYPE_CHECKING:
    from prometheus_client.core import Metric

_KINDS = {
    (False, False): "unary",
    (True, False): "client_stream",
    (False, True): "server_stream",
    (True, True): "bidi_stream",
}
"""The `grpc_type` label, by (streams_requests, streams_responses)."""
_LABELS = ("grpc_type", "grpc_service", "grpc_method")


def call_metrics(methods: Iterable[Method]) -> "Iterator[Metric]":
    """Yield the started and handled counts of each method."""
    labeled_methods = [(_labels(method), method) for method in methods]
    yield labelled(
        "grpc_server_started_total",
        "RPCs started.",
        _LABELS,
        [(labels, method.started) for labels, method in labeled_methods],
    )
    yield labelled(
        "grpc_server_handled_total",
        "RPCs completed, by status code.",
        (*_LABELS, "grpc_code"),
        [
            ((*labels, code), count)
            for labels, method in labeled_methods
            for code, count in (("OK", method.succeeded), *_failure_counts(method))
        ],
    )


def _labels(method: Method) -> tuple[str, str, str]:
    _, service, name = method.name.split("/")
    return _KINDS[method.streams_requests, method.streams_responses], service, name


def _failure_counts(method: Method) -> Iterator[tuple[str, int]]:
    for code, count in method.failed.items():
        words = "".join(word.title() for word in code.name.split("_"))
        yield words.replace("Cancelled", "Canceled"), count  # Go's spelling
