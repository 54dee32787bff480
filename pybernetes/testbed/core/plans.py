"""Derives the fault plans of `pybernetes explore`: the single faults that are worth trying.

From what the operator did in each step of the undisturbed runs, this module derives a plan for each
way to disturb it. The kinds of plan are:

- kill: the operator is killed right after one of its writes.
- fail, conflict, failed-read: one request gets an error.
- lost-response: a write succeeds, but the operator gets no response.
- downtime: the operator is down during some steps.
- stale-view: the operator restarts, and its informer first lists outdated objects.
- late-watch: the watch events of one resource are held back during a step.

Requests for VOLATILE_RESOURCES, such as events, are not disturbed.
"""

from collections import Counter
from collections.abc import Collection, Iterator, Sequence
from dataclasses import replace
from difflib import get_close_matches
from fnmatch import fnmatchcase
from http import HTTPStatus
from typing import NamedTuple
from zlib import crc32

from pybernetes.primitives.dataclass import dataclass

from .faults import Action, Fault
from .history import Change
from .reference import Difference
from .report import Step
from .requests import STREAM_SUBRESOURCES, Request
from .states import VOLATILE_RESOURCES, State, masked_name

_NEEDS_A_WRITE = "a write that the operator makes in every run"
KINDS = {
    "kill": _NEEDS_A_WRITE,
    "fail": _NEEDS_A_WRITE,
    "downtime": "a step that changes an object",
    "lost-response": _NEEDS_A_WRITE,
    "stale-view": "a streaming list, or one with resourceVersion=0, of a resource that changes",
    "conflict": "an update or a patch that has a resourceVersion",
    "failed-read": "a get or a list that does not go through an informer's cache",
    "late-watch": "a watch of a resource that a step changes",
}
"""The kinds of plan, each with what a run must contain for there to be such a plan.

The kinds that find the most bugs come first.
"""
SPAN_STEPS_MAX = 3
"""The most consecutive steps that the operator misses in one plan."""
READS_MAX = 2
"""How many of the same reads in one step get a plan."""
SIMILAR_URGENT_PLANS_MAX = 3
"""How many similar plans, such as one failed write for different objects, may count as urgent."""
UNDISTURBED = "undisturbed runs"
"""The name that selects only the runs without faults, where a plan's name is expected."""

_ORDINARY, _URGENT, _MOST_URGENT = range(3)


class _RequestFault(NamedTuple):
    """How a kind of plan disturbs one request."""

    action: Action
    name_template: str
    """The plan's name, with a placeholder for the request."""
    code: int = 500


_REQUEST_FAULTS = {
    "kill": _RequestFault("kill_after", "kill after {}"),
    "fail": _RequestFault("fail", "{} fails with 500"),
    "lost-response": _RequestFault("lose_response", "the response to {} is lost"),
    "conflict": _RequestFault("fail", "{} fails with 409", code=409),
    "failed-read": _RequestFault("fail", "{} fails with 500"),
}


class _FaultSite(NamedTuple):
    """A request that a kind of plan can disturb, described in the same way in every run."""

    kind: str
    selector: Fault
    """A fault that is used only to match the request; its action is a placeholder."""
    number: int
    """See `Plan.number`."""


@dataclass(frozen=True, slots=True)
class Activity:
    """What happened during one step of a run. Step 0 is the start of the operator."""

    step: Step
    requests: tuple[Request, ...]
    changes: tuple[Change, ...]
    notes: tuple[tuple[float, str], ...] = ()
    """What was done to the operator, and when, by `time.monotonic`."""

    @property
    def changed_resources(self) -> frozenset[str]:
        """The resources of the objects that anybody changed."""
        return frozenset(change.key.resource for change in self.changes)

    @property
    def deletions(self) -> list[Change]:
        """The changes that begin a deletion, except of objects that built-in controllers derive."""
        return [
            change for change in self.changes if change.begins_deletion and not change.is_derived
        ]

    @property
    def terminating_revisions(self) -> dict[str, int]:
        """By resource, the first revision at which an object waited for its finalizers."""
        # Later entries overwrite earlier ones, so reversing keeps the first revision. A deletion
        # that leaves a `new` object is waiting for finalizers.
        latest_first = reversed(self.deletions)
        return {change.key.resource: change.revision for change in latest_first if change.new}


@dataclass(frozen=True, slots=True)
class Plan:
    """One fault, which begins before step `first`. A downtime or stale view ends after `last`."""

    kind: str
    """A key of `KINDS`, or "control" for a run without a fault."""
    first: int
    last: int
    fault: Fault | None = None
    """What the proxy injects; None for a downtime or a control."""
    number: int = 1
    """Which of several equal requests of the step is disturbed, counted from 1.

    Unlike the fault's occurrence, it skips conflicts and no-ops, so that a plan has the same name
    in every exploration.
    """
    is_terminating: bool = False
    """Whether a stale view is from the middle of a deletion in step `first`."""

    def has_hidden_steps(self, step: int) -> bool:
        """Return whether this is a downtime of several steps that has ended by the end of `step`.

        The operator has then never seen the states between those steps.
        """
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
        return f"{_REQUEST_FAULTS[self.kind].name_template.format(request)} in {steps}"


