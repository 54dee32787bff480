"""The changes of objects during one step, and the pauses between them."""

import re
from collections import Counter
from collections.abc import Iterator, Sequence
from itertools import pairwise

from pybernetes.machinery.resource import Json
from pybernetes.primitives.dataclass import dataclass

from .states import Ignores, Key, Path, format_path

_SECOND = re.compile(r'"\d{4}-\d\d-\d\dT\d\d:\d\d:\d\dZ"')
PERIODS_MIN = 4
"""A field that changes after this many pauses of an endless step is periodic."""


@dataclass(frozen=True, slots=True)
class Change:
    """One write of an object. `old` is None for a creation, and `new` for a removal."""

    time: float
    revision: int
    key: Key
    old: Json | None
    new: Json | None
    is_derived: bool = False

    @property
    def begins_deletion(self) -> bool:
        """Whether it marks the object as deleted, or removes it without that."""
        was_live, is_live = (
            each is not None and "deletionTimestamp" not in each["metadata"]
            for each in (self.old, self.new)
        )
        return was_live and not is_live

    def is_idle(self, ignores: Ignores) -> bool:
        """Return whether it changes only ignored fields, and times in the status.

        A reconcile that records the second triggers itself only on a machine so slow that it takes
        a second. With a finer time it always does, which is a bug.
        """
        if self.is_derived or not (self.old and self.new):
            return False
        old, new = (ignores.fields(self.key, each) for each in (self.old, self.new))
        return old.keys() == new.keys() and all(
            path[0] == "status" and all(map(_SECOND.fullmatch, values))
            for path, values in old.items() ^ new.items()
        )

    def paths(self, ignores: Ignores) -> set[Path]:
        """Return the fields that changed in more than a time or an address."""
        old, new = (ignores.fields(self.key, o, ()) if o else {} for o in (self.old, self.new))
        return {path for path, _ in old.items() ^ new.items()}


def progress(changes: Sequence[Change], ignores: Ignores) -> list[float]:
    """Return the times of the changes that show that a step is not over."""
    return [each.time for each in changes if each.is_derived or each.paths(ignores)]


def pauses(times: Sequence[float], least_s: float) -> list[float]:
    """Return the intervals between some times that are longer than `least_s`."""
    return [end - start for start, end in pairwise(sorted(times)) if end - start > least_s]


def blocked_pods(changes: Sequence[Change]) -> Iterator[tuple[Key, str, str]]:
    """Yield each pod that still cannot start after some changes, with a reason and a message."""
    for key, pod in {each.key: each.new for each in changes if each.key.resource == "pods"}.items():
        status = (pod or {}).get("status", {})
        causes = [e for e in status.get("conditions", ()) if e.get("reason") == "Unschedulable"]
        for containers in ("initContainerStatuses", "containerStatuses"):
            causes += [each.get("state", {}).get("waiting") for each in status.get(containers, ())]
        if cause := next(filter(None, causes), None):
            yield key, cause.get("reason", ""), cause.get("message", "")


def periodic(changes: Sequence[Change], ignores: Ignores, pause_s: float) -> list[str]:
    """Return ignore patterns for the fields that change again and again, with pauses between."""
    counts: Counter[str] = Counter()
    latest: dict[str, float] = {}
    for each in changes:
        for path in each.paths(ignores) if each.old and each.new else ():
            pattern = f"{each.key.kind}:{'*'.join(format_path(path).split())}"
            counts[pattern] += each.time - latest.get(pattern, each.time) > pause_s
            latest[pattern] = each.time
    return sorted(pattern for pattern, count in counts.items() if count >= PERIODS_MIN)
