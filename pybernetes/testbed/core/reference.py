"""Compares a run of `pybernetes explore` with the undisturbed runs.

Nobody states what the right result is. The `Reference` learns it from the undisturbed runs:

1. A word that occurs in the object names of only one run is generated. It is masked with `*`, and
   the objects with the same masked name form a group, whose field values are pooled.
2. A field that is different in every undisturbed run is random: it only has to exist.
3. Any other disagreement is a `Race`. It exempts only its own field, or the existence of its own
   object, from comparisons.
4. Wherever else a run with a fault deviates, that is a `Difference`.

For example, undisturbed runs create the pods `web-x7k2p` and `web-q9d4z`, each with another token
in an annotation. Both are the group `web-*`, and the token is random. A run with a fault that ends
with two such pods has an "extra" difference.

A "view" is a run's groups after one step. A field's *pooled* values are those of all objects in its
group, as a sorted tuple of JSON texts: two pods may have the phase `('"Pending"', '"Running"')`.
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
    is_secret_value,
    masked_name,
    words_of,
)

VALUE_LENGTH_MAX = 70
_ENUMERATED = re.compile(r'true|false|current|outdated|\d|"([A-Z][a-z]{2,})+"')
"""Matches values that are never random: a boolean, a single digit, a CamelCase string such as a
phase, and `current` or `outdated`, which stand for an observedGeneration.
"""
_NO_OBJECT = Key("", "", "", "")
_OBJECT_COUNT: Path = ()
"""In place of a field's path: the number of objects in a group."""


@dataclass(frozen=True, slots=True)
class Difference:
    """One way in which a run is wrong."""

    type: Literal[
        "missing", "extra", "field", "recreated", "busy", "crash", "invariant", "scenario"
    ]
    """The first four types come from comparing objects; for the others, `message` says all."""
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
        """A key that is equal when different objects are wrong in the same way."""
        if self.type == "field":
            return (self.key.resource, self.path, bool(self.expected), bool(self.found))
        return (self.type, self.key.resource, self.path)

    @property
    def title(self) -> str:
        """The first line of its text."""
        return str(self).partition("\n")[0]

    def __str__(self) -> str:
        if self.type == "field":
            found, expected = _format_variants(self.key, self.path, (self.found, self.expected))
            return f"{self.key}: {format_path(self.path)} is {found}, expected {expected}"
        if self.type in ("missing", "extra") and "*" in self.key.name:
            return f"{self.key}: there are {self.found[0]}, expected {self.expected[0]}"
        if self.type == "missing":
            return f"{self.key} is missing"
        if self.type == "extra":
            return f"{self.key} should not exist"
        if self.type == "recreated":
            return f"{self.key} was deleted and created again; undisturbed runs keep it"
        return self.message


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
        texts = _format_variants(self.key, self.path, values)
        shown = ", ".join(f"{text} in {count}" for text, count in zip(texts, counts, strict=True))
        subject = format_path(self.path) or "the number of objects"
        return f"{self.key}: {subject} is {shown} of {len(self.values)} runs"


def prominence(item: Difference | Race) -> tuple[bool, ...]:
    """Sort whole objects before fields, a Namespace before its contents, and metadata last."""
    is_field = bool(item.path)
    is_metadata = item.path[:1] == ("metadata",)
    is_namespace = item.key.kind == "Namespace"
    return is_field, is_metadata, not is_namespace


