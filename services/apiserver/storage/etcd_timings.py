"""Latency metrics of etcd requests, by operation and resource."""

from collections.abc import Callable, Mapping

from pybernetes.component.metrics import Histogram

DURATIONS_S = (
    *(0.005, 0.025, 0.05, 0.1, 0.2, 0.4, 0.6, 0.8, 1.0, 1.25, 1.5, 2.0, 3.0, 4.0, 5.0),
    *(6.0, 8.0, 10.0, 15.0, 20.0, 30.0, 45.0, 60.0),
)

Owner = Callable[[str], tuple[str, str] | None]
"""Key → (group, plural) of the resource that it belongs to."""


class Timings:
    """The durations of calls."""

    def __init__(self, owner: Owner = lambda key: None) -> None:
        self.taken: dict[tuple[str, str, str], Histogram] = {}
        """By operation, group and resource."""
        self._owner = owner

    def observe(self, operation: str, key: str, seconds: float) -> None:
        """Count one call that concerned a key; "" for none."""
        group, plural = (self._owner(key) if key else None) or ("", "")
        which = (operation, group, plural)
        found = self.taken.get(which)
        if found is None:
            found = self.taken[which] = Histogram(DURATIONS_S)
        found.observe(seconds)


def operation_of(guards: Mapping[str, int], puts: Mapping[str, bytes]) -> tuple[str, str]:
    """Return what a transaction does, and the key that it is about.

    Its first guard is on that key: revision 0 stands for an object that must not exist yet.
    """
    for key, revision in guards.items():
        if key in puts:
            return ("update" if revision else "create"), key
    return "delete", next(iter(guards))
