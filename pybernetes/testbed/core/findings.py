"""Turns the failed runs of `pybernetes explore` into findings: one for each bug of the operator.

This module decides which attempts show the same bug, and writes the timeline that explains it.
"""

from collections.abc import Iterator, Sequence
from dataclasses import replace
from itertools import groupby
from typing import NamedTuple

from .plans import Activity, Attempt, Plan, is_compared_write
from .reference import Difference, Race, Reference, prominence
from .report import Finding, Step
from .reproduction import Start, reproduction
from .requests import Request
from .states import MASKED

DIFFERENCES_SHOWN = 5
REQUESTS_SHOWN = 3
"""The operator's writes that a timeline shows before a fault, and at the end of a step."""
LINE_LENGTH_MAX = 160

_OBJECT_DIFFERENCES = ("missing", "extra", "field", "recreated")
"""The types of difference that come from comparing objects with the reference."""
_FAULT_TEXTS = {
    "kill_after": "the operator is killed before it gets the response",
    "fail": "injected",
    "lose_response": "the response is lost",
}
"""What a timeline says about a request that a fault has hit, by the fault's action."""


class _Line(NamedTuple):
    """One line of a timeline."""

    time: float
    text: str
    is_important: bool
    """Whether it is always shown. A long series of other lines is cut short."""


def current_differences(
    attempt: Attempt, reference: Reference, *, only_objects: bool = False
) -> list[Difference]:
    """Compare an attempt's last state with the reference again, and return the differences.

    Further undisturbed runs may have changed the reference since the attempt. Differences that are
    not about objects are kept as they were, unless `only_objects` is set.
    """
    others = [
        difference
        for difference in attempt.differences
        if difference.type not in _OBJECT_DIFFERENCES
    ]
    objects = []
    if any(difference.type in _OBJECT_DIFFERENCES for difference in attempt.differences):
        objects = reference.differences(
            attempt.trace[-1],
            attempt.step,
            attempt.previous,
            has_hidden_steps=attempt.plan.has_hidden_steps(attempt.step),
        )
    return objects if only_objects else objects + others


def is_same_cause(attempt: Attempt, other: Attempt) -> bool:
    """Return whether two attempts probably show the same bug.

    All their differences must agree, and either their step or their kind of fault.
    """
    plan = attempt.plan
    other_plan = other.plan
    if _comparable_differences(attempt) != _comparable_differences(other):
        return False
    if plan.is_terminating != other_plan.is_terminating:
        return False
    fail_at_same_step = attempt.step == other.step
    have_same_timing = fail_at_same_step and plan.first == other_plan.first
    have_same_target = _verb_and_resource(plan) == _verb_and_resource(other_plan)
    if plan.kind == other_plan.kind and (have_same_target or have_same_timing):
        return True
    # An operator that fails only after missing several steps has a bug of its own.
    are_single_step = plan.first == plan.last and other_plan.first == other_plan.last
    return are_single_step and fail_at_same_step


def _comparable_differences(attempt: Attempt) -> set[Difference]:
    """Return the differences with only the first line of each message.

    The other lines are log output, which varies between runs.
    """
    return {replace(difference, message=difference.title) for difference in attempt.differences}


def _verb_and_resource(plan: Plan) -> tuple[str, str] | None:
    return (plan.fault.verb, plan.fault.resource) if plan.fault else None


def for_attempts(attempts: Sequence[Attempt], start: Start) -> Finding:
    """Return the finding for attempts with the same cause. It describes the first of them."""
    attempt = attempts[0]
    differences = attempt.differences
    waited = f", still after {attempt.waited_s:.0f} s" if attempt.waited_s else ""
    timeline = (*_timeline(attempt), f"result{waited}:", *_indented_lines(differences))
    plan_names = tuple(str(attempt.plan) for attempt in attempts)
    code = tuple(reproduction(attempt, differences[0], start))
    return Finding(title(attempt.plan, differences[0]), timeline, code, plan_names)


def title(cause: Plan | str, difference: Difference) -> str:
    """Return the first line of a finding."""
    return f"{cause}: {difference.title}"