def _format_variants(key: Key, path: Path, variants: Sequence[tuple[str, ...]]) -> list[str]:
    """Return a text for each variant of a field; long ones are cut around the first difference."""
    if is_secret_value(key, path):
        numbered = enumerate(variants, 1)
        return [f"(hidden value {number})" if values else "not set" for number, values in numbered]
    texts = [", ".join(values) or "not set" for values in variants]
    start = 0
    if max(map(len, texts)) > VALUE_LENGTH_MAX:
        columns = zip(*texts, strict=False)
        common_prefix = list(takewhile(lambda column: len(set(column)) == 1, columns))
        start = max(0, len(common_prefix) - VALUE_LENGTH_MAX // 3)
    end = start + VALUE_LENGTH_MAX
    before = MASK if start else ""  # MASK is an ellipsis
    return [before + text[start:end] + (MASK if len(text) > end else "") for text in texts]


@dataclass(slots=True)
class _Group:
    """The objects with one masked name; their values are pooled."""

    count: int = 0
    fields: Fields = field(default_factory=dict)


class Reference:
    """The expected state after each step.

    Each run is the list of its states; it may end early. The first `simultaneous_runs` may share a
    value that depends on the time.
    """

    def __init__(
        self,
        initial_objects: Mapping[Key, Json],
        runs: Sequence[Sequence[State]],
        ignores: Ignores,
        simultaneous_runs: int = 1,
    ) -> None:
        self._initial_objects = initial_objects
        self._runs = runs
        self._ignores = ignores
        runs_per_word = Counter(word for run in runs for word in run[-1].words)
        shared_words = {word for word, count in runs_per_word.items() if count > 1}
        initial_words = {
            word for key in initial_objects for word in words_of(f"{key.namespace} {key.name}")
        }
        self.stable_words = frozenset(shared_words | initial_words)
        """The words that names have in more than one run; all others are generated."""
        self._written_initial_keys = {
            key for run in runs for key in run[-1].changed if key in initial_objects
        }
        """The objects of the snapshot that any undisturbed run has written."""
        self._views = [
            [self._view(run[step], self._written_initial_keys) for run in runs if step < len(run)]
            for step in range(max(map(len, runs)))
        ]
        """For each step, the view of each run that got so far."""
        disagreements = list(self._disagreements())
        self._random_fields = {
            (race.key, race.path) for race in disagreements if _is_random(race, simultaneous_runs)
        }
        self.races: dict[tuple[Key, Path], Race] = {}
        """The first disagreement on each field that is not random."""
        for race in disagreements:
            varies_in_length = len({len(values) for values in race.values}) > 1
            if varies_in_length or (race.key, race.path) not in self._random_fields:
                self.races.setdefault((race.key, race.path), race)

    def _masked_key(self, key: Key) -> Key:
        if key in self._initial_objects:
            return key
        return key._replace(
            namespace=masked_name(key.namespace, self.stable_words),
            name=masked_name(key.name, self.stable_words),
        )

    def _view(self, state: State, initial_keys: Collection[Key]) -> dict[Key, _Group]:
        """Group the objects that a run has written by masked key.

        The keys in `initial_keys` are included even if the run has not written them. They then have
        their content from the snapshot.
        """
        generated_words = state.words - self.stable_words
        objects: dict[Key, Json | None] = {key: self._initial_objects[key] for key in initial_keys}
        objects.update(state.changed)
        groups: dict[Key, _Group] = {}
        for key, obj in objects.items():
            if obj is not None:
                group = groups.setdefault(self._masked_key(key), _Group())
                group.count += 1
                for path, values in self._ignores.fields(key, obj, generated_words).items():
                    group.fields[path] = tuple(sorted(group.fields.get(path, ()) + values))
        return groups

    def _disagreements(self) -> Iterator[Race]:
        """Yield everything on which the undisturbed runs disagree, including random fields."""
        for step, views in enumerate(self._views):
            for key in sorted({key for view in views for key in view}):
                groups = [view.get(key, _Group()) for view in views]
                sizes = [group.count for group in groups]
                if len(set(sizes)) > 1:
                    yield Race(step, key, _OBJECT_COUNT, tuple((str(size),) for size in sizes))
                # Pooled values can be compared only between groups of the same size.
                usual_size, _ = Counter(size for size in sizes if size).most_common(1)[0]
                comparable = [group for group in groups if group.count == usual_size]
                for path in dict.fromkeys(path for group in comparable for path in group.fields):
                    values = tuple(group.fields.get(path, ()) for group in comparable)
                    if len(set(values)) > 1:
                        yield Race(step, key, path, values)

    def differences(
        self, state: State, step: int, last_compared_step: int, has_hidden_steps: bool = False
    ) -> list[Difference]:
        """Return how a run's state after `step` differs, the most telling difference first.

        `has_hidden_steps` says that its operator was down for several steps, and so never saw the
        result of one of them.
        """
        # An object that only this run has written is expected to be as in the snapshot.
        only_written_here = {
            key for key in state.changed if key in self._initial_objects
        } - self._written_initial_keys
        unchanged = self._view(State({}), only_written_here)
        views = [view | unchanged for view in self._views[step]]
        actual = self._view(state, self._written_initial_keys)
        unexpected_deletions = self._unexpected_deletions(state, step, last_compared_step)
        differences: list[Difference] = []
        for key in sorted({key for view in (*views, actual) for key in view}):
            expected_groups = [view.get(key, _Group()) for view in views]
            group = actual.get(key, _Group())
            comparable = [other for other in expected_groups if other.count == group.count]
            is_count_racy = (key, _OBJECT_COUNT) in self.races
            if comparable and group.count:
                differences += self._field_differences(key, group, comparable)
                if key in unexpected_deletions and not is_count_racy:
                    differences.append(Difference("recreated", key))
            elif not comparable and not is_count_racy:
                differences.append(_count_difference(key, group.count, expected_groups[0].count))
        if has_hidden_steps:
            differences = _without_cleared_conditions(differences)
        return sorted(differences, key=prominence)

    def _unexpected_deletions(self, state: State, step: int, last_compared_step: int) -> set[Key]:
        """Return what a run has deleted since its last comparison, but no undisturbed run has."""
        expected: set[Key] = set()
        for run in self._runs:
            for later_state in run[last_compared_step + 1 : step + 1]:
                expected.update(map(self._masked_key, later_state.deleted))
        return set(map(self._masked_key, state.deleted)) - expected

    def _field_differences(
        self, key: Key, group: _Group, samples: list[_Group]
    ) -> Iterator[Difference]:
        """Yield the fields in which a group differs from the equally large `samples`."""
        # If only one run had these objects, any of their fields may be random.
        has_single_sample = len(samples) == 1 and (key, _OBJECT_COUNT) in self.races
        for path in dict.fromkeys((*samples[0].fields, *group.fields)):
            expected = samples[0].fields.get(path, ())
            values = group.fields.get(path, ())
            if values == expected or (key, path) in self.races:
                continue
            if not expected and path[0] == "status" and set(values) == {MASKED}:
                continue  # an extra time in the status, such as that of the last error
            if is_observed_generation(path) and values.count(CURRENT) >= expected.count(CURRENT):
                continue  # no client would wait longer than in an undisturbed run
            if (key, path) in self._random_fields or has_single_sample:
                # Only the number of values is required, and those that all samples share.
                lacking = _common_values(samples, path) - Counter(values)
                if not lacking and len(values) == len(expected):
                    continue
                if not lacking and len(values) < len(expected):
                    lacking = Counter([MASK])  # stands for the missing random values
            else:
                lacking = Counter(expected) - Counter(values)
            surplus = Counter(values) - Counter(expected)
            yield Difference(
                "field",
                key,
                path,
                expected=tuple(lacking),
                found=tuple(surplus),
                reference=expected,
            )


def _count_difference(key: Key, count: int, expected_count: int) -> Difference:
    """Return the difference for a group that has too few or too many objects."""
    return Difference(
        "missing" if count < expected_count else "extra",
        key,
        expected=(str(expected_count),),
        found=(str(count),),
    )


def _common_values(groups: Sequence[_Group], path: Path) -> Counter[str]:
    """Return the values of a field that all groups have; none if there is only one group."""
    first, *others = groups
    if not others:
        return Counter()
    common = Counter(first.fields.get(path, ()))
    for group in others:
        common &= Counter(group.fields.get(path, ()))
    return common


def _without_cleared_conditions(differences: Sequence[Difference]) -> list[Difference]:
    """Drop the differences within conditions that are False in one run and absent in the other.

    An operator may add a condition only when it becomes True, and set it to False later. If the
    operator was down while the condition held, it rightly never adds it.
    """
    cleared = []
    for difference in differences:
        path = difference.path
        is_condition_status = len(path) >= 3 and path[-3] == "conditions" and path[-1] == "status"
        if is_condition_status and {*difference.expected, *difference.found} == {'"False"'}:
            cleared.append((difference.key, path[:-1]))

    def is_in_cleared_condition(difference: Difference) -> bool:
        return any(
            difference.key == key and difference.path[: len(prefix)] == prefix
            for key, prefix in cleared
        )

    return [difference for difference in differences if not is_in_cleared_condition(difference)]


def _is_random(race: Race, simultaneous_runs: int) -> bool:
    """Return whether every run has a value of its own for a field.

    The first `simultaneous_runs` count as one if they agree: the value may depend on the time.
    """
    if race.path == _OBJECT_COUNT:
        return False
    variants = race.values
    if len(set(variants[:simultaneous_runs])) == 1:
        variants = variants[simultaneous_runs - 1 :]  # keep only one of the simultaneous runs
    are_distinct = len(set(variants)) == len(variants)
    are_equally_long = len({len(values) for values in variants}) == 1
    are_enumerated = all(_ENUMERATED.fullmatch(value) for values in variants for value in values)
    return are_distinct and are_equally_long and not are_enumerated
