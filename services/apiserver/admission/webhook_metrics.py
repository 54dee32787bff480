"""Prometheus metrics of admission webhooks."""

from collections import Counter, defaultdict
from collections.abc import Container, Iterator
from functools import partial
from typing import TYPE_CHECKING, Final

from pybernetes.component.metrics import Histogram, labelled, labelled_histogram

if TYPE_CHECKING:
    from prometheus_client.core import Metric

LATENCY_BUCKETS_S: Final = (0.005, 0.025, 0.1, 0.5, 1.0, 2.5, 10.0, 25.0)
CODE_MAX: Final = 600
"""Webhooks may return any status code; larger codes are recorded as this."""

_LABELS: Final = ("name", "type", "operation")
"""The first labels of most series. `type` is the admission stage: `admit` or `validating`."""


class WebhookMetrics:
    """Counters by webhook; a series appears on the first call."""

    def __init__(self) -> None:
        self._seconds: defaultdict[tuple[str, ...], Histogram] = defaultdict(
            partial(Histogram, LATENCY_BUCKETS_S)
        )
        self._requests: Counter[tuple[str, ...]] = Counter()
        self._rejections: Counter[tuple[str, ...]] = Counter()
        self._failed_open: Counter[tuple[str, ...]] = Counter()
        self._excluded: Counter[tuple[str, ...]] = Counter()

    def observe_call(
        self, labels: tuple[str, str, str], seconds: float, code: int, *, is_rejected: bool
    ) -> None:
        """Record a call. `labels` are the webhook name, `admit` or `validating`, and operation."""
        rejected = "true" if is_rejected else "false"
        self._seconds[*labels, rejected].observe(seconds)
        self._requests[*labels, str(min(code, CODE_MAX)), rejected] += 1

    def count_rejection(self, labels: tuple[str, str, str], error_type: str, code: int) -> None:
        """Count a request rejected by a webhook or because the call failed."""
        self._rejections[*labels, error_type, str(min(code, CODE_MAX))] += 1

    def count_fail_open(self, name: str, stage: str) -> None:
        """Count a failed webhook call that was ignored (fail open)."""
        self._failed_open[name, stage] += 1

    def count_exclusion(self, labels: tuple[str, str, str]) -> None:
        """Count a request excluded from a webhook by a match condition."""
        self._excluded[labels] += 1

    def keep_only(self, stage: str, names: Container[str]) -> None:
        """Drop the series of a stage's webhooks that are not among `names`."""
        counters = (self._requests, self._rejections, self._failed_open, self._excluded)
        for series in (self._seconds, *counters):
            for labels in list(series):
                name, series_stage, *_ = labels
                if series_stage == stage and name not in names:
                    del series[labels]

    def collect(self) -> "Iterator[Metric]":
        prefix = "apiserver_admission_webhook"
        yield labelled_histogram(
            f"{prefix}_admission_duration_seconds",
            "Admission webhook latency.",
            (*_LABELS, "rejected"),
            self._seconds.items(),
        )
        yield labelled(
            f"{prefix}_request_total",
            "Calls.",
            (*_LABELS, "code", "rejected"),
            self._requests.items(),
        )
        yield labelled(
            f"{prefix}_rejection_count",
            "Requests rejected by a webhook, or because calling it failed.",
            (*_LABELS, "error_type", "rejection_code"),
            self._rejections.items(),
        )
        yield labelled(
            f"{prefix}_fail_open_count",
            "Webhook failures that were ignored (fail open).",
            ("name", "type"),
            self._failed_open.items(),
        )
        yield labelled(
            "apiserver_admission_match_condition_exclusions_total",
            "Requests excluded from a webhook by its match conditions.",
            (*_LABELS, "kind"),
            [((*labels, "webhook"), count) for labels, count in self._excluded.items()],
        )
