"""What undisturbed runs agree on, and how another run differs from that.

A field that is different in every undisturbed run is random: it only has to exist. Any other
disagreement is a race. A race exempts only its own field, or the existence of its own object.
"""

import re
from collections import Counter
from collections.abc import Collection, Iterator, Mapping, Sequence
from dataclasses import field
from itertools import takewhile
from typing import Literal

from pybernetes.machinery.resource import Json
from pybernetes.primitives.dataclass import dataclass

from .states import (
    CURRENT,
    MASK,
    MASKED,
    Fields,
    Ignores,
    Key,
    Path,
    State,
    format_path,
    is_observed_generation,
    masked_name,
    words_of,
)

VALUE_LENGTH_MAX = 70
_ENUMERATED = re.compile(r'true|false|current|outdated|\d|"([A-Z][a-z]{2,})+"')
"""Values such as a phase or a small count, which are never random."""
_NO_OBJECT = Key("", "", "", "")


@dataclass(frozen=True, slots=True)
class Difference:
    """One way in which a run is wrong."""

    type: Literal[
        "missing", "extra", "field", "recreated", "busy", "crash", "invariant", "scenario"
    ]
    key: Key = _NO_OBJECT
    """The object; generated words in its name are `*`."""
    path: Path = ()
    expected: tuple[str, ...] = ()
    """The values of the reference that the run lacks, or the number of objects."""
    found: tuple[str, ...] = ()
    """The values that the reference lacks, or the number of objects."""
    message: str = ""
    reference: tuple[str, ...] = ()
    """All values of the field in the reference."""

    @property
    def symptom(self) -> tuple[object, ...]:
        """What equal differences of different objects have in common."""
        if self.type == "field":
            return (self.key.resource, self.path, bool(self.expected), bool(self.found))
        return (self.type, self.key.resource, self.path)

    @property
    def title(self) -> str:
        """The first line of its text."""
        return str(self).partition("\n")[0]

    def __str__(self) -> str:
        if self.type == "field":
            found, expected = _shown((self.found, self.expected))
            return f"{self.key}: {format_path(self.path)} is {found}, expected {expected}"
        if self.type in ("missing", "extra") and "*" in self.key.name:
            return f"{self.key}: there are {self.found[0]}, expected {self.expected[0]}"
        return {
            "missing": f"{self.key} is missing",
            "extra": f"{self.key} should not exist",
            "recreated": f"{self.key} was deleted and created again; undisturbed runs keep it",
        }.get(self.type, self.message)


@dataclass(frozen=True, slots=True)
class Race:
    """A field, or the number of some objects, on which the undisturbed runs disagree."""

    step: int
    key: Key
    path: Path
    """Empty for the number of objects."""
    values: tuple[tuple[str, ...], ...]
    """The values in each run."""

    def __str__(self) -> str:
        values, counts = zip(*Counter(self.values).most_common(), strict=True)
        shown = ", ".join(map("{} in {}".format, _shown(values), counts))
        subject = format_path(self.path) or "the number of objects"
        return f"{self.key}: {subject} is {shown} of {len(self.values)} runs"


def prominence(each: Difference | Race) -> tuple[bool, ...]:
    """Sort whole objects before fields, a Namespace before its contents, and metadata last."""
    return bool(each.path), each.path[:1] == ("metadata",), each.key.kind != "Namespace"