@dataclass(frozen=True, slots=True)
class Attempt:
    """One run of a plan. It ends at the first step whose result differs from undisturbed runs."""

    plan: Plan
    activities: tuple[Activity, ...]
    trace: tuple[State, ...]
    """The state at each comparison."""
    previous: int
    """The last step that matched."""
    differences: tuple[Difference, ...]
    has_fired: bool = True
    """Whether the fault took effect."""
    has_restarted: bool = False
    """Whether the operator was killed by the fault or exited, and was started again."""
    has_churned: bool = False
    """Whether the operator kept writing for as long as its watch was held back."""
    has_webhooks: bool = False
    """Whether the operator has webhooks. A downtime then only holds back its watch events."""
    waited_s: float = 0.0
    """How long the operator was given to repair the differences."""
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
        """Its differences, without the names of their objects; see `Difference.symptom`."""
        return {difference.symptom for difference in self.differences}


def is_compared_write(request: Request) -> bool:
    """Return whether a request writes an object of a resource that is compared."""
    return request.is_write and request.resource not in VOLATILE_RESOURCES


def plans_of(
    runs: Sequence[Sequence[Activity]],
    stable_words: frozenset[str],
    custom_resources: Collection[str] = (),
) -> list[Plan]:
    """Return the plans for some undisturbed runs, most promising first.

    `stable_words` are the words of object names that are not generated. Urgent plans come first.
    Similar plans, such as failures of the same write for ten objects, form a group. The groups take
    turns, so that a time limit cuts off repetitions.
    """
    count_by_group: Counter[tuple[object, ...]] = Counter()
    ranks = {}
    for plan in (*_plans_for_requests(runs, stable_words), *_plans_for_steps(runs)):
        has_deletions = bool(runs[0][plan.first].deletions)
        urgency = _urgency(plan, custom_resources, has_deletions=has_deletions)
        # A downtime has no fault, so its first step serves as its target.
        target = (plan.fault.verb, plan.fault.resource) if plan.fault else plan.first
        extra_steps = plan.last - plan.first
        group = (plan.kind, target, extra_steps, plan.is_terminating, urgency)
        count_by_group[group] += 1
        if count_by_group[group] > SIMILAR_URGENT_PLANS_MAX:
            urgency = _ORDINARY
        # The first plan of each group runs in turn 1, the second in turn 2, and so on. A plan
        # that spans three steps waits one more turn.
        turn = count_by_group[group] + extra_steps // 2
        ranks[plan] = (-urgency, turn, list(KINDS).index(plan.kind))
    return sorted(ranks, key=lambda plan: ranks[plan])


def _urgency(plan: Plan, custom_resources: Collection[str], *, has_deletions: bool) -> int:
    """Rate a plan. Downtimes, and faults around deletions and custom resources, are urgent."""
    fault = plan.fault
    if fault is None or fault.verb.startswith("delete"):
        return _MOST_URGENT
    resource, _, _subresource = fault.resource.partition("/")
    if fault.selects_by_verb:
        return _URGENT if resource in custom_resources or has_deletions else _ORDINARY
    # What remains are late watches and stale views.
    return _MOST_URGENT if resource in custom_resources else _ORDINARY


def select_by_name(plans: Sequence[Plan], patterns: Sequence[str]) -> list[Plan]:
    """Return the plans that these names or shell patterns select. Raises ValueError."""
    by_name: dict[str, Plan] = {}
    for plan in plans:
        by_name.setdefault(str(plan), plan)
    chosen = set()
    for pattern in patterns:
        if pattern in by_name or pattern == UNDISTURBED:  # a name may itself contain `*`
            names = {pattern}
        else:
            names = {name for name in by_name if fnmatchcase(name, pattern)}
        if not names:
            closest = get_close_matches(pattern, by_name, n=5, cutoff=0)
            similar = "".join(f"\n  {name}" for name in closest)
            raise ValueError(f"there is no plan {pattern!r}; the most similar are:{similar}")
        chosen |= names
    return [plan for name, plan in by_name.items() if name in chosen]


def shard_of(plan: Plan, shards: int, namespace: str) -> int:
    """Return a plan's shard, from 1. It depends neither on other plans nor on the namespace."""
    return crc32(str(plan).replace(namespace, "").encode()) % shards + 1


