"""Latency metrics of etcd requests, by operation and resource."""

from collections.abc import Callable, Collection, Mapping

from pybernetes.component.metrics import Histogram

DURATIONS_S = (
    0.005,
    0.025,
    0.05,
    0.1,
    0.2,
    0.4,
    0.6,
    0.8,
    1.0,
    1.25,
    1.5,
    2.0,
    3.0,
    4.0,
    5.0,
    6.0,
    8.0,
    10.0,
    15.0,
    20.0,
    30.0,
    45.0,
    60.0,
)

Owner = Callable[[str], tuple[str, str] | None]
"""A function that returns the group and plural of an etcd key's resource; None if it has none."""


class Timings:
    """Latency histograms of etcd requests."""

    def __init__(self, owner: Owner = lambda key: None) -> None:
        self.histograms: dict[tuple[str, str, str], Histogram] = {}
        """Latency histograms, keyed by operation, group and resource."""
        self._owner = owner

    def observe(self, operation: str, key: str, seconds: float) -> None:
        """Record one request; `key` is "" if it has none."""
        owner = self._owner(key) if key else None
        group, plural = owner or ("", "")
        labels = (operation, group, plural)
        histogram = self.histograms.get(labels)
        if histogram is None:
            histogram = self.histograms[labels] = Histogram(DURATIONS_S)
        histogram.observe(seconds)

    def forget(self, deleted: Collection[tuple[str, str]]) -> None:
        """Drop the histograms of deleted resources, given by group and plural."""
        for operation, group, plural in list(self.histograms):
            if (group, plural) in deleted:
                del self.histograms[operation, group, plural]


def operation_of(guards: Mapping[str, int], puts: Mapping[str, bytes]) -> tuple[str, str]:
    """Return a transaction's operation (create, update or delete) and its object's key.

    `guards` has the revision that each key must have for the transaction to succeed; 0 means that
    the key must not exist yet. The object's key is the first of them. `puts` has the new values.
    """
    for key, revision in guards.items():
        if key in puts:
            return ("update" if revision else "create"), key
    return "delete", next(iter(guards))
