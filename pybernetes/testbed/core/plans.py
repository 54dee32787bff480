"""Fault plans: the single faults that are worth trying, derived from undisturbed runs."""

from collections import Counter
from collections.abc import Collection, Iterator, Sequence
from dataclasses import replace
from difflib import get_close_matches
from fnmatch import fnmatchcase
from zlib import crc32

from pybernetes.primitives.dataclass import dataclass

from .faults import Action, Fault
from .history import Change
from .reference import Difference
from .report import Step
from .requests import STREAMS, Request
from .states import VOLATILE_RESOURCES, State, masked_name

_WRITE = "a write that the operator makes in every run"
KINDS = {
    "kill": _WRITE,
    "fail": _WRITE,
    "downtime": "a step that changes an object",
    "lost-response": _WRITE,
    "stale-view": "a streaming list, or one with resourceVersion=0, of a resource that changes",
    "conflict": "an update or a patch that has a resourceVersion",
    "failed-read": "a get or a list that does not go through an informer's cache",
    "late-watch": "a watch of a resource that a step changes",
}
"""The kinds of plan, those that find the most bugs first, and what each needs."""
SPAN_STEPS_MAX = 3
"""The most consecutive steps that the operator misses in one plan."""
READS_MAX = 2
"""How many of the same reads in one step get a plan."""
URGENT_ALIKE_MAX = 3
"""How many plans that are alike may run before all ordinary ones."""
UNDISTURBED = "undisturbed runs"
"""In place of a plan's name: only the runs without faults."""

_ON_REQUESTS: dict[str, tuple[Action, int, str]] = {
    "kill": ("kill_after", 500, "kill after {}"),
    "fail": ("fail", 500, "{} fails with 500"),
    "lost-response": ("lose_response", 500, "the response to {} is lost"),
    "conflict": ("fail", 409, "{} fails with 409"),
    "failed-read": ("fail", 500, "{} fails with 500"),
}


@dataclass(frozen=True, slots=True)
class Activity:
    """What happened during one step of a run. Step 0 is the start of the operator."""

    step: Step
    requests: tuple[Request, ...]
    changes: tuple[Change, ...]
    notes: tuple[tuple[float, str], ...] = ()
    """What was done to the operator, and when, by `time.monotonic`."""

    @property
    def changed(self) -> frozenset[str]:
        """The resources of the objects that anybody changed."""
        return frozenset(each.key.resource for each in self.changes)

    @property
    def deletions(self) -> list[Change]:
        """The changes that begin a deletion, except those of derived objects."""
        return [each for each in self.changes if each.begins_deletion and not each.is_derived]

    @property
    def terminating(self) -> dict[str, int]:
        """By resource, the first revision at which an object waited for its finalizers."""
        return {each.key.resource: each.revision for each in self.deletions[::-1] if each.new}


@dataclass(frozen=True, slots=True)
class Plan:
    """One fault, which begins before step `first`. A downtime or stale view ends after `last`."""

    kind: str
    first: int
    last: int
    fault: Fault | None = None
    number: int = 1
    """Counts the same requests of a step. Unlike the fault's occurrence, it skips conflicts and
    no-ops, so that a plan has the same name in every exploration."""
    is_terminating: bool = False
    """Whether a stale view is from the middle of a deletion in step `first`."""

    def has_hidden_steps(self, step: int) -> bool:
        """Return whether, by the end of a step, the operator has missed the result of another."""
        return self.kind == "downtime" and self.first < self.last <= step

    def __str__(self) -> str:
        steps = f"step {self.first}" if self.first else "startup"
        if self.last > self.first:
            steps = f"steps {self.first} to {self.last}"
        if (fault := self.fault) is None:
            return f"downtime during {steps}"
        if self.kind == "late-watch":
            return f"late watch of {fault.resource} in {steps}"
        if self.is_terminating:
            view = f"a view of {fault.resource} from the deletion in step {self.first}"
            return f"restart after step {self.last} on {view}"
        if self.kind == "stale-view":
            return f"restart on a view of {fault.resource} that lacks {steps}"
        name = "/".join(filter(None, (fault.namespace, fault.name)))
        number = f" (#{self.number})" if self.number > 1 else ""
        request = f"{fault.verb} {fault.resource} {name}".rstrip() + number
        return f"{_ON_REQUESTS[self.kind][2].format(request)} in {steps}"