def _plans_for_requests(
    runs: Sequence[Sequence[Activity]], stable_words: frozenset[str]
) -> Iterator[Plan]:
    """Yield the plans for the requests that every run makes, in whatever order."""
    for step, activities in enumerate(zip(*runs, strict=True)):
        sites_by_run = [_fault_sites(activity.requests, stable_words) for activity in activities]
        for site in sites_by_run[0]:
            if all(site in sites for sites in sites_by_run):
                effect = _REQUEST_FAULTS[site.kind]
                occurrence = min(sites[site] for sites in sites_by_run)
                fault = replace(
                    site.selector, action=effect.action, code=effect.code, occurrence=occurrence
                )
                yield Plan(site.kind, first=step, last=step, fault=fault, number=site.number)


def _kinds_for(request: Request) -> tuple[str, ...]:
    """Return the kinds of plan that can disturb a request."""
    if request.resource in ("", *VOLATILE_RESOURCES) or request.subresource in STREAM_SUBRESOURCES:
        return ()
    if request.changed:
        kinds = ("kill", "fail", "lost-response")
        return (*kinds, "conflict") if request.is_conditional else kinds
    if request.verb in ("get", "list") and not request.allows_stale:
        return ("failed-read",)
    return ()


def _fault_sites(
    requests: Sequence[Request], stable_words: frozenset[str]
) -> dict[_FaultSite, int]:
    """Return the requests of one step of one run that a plan can disturb.

    Each maps to the `Fault.occurrence` that hits it: its position among the requests that its
    selector matches, counted from 1.
    """
    count_by_selector: Counter[Fault] = Counter()
    occurrences: dict[_FaultSite, int] = {}
    for index, request in enumerate(requests):
        if not (kinds := _kinds_for(request)):
            continue
        name = f"{request.generate_name}*" if request.generate_name else request.name
        selector = Fault(
            "fail",  # the caller replaces the action
            verb=request.verb,
            resource=request.target,
            name=masked_name(name, stable_words),
            namespace=masked_name(request.namespace, stable_words),
        )
        count_by_selector[selector] += 1
        if request.is_write or count_by_selector[selector] <= READS_MAX:
            occurrence = sum(map(selector.selects, requests[: index + 1]))
            for kind in kinds:
                occurrences[_FaultSite(kind, selector, count_by_selector[selector])] = occurrence
    return occurrences


def _plans_for_steps(runs: Sequence[Sequence[Activity]]) -> Iterator[Plan]:
    """Yield the plans that last for whole steps: late watches, downtimes and stale views."""
    first_run = runs[0]
    requests = [request for activity in first_run for request in activity.requests]
    watched_resources = {request.target for request in requests if request.verb == "watch"}
    listed_resources = {request.target for request in requests if request.verb in ("list", "watch")}
    # An informer's first list may return outdated objects, so these can get a stale view.
    cached_resources = {request.target for request in requests if request.allows_stale}
    # For each step, the resources that it changes in every run.
    changed_by_step = [
        frozenset.intersection(*(activity.changed_resources for activity in activities))
        for activities in zip(*runs, strict=True)
    ]
    for first in range(1, len(changed_by_step)):
        lasting_changes = changed_by_step[first] - _transient_resources([first_run[first]])
        for resource in sorted(watched_resources & lasting_changes):
            yield Plan("late-watch", first, first, Fault("delay_watch", resource=resource))
        for last in range(first, min(first + SPAN_STEPS_MAX, len(changed_by_step))):
            transient = _transient_resources(first_run[first : last + 1])
            would_miss_objects = bool(listed_resources & transient)
            if changed_by_step[first] and changed_by_step[last] and not would_miss_objects:
                yield Plan("downtime", first, last)
            changed_at_both_ends = changed_by_step[first] & changed_by_step[last]
            for resource in sorted(cached_resources & changed_at_both_ends):
                fault = Fault("stale_list", resource=resource)
                if last > first and resource in first_run[first].terminating_revisions:
                    yield Plan("stale-view", first, last, fault, is_terminating=True)
                yield Plan("stale-view", first, last, fault)


def _transient_resources(activities: Sequence[Activity]) -> set[str]:
    """Return the resources of which the scenario creates and deletes an object within some steps.

    An operator that misses those steps cannot know of the object.
    """
    created_by_operator = {
        (request.target, request.name)
        for activity in activities
        for request in activity.requests
        if request.code == HTTPStatus.CREATED
    }
    created_by_scenario = set()
    resources = set()
    changes = (change for activity in activities for change in activity.changes)
    for change in changes:
        key = change.key
        if change.new and not change.old:
            is_owned = change.is_derived or change.new["metadata"].get("ownerReferences")
            if not is_owned and (key.resource, key.name) not in created_by_operator:
                created_by_scenario.add(key)
        elif key in created_by_scenario and change.begins_deletion:
            resources.add(key.resource)
    return resources
