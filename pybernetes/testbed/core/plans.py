"""Fault plans: the single faults that are worth trying, derived from undisturbed runs."""

from collections import Counter
from collections.abc import Collection, Iterator, Sequence
from dataclasses import replace

from pybernetes.machinery.dataclass import dataclass

from .faults import Action, Fault
from .reference import Difference
from .report import Step
from .requests import Request
from .states import VOLATILE_RESOURCES, State, masked_name

_WRITE = "a write that the operator makes in every run"
KINDS = {
    "kill": _WRITE,
    "fail": _WRITE,
    "downtime": "a step that changes an object",
    "lost-response": _WRITE,
    "stale-view": "an operator that lists with resourceVersion=0",
    "late-watch": "a watch of a resource that a step changes",
}
"""The kinds of plan, those that find the most bugs first, and what each needs."""
SPAN_STEPS_MAX = 3
"""The most consecutive steps that the operator misses in one plan."""

_ON_WRITES: dict[str, tuple[Action, str]] = {
    "kill": ("kill_after", "kill after {}"),
    "fail": ("fail", "{} fails with 500"),
    "lost-response": ("lose_response", "the response to {} is lost"),
}


@dataclass(frozen=True, slots=True)
class Activity:
    """What happened during one step of a run. Step 0 is the start of the operator."""

    step: Step
    requests: tuple[Request, ...]
    changed: frozenset[str]
    """The resources of the objects that anybody changed."""
    notes: tuple[tuple[float, str], ...] = ()
    """What was done to the operator, and when, by `time.monotonic`."""


@dataclass(frozen=True, slots=True)
class Plan:
    """One fault, which begins before step `first`. A downtime or stale view ends after `last`."""

    kind: str
    first: int
    last: int
    fault: Fault | None = None

    def __str__(self) -> str:
        steps = f"step {self.first}" if self.first else "startup"
        if self.last > self.first:
            steps = f"steps {self.first} to {self.last}"
        if (fault := self.fault) is None:
            return f"downtime during {steps}"
        if self.kind == "late-watch":
            return f"late watch of {fault.resource} in {steps}"
        if self.kind == "stale-view":
            return f"restart on a view of {fault.resource} that lacks {steps}"
        name = "/".join(filter(None, (fault.namespace, fault.name)))
        number = f" (#{fault.occurrence})" if fault.occurrence > 1 else ""
        write = f"{fault.verb} {fault.resource} {name}".rstrip() + number
        return f"{_ON_WRITES[self.kind][1].format(write)} in {steps}"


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
    waited_s: float = 0.0
    blocked_s: float = 0.0
    """The duration of a step that waited for the operator to start again."""
    duration_s: float = 0.0

    @property
    def step(self) -> int:
        """The step at which it ended."""
        return len(self.activities) - 1


def is_compared_write(request: Request) -> bool:
    """Return whether a request writes an object of a resource that is compared."""
    return request.is_write and request.resource not in VOLATILE_RESOURCES


def plans_of(
    runs: Sequence[Sequence[Activity]], stable: frozenset[str], kinds: Collection[str] = KINDS
) -> list[Plan]:
    """Return the plans, most promising first. `stable` has the words that are not generated.

    Plans that are alike, such as failures of the same write for ten objects, take turns with all
    others, so that a time limit cuts off repetitions.
    """
    plans = [each for each in (*_on_writes(runs, stable), *_on_steps(runs)) if each.kind in kinds]
    seen: Counter[tuple[object, ...]] = Counter()
    ranks = {}
    for plan in plans:
        target = (plan.fault.verb, plan.fault.resource) if plan.fault else plan.first
        seen[similar := (plan.kind, target, plan.last - plan.first)] += 1
        ranks[plan] = (seen[similar] + (plan.last - plan.first) // 2, [*KINDS].index(plan.kind))
    return sorted(ranks, key=ranks.__getitem__)


def _on_writes(runs: Sequence[Sequence[Activity]], stable: frozenset[str]) -> Iterator[Plan]:
    """Yield the plans for the writes that every run makes, in whatever order."""
    for step, activities in enumerate(zip(*runs, strict=True)):
        writes = [_writes(each.requests, stable) for each in activities]
        for write in writes[0]:
            if all(write in each for each in writes):
                occurrence = min(each[write] for each in writes)
                for kind, (action, _) in _ON_WRITES.items():
                    fault = replace(write[0], action=action, occurrence=occurrence)
                    yield Plan(kind, step, step, fault)


def _writes(requests: Sequence[Request], stable: frozenset[str]) -> dict[tuple[Fault, int], int]:
    """Return the occurrence of the n-th write with an effect, for each verb and object.

    The two numbers differ after a conflict or a no-op.
    """
    writes = [each for each in requests if is_compared_write(each)]
    effective: Counter[Fault] = Counter()
    found = {}
    for index, write in enumerate(writes):
        if write.changed:
            name = f"{write.generate_name}*" if write.generate_name else write.name
            name, namespace = (masked_name(each, stable) for each in (name, write.namespace))
            selector = Fault("fail", write.verb, write.target, name, namespace)
            effective[selector] += 1
            found[selector, effective[selector]] = sum(map(selector.selects, writes[: index + 1]))
    return found


def _on_steps(runs: Sequence[Sequence[Activity]]) -> Iterator[Plan]:
    requests = [request for each in runs[0] for request in each.requests]
    watched = {each.target for each in requests if each.verb == "watch"}
    cached = {each.target for each in requests if each.allows_stale}
    changed = [
        frozenset.intersection(*(each.changed for each in activities))
        for activities in zip(*runs, strict=True)
    ]
    for first in range(1, len(changed)):
        for resource in sorted(watched & changed[first]):
            yield Plan("late-watch", first, first, Fault("delay_watch", resource=resource))
        for last in range(first, min(first + SPAN_STEPS_MAX, len(changed))):
            if changed[first] and changed[last]:
                yield Plan("downtime", first, last)
            for resource in sorted(cached & changed[first] & changed[last]):
                yield Plan("stale-view", first, last, Fault("stale_list", resource=resource))