@dataclass(frozen=True, slots=True)
class Attempt:
    """One run of a plan. It ends at the first step that differs."""

    plan: Plan
    activities: tuple[Activity, ...]
    trace: tuple[State, ...]
    """The state at each comparison."""
    previous: int
    """The last step that matched."""
    differences: tuple[Difference, ...]
    has_fired: bool = True
    has_restarted: bool = False
    """Whether the operator was killed by the fault or exited, and was started again."""
    has_churned: bool = False
    """Whether it kept writing for as long as its watch was held back."""
    has_webhooks: bool = False
    """Whether a downtime only held back its watch events until the restart."""
    waited_s: float = 0.0
    blocked_s: float = 0.0
    """The duration of a step that waited for the operator to start again."""
    duration_s: float = 0.0

    @property
    def step(self) -> int:
        """The step at which it ended."""
        return len(self.activities) - 1

    @property
    def needs_operator(self) -> bool:
        """Whether the scenario cannot go on while the plan holds the operator back."""
        is_held = self.plan.kind in ("downtime", "late-watch") and self.step >= self.plan.first
        return is_held and not self.has_fired

    @property
    def symptoms(self) -> set[object]:
        """Those of its differences."""
        return {each.symptom for each in self.differences}


def is_compared_write(request: Request) -> bool:
    """Return whether a request writes an object of a resource that is compared."""
    return request.is_write and request.resource not in VOLATILE_RESOURCES


def plans_of(
    runs: Sequence[Sequence[Activity]], stable: frozenset[str], custom: Collection[str] = ()
) -> list[Plan]:
    """Return the plans, most promising first. `stable` has the words that are not generated.

    Those around deletions and the `custom` resources come first. Plans that are alike, such as
    failures of the same write for ten objects, take turns with all others, so that a time limit
    cuts off repetitions.
    """
    seen: Counter[tuple[object, ...]] = Counter()
    ranks = {}
    for plan in (*_on_requests(runs, stable), *_on_steps(runs)):
        urgency = _urgency(plan, custom, has_deletions=bool(runs[0][plan.first].deletions))
        target = (plan.fault.verb, plan.fault.resource) if plan.fault else plan.first
        seen[
            alike := (plan.kind, target, plan.last - plan.first, plan.is_terminating, urgency)
        ] += 1
        ranks[plan] = (
            -urgency if seen[alike] <= URGENT_ALIKE_MAX else 0,
            seen[alike] + (plan.last - plan.first) // 2,
            [*KINDS].index(plan.kind),
        )
    return sorted(ranks, key=ranks.__getitem__)


def _urgency(plan: Plan, custom: Collection[str], *, has_deletions: bool) -> int:
    fault = plan.fault
    if fault is None or fault.verb.startswith("delete"):
        return 2
    is_custom = fault.resource.partition("/")[0] in custom
    if fault.is_on_requests:
        return int(is_custom or has_deletions)
    return 2 if is_custom else 0


def named(plans: Sequence[Plan], patterns: Sequence[str]) -> list[Plan]:
    """Return the plans that have one of some names, or else match it. Raises ValueError."""
    by_name: dict[str, Plan] = {}
    for plan in plans:
        by_name.setdefault(str(plan), plan)
    chosen = set()
    for pattern in patterns:
        names = {pattern} & {*by_name, UNDISTURBED}
        if not (names := names or {each for each in by_name if fnmatchcase(each, pattern)}):
            similar = "".join(f"\n  {each}" for each in get_close_matches(pattern, by_name, 5, 0))
            raise ValueError(f"there is no plan {pattern!r}; the most similar are:{similar}")
        chosen |= names
    return [plan for name, plan in by_name.items() if name in chosen]


