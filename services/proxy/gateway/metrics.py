"""Request counts and durations, by the Ingress or route that a rule came from."""

from collections import Counter
from collections.abc import Collection, Iterator
from typing import TYPE_CHECKING, Final

from pybernetes.component.metrics import Histogram, labelled, labelled_histogram

if TYPE_CHECKING:
    from prometheus_client.core import Metric

DURATIONS_S: Final = (0.001, 0.0025, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5, 5.0, 10.0)
NO_OWNER: Final = ""
"""The owner label for requests that match no rule."""


class RequestMetrics:
    """The metrics of all finished requests, by owner, such as `Ingress default/shop`."""

    def __init__(self) -> None:
        self._owners: dict[str, tuple[Counter[int], Histogram]] = {}

    def __len__(self) -> int:
        """Return the number of owners that have metrics."""
        return len(self._owners)

    def observe(self, owner: str, status: int, duration_s: float) -> None:
        """Count a request."""
        series = self._owners.get(owner)
        if series is None:
            series = self._owners[owner] = Counter(), Histogram(DURATIONS_S)
        counts_by_status, durations = series
        counts_by_status[status] += 1
        durations.observe(duration_s)

    def retain(self, owners: Collection[str]) -> None:
        """Drop the metrics of deleted routes."""
        self._owners = {
            owner: series
            for owner, series in self._owners.items()
            if owner in owners or owner == NO_OWNER
        }

    def collect(self) -> "Iterator[Metric]":
        yield labelled(
            "pybernetes_gateway_requests_total",
            "HTTP requests by Ingress or route, and status code.",
            ("route", "code"),
            [
                ((owner, str(status)), count)
                for owner, (counts, _) in self._owners.items()
                for status, count in counts.items()
            ],
        )
        yield labelled_histogram(
            "pybernetes_gateway_request_duration_seconds",
            "Time from a request's headers to the end of its response.",
            ("route",),
            [((owner,), durations) for owner, (_, durations) in self._owners.items()],
        )
