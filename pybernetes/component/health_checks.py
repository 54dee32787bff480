"""`/healthz` and `/metrics/slis`: a component's health checks and their success counts.

Source: Kubernetes, staging/src/k8s.io/apiserver/pkg/server/healthz and
staging/src/k8s.io/component-base/metrics/prometheus/slis.
"""

from collections import Counter
from collections.abc import Callable, Iterator, Mapping
from typing import TYPE_CHECKING, Final

from pybernetes.formats.healthz import format_check, format_checks
from pybernetes.logs import get_logger
from pybernetes.transport.http.query import Query

from .metrics import labelled

if TYPE_CHECKING:
    from prometheus_client.core import Metric

TYPE: Final = "healthz"
LABELS: Final = ("name", "type")

Checks = Mapping[str, Callable[[], str]]

log = get_logger("health")


class HealthChecks:
    """Named health checks; each returns its failure reason, or "" if it passes."""

    def __init__(self, checks: Checks, readyz_checks: Checks | None = None) -> None:
        """Only `/readyz` runs `readyz_checks`, since liveness probes may use `/healthz`."""
        self._checks = checks
        self._readyz_checks = {**checks, **(readyz_checks or {})}
        self._counts: Counter[tuple[str, str, str]] = Counter()
        """How often each result occurred, by its metric labels: name, type and status."""

    def respond(self, endpoint: str, segments: list[str], query: Query) -> tuple[int, str] | None:
        """Return the HTTP status and body for a request to an endpoint such as `readyz`.

        `segments` is the rest of the path, which may name one check. None means that there is no
        such check.
        """
        checks = self._readyz_checks if endpoint == "readyz" else self._checks
        if segments:
            if len(segments) > 1 or segments[0] not in checks:
                return None
            return format_check(self._run_checks(checks)[segments[0]])
        excluded = [name for name in query.all("exclude") if name]
        results = self._run_checks(checks)
        return format_checks(endpoint, results, excluded, verbose="verbose" in query)

    def metrics(self) -> "Iterator[Metric]":
        """Yield each check's current result and its cumulative counts."""
        results = self._run_checks(self._checks)
        yield labelled(
            "kubernetes_healthcheck",
            "Result of the last health check.",
            LABELS,
            [((name, TYPE), 0 if reason else 1) for name, reason in results.items()],
        )
        yield labelled(
            "kubernetes_healthchecks_total",
            "Health checks, by result.",
            (*LABELS, "status"),
            self._counts.items(),
        )

    def _run_checks(self, checks: Checks) -> Mapping[str, str]:
        results = {name: check() for name, check in checks.items()}
        for name, reason in results.items():
            self._counts[name, TYPE, "error" if reason else "success"] += 1
            if reason:
                log.warning("health check failed", check=name, why=reason)
        return results