def for_races(races: Sequence[Race], steps: Sequence[Step]) -> list[Finding]:
    """Return one finding for each step after which undisturbed runs begin to disagree."""
    findings = []
    reported = [race for race in races if not _has_only_masked_values(race)]
    reported.sort(key=lambda race: race.step)
    for step, group in groupby(reported, lambda race: race.step):
        ordered = sorted(group, key=prominence)  # whole objects first, metadata last
        timeline = (
            *_headings_up_to(step, steps),
            "result, without any fault:",
            *_indented_lines(ordered),
            "If that is intended, ignore these fields.",
        )
        findings.append(Finding(f"race: {ordered[0]}", timeline))
    return findings


def _has_only_masked_values(race: Race) -> bool:
    """Return whether runs disagree only on the presence of a time, a UID or an address.

    Such values change with every run, so they are all recorded as MASKED.
    """
    return {value for values in race.values for value in values} == {MASKED}


def for_violation(step: int, difference: Difference, steps: Sequence[Step]) -> Finding:
    """Return the finding for something that goes wrong in an undisturbed run."""
    timeline = (*_headings_up_to(step, steps), "result:", *_indented_lines([difference]))
    return Finding(title("without any fault", difference), timeline)


def late_note(changes: Sequence[str]) -> str:
    """Return the note on fields that changed in an undisturbed run that waited longer."""
    heading = "Not compared, because it changes after a step seems over; raise the quiet time:"
    return "\n".join((heading, *(f"  {line}" for line in _indented_lines(changes))))


def _headings_up_to(last: int, steps: Sequence[Step]) -> list[str]:
    return [_heading(number, step) for number, step in enumerate(steps[: last + 1])]


def _heading(number: int, step: Step) -> str:
    return f"step {number}: {step.name}" if number else step.name


def _indented_lines(items: Sequence[object]) -> list[str]:
    """Return the text of the first few items as indented lines."""
    lines = [line for item in items[:DIFFERENCES_SHOWN] for line in str(item).splitlines()]
    if len(items) > DIFFERENCES_SHOWN:
        lines.append(f"and {len(items) - DIFFERENCES_SHOWN} more")
    return [f"  {line}" for line in lines]


def _timeline(attempt: Attempt) -> Iterator[str]:
    """Yield a heading for each step and, from the fault on, what happened in that step."""
    for number, activity in enumerate(attempt.activities):
        has_fault_begun = number >= attempt.plan.first
        if number > 0 or has_fault_begun:  # step 0 is the start of the operator
            yield _heading(number, activity.step)
        if has_fault_begun:
            yield from (f"  {text}" for text in _describe_step(activity))


def _describe_step(activity: Activity) -> Iterator[str]:
    """Yield a step's faults, restarts and last deletions, with a few of the writes around them."""
    deletions = [
        request for request in activity.requests if request.verb == "delete" and request.changed
    ]
    last_deletions = deletions[-REQUESTS_SHOWN:]
    lines = [_Line(time, text, is_important=True) for time, text in activity.notes]
    for request in activity.requests:
        was_hit = request.fault in _FAULT_TEXTS
        if was_hit or is_compared_write(request):
            is_important = was_hit or request in last_deletions
            lines.append(_Line(request.time, _describe_request(request), is_important))
    # In order of time, merge repeated lines, and shorten each long series of unimportant ones.
    for is_important, series in groupby(sorted(lines), key=lambda line: line.is_important):
        texts = [text for text, _repeats in groupby(line.text for line in series)]
        if not is_important and len(texts) > REQUESTS_SHOWN + 1:
            yield f"{len(texts) - REQUESTS_SHOWN} other writes"
            texts = texts[-REQUESTS_SHOWN:]
        yield from texts


def _describe_request(request: Request) -> str:
    text = f"{request.verb} {request.target} {request.full_name}".rstrip()
    if request.fault in _FAULT_TEXTS:
        return f"{text}: {request.code}, {_FAULT_TEXTS[request.fault]}"
    return f"{text}: {request.code or 'no response'} {request.message}".rstrip()[:LINE_LENGTH_MAX]
