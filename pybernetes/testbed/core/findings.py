"""Findings: which failed plans have the same cause, their timeline, and the test that shows it."""

from collections.abc import Iterator, Sequence
from dataclasses import replace
from itertools import groupby

from .plans import Attempt, Plan, is_compared_write
from .reference import Difference, Race, Reference, prominence
from .report import Finding, Step
from .reproduction import Start, reproduction
from .requests import Request
from .states import MASKED

DIFFERENCES_SHOWN = 5
REQUESTS_SHOWN = 3
"""The operator's writes that a timeline shows before a fault, and at the end of a step."""
LINE_LENGTH_MAX = 160

_OF_OBJECTS = ("missing", "extra", "field", "recreated")
_FAULTS = {
    "kill_after": "the operator is killed before it gets the response",
    "fail": "injected",
    "lose_response": "the response is lost",
}


def judged_again(
    attempt: Attempt, reference: Reference, *, only_objects: bool = False
) -> list[Difference]:
    """Return an attempt's differences from a reference that may have learned more since."""
    others = [each for each in attempt.differences if each.type not in _OF_OBJECTS]
    objects = []
    if len(others) < len(attempt.differences):
        is_hidden = attempt.plan.has_hidden_steps(step := attempt.step)
        objects = reference.differences(attempt.trace[-1], step, attempt.previous, is_hidden)
    return objects if only_objects else objects + others


def is_same_cause(one: Attempt, other: Attempt) -> bool:
    """Return whether two attempts probably show the same bug.

    All their differences must agree, and either their step or their kind of fault.
    """
    a = one.plan
    b = other.plan
    if _damage(one) != _damage(other) or a.is_terminating != b.is_terminating:
        return False
    if a.kind == b.kind and (
        _target(a) == _target(b) or (a.first, one.step) == (b.first, other.step)
    ):
        return True
    is_single_step = a.first == a.last and b.first == b.last  # missing several is a bug of its own
    return is_single_step and one.step == other.step


def _damage(attempt: Attempt) -> set[Difference]:
    """Return the differences without the later lines of their messages, which are a run's log."""
    return {replace(each, message=each.title) for each in attempt.differences}


def _target(plan: Plan) -> tuple[str, str] | None:
    return (plan.fault.verb, plan.fault.resource) if plan.fault else None


def of_group(attempts: Sequence[Attempt], start: Start) -> Finding:
    """Return the finding of a confirmed attempt, which those with the same cause follow."""
    attempt = attempts[0]
    differences = attempts[0].differences
    waited = f", still after {attempt.waited_s:.0f} s" if attempt.waited_s else ""
    timeline = (*_timeline(attempt), f"result{waited}:", *_indented(differences))
    names = tuple(str(each.plan) for each in attempts)
    code = tuple(reproduction(attempt, differences[0], start))
    return Finding(title(attempt.plan, differences[0]), timeline, code, names)


def title(cause: Plan | str, difference: Difference) -> str:
    """Return the first line of a finding."""
    return f"{cause}: {difference.title}"


def of_races(races: Sequence[Race], steps: Sequence[Step]) -> list[Finding]:
    """Return one finding for each step after which undisturbed runs begin to disagree."""
    found = []
    races = [each for each in races if {v for values in each.values for v in values} != {MASKED}]
    for step, group in groupby(sorted(races, key=lambda each: each.step), lambda each: each.step):
        ordered = sorted(group, key=prominence)
        timeline = (
            *map(_heading, range(step + 1), steps),
            "result, without any fault:",
            *_indented(ordered),
            "If that is intended, ignore these fields.",
        )
        found.append(Finding(f"race: {ordered[0]}", timeline))
    return found


def of_violation(step: int, difference: Difference, steps: Sequence[Step]) -> Finding:
    """Return the finding for something that goes wrong in an undisturbed run."""
    timeline = (*map(_heading, range(step + 1), steps), "result:", *_indented([difference]))
    return Finding(title("without any fault", difference), timeline)


def late_note(changes: Sequence[str]) -> str:
    """Return the note on fields that changed in an undisturbed run that waited longer."""
    heading = "Not compared, because it changes after a step seems over; raise the quiet time:"
    return "\n".join((heading, *(f"  {each}" for each in _indented(changes))))


def _heading(number: int, step: Step) -> str:
    return f"step {number}: {step.name}" if number else step.name


def _indented(items: Sequence[object]) -> list[str]:
    lines = [line for each in items[:DIFFERENCES_SHOWN] for line in str(each).splitlines()]
    if len(items) > DIFFERENCES_SHOWN:
        lines.append(f"and {len(items) - DIFFERENCES_SHOWN} more")
    return [f"  {line}" for line in lines]


def _timeline(attempt: Attempt) -> Iterator[str]:
    for number, activity in enumerate(attempt.activities):
        if number or not attempt.plan.first:
            yield _heading(number, activity.step)
        if number < attempt.plan.first:
            continue
        deletions = [e for e in activity.requests if e.verb == "delete" and e.changed]
        del deletions[:-REQUESTS_SHOWN]
        entries = [(time, text, True) for time, text in activity.notes]
        entries += [
            (each.time, _described(each), each.fault in _FAULTS or each in deletions)
            for each in activity.requests
            if is_compared_write(each) or each.fault in _FAULTS
        ]
        for is_event, group in groupby(sorted(entries), key=lambda each: each[2]):
            lines = [text for text, _ in groupby(text for _, text, _ in group)]
            if not is_event and len(lines) > REQUESTS_SHOWN + 1:
                lines[:-REQUESTS_SHOWN] = [f"{len(lines) - REQUESTS_SHOWN} other writes"]
            yield from (f"  {line}" for line in lines)


def _described(request: Request) -> str:
    text = f"{request.verb} {request.target} {request.full_name}".rstrip()
    if request.fault in _FAULTS:
        return f"{text}: {request.code}, {_FAULTS[request.fault]}"
    return f"{text}: {request.code or 'no response'} {request.message}".rstrip()[:LINE_LENGTH_MAX]
