"""Analyzes the changes of objects during one step of a scenario, for `pybernetes explore`.

Nothing tells the explorer that an operator has finished reacting to a step. It infers that from
which changes are real progress, and from the pauses between them.
"""

import re
from collections import Counter
from collections.abc import Iterator, Sequence
from itertools import pairwise

from pybernetes.machinery.resource import Json
from pybernetes.primitives.dataclass import dataclass

from .states import Ignores, Key, Path, format_path

_WHOLE_SECOND_TIMESTAMP = re.compile(r'"\d{4}-\d\d-\d\dT\d\d:\d\d:\d\dZ"')
"""Matches a timestamp with a resolution of one second, as JSON."""
PERIODS_MIN = 4
"""In a step that never settles, a field is periodic once it changes after this many pauses."""


@dataclass(frozen=True, slots=True)
class Change:
    """One write of an object. `old` is None for a creation, and `new` for a removal."""

    time: float
    revision: int
    key: Key
    old: Json | None
    new: Json | None
    is_derived: bool = False
    """Whether a built-in controller derives the object from another, as a ReplicaSet's pod."""

    @property
    def begins_deletion(self) -> bool:
        """Whether the write sets the deletionTimestamp, or removes an object that had none."""
        return _is_live(self.old) and not _is_live(self.new)

    def is_idle(self, ignores: Ignores) -> bool:
        """Return whether it changes only ignored fields, and whole-second times in the status.

        Such a write is no progress. An operator that writes the current second into a status soon
        writes the same value twice, and comes to rest, unless the machine is so slow that a
        reconcile takes a second. With a finer time, each write triggers the next reconcile forever.
        That is a bug of the operator, so those writes do count.
        """
        if self.is_derived or not (self.old and self.new):
            return False
        old = ignores.fields(self.key, self.old)
        new = ignores.fields(self.key, self.new)
        if old.keys() != new.keys():
            return False
        differing = old.items() ^ new.items()
        return all(
            path[0] == "status" and all(map(_WHOLE_SECOND_TIMESTAMP.fullmatch, values))
            for path, values in differing
        )

    def paths(self, ignores: Ignores) -> set[Path]:
        """Return the paths of the changed fields, disregarding changes of times and addresses."""
        # Times and addresses are masked, although no words are.
        old = ignores.fields(self.key, self.old, random_words=()) if self.old else {}
        new = ignores.fields(self.key, self.new, random_words=()) if self.new else {}
        return {path for path, _ in old.items() ^ new.items()}


def _is_live(obj: Json | None) -> bool:
    return obj is not None and "deletionTimestamp" not in obj["metadata"]


def progress_times(changes: Sequence[Change], ignores: Ignores) -> list[float]:
    """Return the times of the changes that show that a step is not over."""
    return [change.time for change in changes if change.is_derived or change.paths(ignores)]


def pauses(times: Sequence[float], least_s: float) -> list[float]:
    """Return the lengths of the gaps between consecutive times, where they exceed `least_s`."""
    return [end - start for start, end in pairwise(sorted(times)) if end - start > least_s]


def blocked_pods(changes: Sequence[Change]) -> Iterator[tuple[Key, str, str]]:
    """Yield each pod that still cannot start after some changes, with a reason and a message."""
    latest_pods = {change.key: change.new for change in changes if change.key.resource == "pods"}
    for key, pod in latest_pods.items():
        status = (pod or {}).get("status", {})
        conditions = status.get("conditions", ())
        causes = [
            condition for condition in conditions if condition.get("reason") == "Unschedulable"
        ]
        for field in ("initContainerStatuses", "containerStatuses"):
            for container in status.get(field, ()):
                causes.append(container.get("state", {}).get("waiting"))
        if cause := next(filter(None, causes), None):
            yield key, cause.get("reason", ""), cause.get("message", "")


def periodic_fields(changes: Sequence[Change], ignores: Ignores, pause_s: float) -> list[str]:
    """Return ignore patterns for the fields that change again and again, with pauses between."""
    pause_counts: Counter[str] = Counter()
    changed_at: dict[str, float] = {}
    for change in changes:
        if not (change.old and change.new):
            continue
        for path in change.paths(ignores):
            field = "*".join(format_path(path).split())  # a pattern cannot contain spaces
            pattern = f"{change.key.kind}:{field}"
            if change.time - changed_at.get(pattern, change.time) > pause_s:
                pause_counts[pattern] += 1
            changed_at[pattern] = change.time
    return sorted(pattern for pattern, count in pause_counts.items() if count >= PERIODS_MIN)