def _shown(fields: Sequence[tuple[str, ...]]) -> list[str]:
    """Return some values of a field; long ones are cut around their first difference."""
    texts = [", ".join(each) or "not set" for each in fields]
    start = 0
    if max(map(len, texts)) > VALUE_LENGTH_MAX:
        same = takewhile(lambda column: len({*column}) == 1, zip(*texts, strict=False))
        start = max(0, len([*same]) - VALUE_LENGTH_MAX // 3)
    end = start + VALUE_LENGTH_MAX
    before = MASK if start else ""
    return [before + each[start:end] + (MASK if len(each) > end else "") for each in texts]


@dataclass(slots=True)
class _Group:
    """The objects with one masked name; their values are pooled."""

    count: int = 0
    fields: Fields = field(default_factory=dict)


class Reference:
    """The expected state after each step.

    Each run is the list of its states; it may end early. `start` has the snapshot's objects. The
    first `together` runs were simultaneous, so they may share a value that depends on the time.
    """

    def __init__(
        self,
        start: Mapping[Key, Json],
        runs: Sequence[Sequence[State]],
        ignores: Ignores,
        together: int = 1,
    ) -> None:
        self._start = start
        self._runs = runs
        self._ignores = ignores
        counts = Counter(word for run in runs for word in run[-1].words)
        self.stable = frozenset(
            (
                *(word for word, count in counts.items() if count > 1),
                *(word for key in start for word in words_of(f"{key.namespace} {key.name}")),
            )
        )
        """The words that names have in more than one run; all others are generated."""
        self._touched = {key for run in runs for key in run[-1].changed if key in start}
        self._views = [
            [self._view(run[step], self._touched) for run in runs if step < len(run)]
            for step in range(max(map(len, runs)))
        ]
        disagreements = [*self._disagreements()]
        self._random = {
            (each.key, each.path) for each in disagreements if _is_random(each, together)
        }
        races: dict[tuple[Key, Path], Race] = {}
        for each in disagreements:
            is_varying = len({len(values) for values in each.values}) > 1
            if is_varying or (each.key, each.path) not in self._random:
                races.setdefault((each.key, each.path), each)
        self.races = races
        """The first disagreement on each field that is not random."""

    def _masked(self, key: Key) -> Key:
        names = (masked_name(each, self.stable) for each in (key.namespace, key.name))
        return key if key in self._start else Key(key.resource, key.kind, *names)

    def _view(self, state: State, touched: Collection[Key]) -> dict[Key, _Group]:
        words = state.words - self.stable
        groups: dict[Key, _Group] = {}
        for key, obj in ({key: self._start[key] for key in touched} | {**state.changed}).items():
            if obj is not None:
                group = groups.setdefault(self._masked(key), _Group())
                group.count += 1
                for path, values in self._ignores.fields(key, obj, words).items():
                    group.fields[path] = tuple(sorted(group.fields.get(path, ()) + values))
        return groups

    def _disagreements(self) -> Iterator[Race]:
        for step, views in enumerate(self._views):
            for key in sorted({key for view in views for key in view}):
                groups = [view.get(key, _Group()) for view in views]
                counts = Counter(each.count for each in groups if each.count)
                if len({each.count for each in groups}) > 1:
                    yield Race(step, key, (), tuple((str(each.count),) for each in groups))
                alike = [each for each in groups if each.count == counts.most_common(1)[0][0]]
                for path in dict.fromkeys(path for each in alike for path in each.fields):
                    values = tuple(each.fields.get(path, ()) for each in alike)
                    if len(set(values)) > 1:
                        yield Race(step, key, path, values)

    def differences(
        self, state: State, step: int, previous: int, has_hidden_steps: bool = False
    ) -> list[Difference]:
        """Return how a state after `step` differs; the run was last compared after `previous`."""
        untouched = {key for key in state.changed if key in self._start} - self._touched
        unchanged = self._view(State({}), untouched)
        views = [view | unchanged for view in self._views[step]]
        actual = self._view(state, self._touched)
        may_be_deleted = {
            self._masked(key)
            for run in self._runs
            for each in run[previous + 1 : step + 1]
            for key in each.deleted
        }
        deleted = set(map(self._masked, state.deleted)) - may_be_deleted
        found: list[Difference] = []
        for key in sorted({key for view in (*views, actual) for key in view}):
            groups = [view.get(key, _Group()) for view in views]
            group = actual.get(key, _Group())
            alike = [each for each in groups if each.count == group.count]
            if alike and group.count:
                found += self._field_differences(key, group, alike)
                if key in deleted and (key, ()) not in self.races:
                    found.append(Difference("recreated", key))
            elif not alike and (key, ()) not in self.races:
                counts = (str(groups[0].count),), (str(group.count),)
                is_missing = group.count < groups[0].count
                found.append(Difference("missing" if is_missing else "extra", key, (), *counts))
        return sorted(_without_history(found) if has_hidden_steps else found, key=prominence)

    def _field_differences(
        self, key: Key, group: _Group, references: list[_Group]
    ) -> Iterator[Difference]:
        for path in dict.fromkeys((*references[0].fields, *group.fields)):
            expected = references[0].fields.get(path, ())
            values = group.fields.get(path, ())
            if values == expected or (key, path) in self.races:
                continue
            if not expected and path[0] == "status" and set(values) == {MASKED}:
                continue  # such as the time of the last error
            if is_observed_generation(path) and values.count(CURRENT) >= expected.count(CURRENT):
                continue  # no client would wait longer
            lacking = Counter(expected)
            surplus = Counter(values) - Counter(expected)
            if (key, path) in self._random or (len(references) == 1 and (key, ()) in self.races):
                for each in references[1:] or [_Group()]:  # keep what all have in common
                    lacking &= Counter(each.fields.get(path, ()))
                lacking -= Counter(values)
                if not lacking and len(values) == len(expected):
                    continue
                lacking = lacking or Counter([MASK] * (len(expected) - len(values)))
            else:
                lacking -= Counter(values)
            yield Difference("field", key, path, tuple(lacking), tuple(surplus), reference=expected)


def _without_history(found: Sequence[Difference]) -> list[Difference]:
    """Drop the conditions that are False in one run and absent in the other.

    Such a condition can record that it was once True, which an operator that was down cannot know.
    """
    conditions = [
        (each.key, each.path[:-1])
        for each in found
        if each.path[-3::2] == ("conditions", "status")
        and {*each.expected, *each.found} == {'"False"'}
    ]
    return [
        each
        for each in found
        if not any((each.key, each.path[: len(path)]) == (key, path) for key, path in conditions)
    ]


def _is_random(race: Race, together: int) -> bool:
    """Return whether every run has a value of its own."""
    values = race.values[together - 1 :] if len(set(race.values[:together])) == 1 else race.values
    return (
        bool(race.path)
        and len(set(values)) == len(values)
        and len({len(each) for each in values}) == 1
        and not all(_ENUMERATED.fullmatch(value) for each in values for value in each)
    )