def shard_of(plan: Plan, shards: int, namespace: str) -> int:
    """Return a number from 1, which depends neither on other plans nor on a test's namespace."""
    return crc32(str(plan).replace(namespace, "").encode()) % shards + 1


def _on_requests(runs: Sequence[Sequence[Activity]], stable: frozenset[str]) -> Iterator[Plan]:
    """Yield the plans for the requests that every run makes, in whatever order."""
    for step, activities in enumerate(zip(*runs, strict=True)):
        places = [_places(each.requests, stable) for each in activities]
        for place in places[0]:
            if all(place in each for each in places):
                kind, selector, number = place
                action, code, _ = _ON_REQUESTS[kind]
                occurrence = min(each[place] for each in places)
                fault = replace(selector, action=action, code=code, occurrence=occurrence)
                yield Plan(kind, step, step, fault, number)


def _kinds_for(request: Request) -> tuple[str, ...]:
    if request.resource in ("", *VOLATILE_RESOURCES) or request.subresource in STREAMS:
        return ()
    if request.changed:
        return ("kill", "fail", "lost-response", *(["conflict"] if request.is_conditional else []))
    return ("failed-read",) if request.verb in ("get", "list") and not request.allows_stale else ()


def _places(
    requests: Sequence[Request], stable: frozenset[str]
) -> dict[tuple[str, Fault, int], int]:
    """Return the occurrence of the request for each kind of plan, selector and `Plan.number`."""
    numbers: Counter[Fault] = Counter()
    found: dict[tuple[str, Fault, int], int] = {}
    for index, request in enumerate(requests):
        if kinds := _kinds_for(request):
            name = f"{request.generate_name}*" if request.generate_name else request.name
            name, namespace = (masked_name(each, stable) for each in (name, request.namespace))
            selector = Fault("fail", request.verb, request.target, name, namespace)
            numbers[selector] += 1
            if request.is_write or numbers[selector] <= READS_MAX:
                occurrence = sum(map(selector.selects, requests[: index + 1]))
                found |= {(kind, selector, numbers[selector]): occurrence for kind in kinds}
    return found


def _on_steps(runs: Sequence[Sequence[Activity]]) -> Iterator[Plan]:
    requests = [request for each in runs[0] for request in each.requests]
    watched = {each.target for each in requests if each.verb == "watch"}
    listed = watched | {each.target for each in requests if each.verb == "list"}
    cached = {each.target for each in requests if each.allows_stale}
    changed = [
        frozenset.intersection(*(each.changed for each in activities))
        for activities in zip(*runs, strict=True)
    ]
    for first in range(1, len(changed)):
        for resource in sorted(watched & changed[first] - _transient(runs[0][first : first + 1])):
            yield Plan("late-watch", first, first, Fault("delay_watch", resource=resource))
        for last in range(first, min(first + SPAN_STEPS_MAX, len(changed))):
            is_unseen = listed & _transient(runs[0][first : last + 1])
            if changed[first] and changed[last] and not is_unseen:
                yield Plan("downtime", first, last)
            for resource in sorted(cached & changed[first] & changed[last]):
                fault = Fault("stale_list", resource=resource)
                if last > first and resource in runs[0][first].terminating:
                    yield Plan("stale-view", first, last, fault, is_terminating=True)
                yield Plan("stale-view", first, last, fault)


def _transient(activities: Sequence[Activity]) -> set[str]:
    """Return the resources of which the scenario creates and deletes an object within some steps.

    An operator that misses those steps cannot know of the object.
    """
    requests = (request for each in activities for request in each.requests)
    own = {(each.target, each.name) for each in requests if each.code == 201}
    created = set()
    found = set()
    for change in (change for each in activities for change in each.changes):
        key = change.key
        if change.new and not change.old:
            is_owned = change.is_derived or change.new["metadata"].get("ownerReferences")
            if not is_owned and (key.resource, key.name) not in own:
                created.add(key)
        elif key in created and change.begins_deletion:
            found.add(key.resource)
    return found
