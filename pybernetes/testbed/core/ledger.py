"""Keeps the verdict on each plan of `pybernetes explore`, and groups those that show one bug.

A plan's states are:

    not run --> first run --+--> passed       the fault fired, and every step matched
                            +--> not fired
                            +--> suspect --+--> failed       a repetition differed alike
                                           +--> unconfirmed  it did not, or there was none

A suspect also fails without a repetition of its own, if it has the same cause as a confirmed one.
Outcomes are derived from the runs when they are needed, so the exploration can end at any moment.
"""

from collections.abc import Callable, Iterable
from dataclasses import replace

from pybernetes.primitives.dataclass import dataclass

from .findings import is_same_cause
from .plans import Attempt, Plan
from .reference import Difference
from .report import Outcome, Result


@dataclass(slots=True)
class _Entry:
    """What is known about one plan."""

    attempt: Attempt | None = None
    """The latest recorded run. It has only the differences that no undisturbed run has shown."""
    first_difference: str = ""
    """A description of that run's first difference; "" if it had none.

    It is kept even if a later undisturbed run shows the same difference.
    """
    is_confirmed: bool = False
    """Whether a repetition has differed in the same way."""
    is_finished: bool = False
    error: str = ""
    """How the test bed itself has failed, if it has."""


class Ledger:
    """The attempts of all plans.

    `judge` compares an attempt with the undisturbed runs so far, and returns its differences. Its
    answer can change: a difference no longer counts once an undisturbed run has shown it too.
    """

    def __init__(self, plans: Iterable[Plan], judge: Callable[[Attempt], list[Difference]]) -> None:
        self._entries = {plan: _Entry() for plan in plans}
        self._judge = judge

    def record(self, attempt: Attempt) -> None:
        """Record a run, unless its fault did not fire and the plan's previous run has differed."""
        entry = self._entries[attempt.plan]
        if entry.first_difference and not attempt.has_fired:
            return
        entry.attempt = self._with_current_differences(attempt)
        entry.first_difference = ""
        if attempt.differences:
            prefix = "the scenario needs the operator; " if attempt.needs_operator else ""
            entry.first_difference = prefix + attempt.differences[0].title

    def record_repetition(self, repetition: Attempt) -> None:
        """Confirm a suspect if the repeated run shares a symptom with it."""
        repetition = self._with_current_differences(repetition)
        suspect = self.suspect(repetition.plan)
        if suspect and repetition.has_fired and repetition.symptoms & suspect.symptoms:
            self.record(repetition)
            self._entries[repetition.plan].is_confirmed = True

    def finish(self, plan: Plan, error: str = "") -> None:
        """Record that a plan gets no more runs; `error` is how the test bed has failed."""
        self._entries[plan].is_finished = True
        self._entries[plan].error = error

    def judge_again(self) -> None:
        """Judge all runs again, to drop the differences that undisturbed runs have shown since."""
        for entry in self._entries.values():
            if entry.attempt is not None:
                entry.attempt = self._with_current_differences(entry.attempt)

    def _with_current_differences(self, attempt: Attempt) -> Attempt:
        return replace(attempt, differences=tuple(self._judge(attempt)))

    @property
    def done(self) -> int:
        """The number of finished plans."""
        return sum(entry.is_finished for entry in self._entries.values())

    def suspect(self, plan: Plan) -> Attempt | None:
        """Return a plan's run if it differed after its fault, and belongs to no finding."""
        entry = self._entries[plan]
        is_suspect = entry.attempt and entry.attempt.has_fired and entry.first_difference
        return entry.attempt if is_suspect and plan not in self._failed_plans() else None

    def groups(self) -> list[list[Attempt]]:
        """Return the runs of each finding, starting with a confirmed one.

        An unconfirmed run can join a group with the same cause, but never starts a group.
        """
        groups: list[list[Attempt]] = []
        confirmed_first = sorted(self._entries.values(), key=lambda entry: not entry.is_confirmed)
        for entry in confirmed_first:
            attempt = entry.attempt
            if not (attempt and attempt.has_fired and attempt.differences):
                continue
            same_cause_groups = (
                group for group in groups if any(is_same_cause(attempt, other) for other in group)
            )
            if group := next(same_cause_groups, None):
                group.append(attempt)
            elif entry.is_confirmed:
                groups.append([attempt])
        return groups

    def _failed_plans(self) -> set[Plan]:
        return {attempt.plan for group in self.groups() for attempt in group}

    def results(self) -> tuple[Result, ...]:
        """Return the outcome of every plan."""
        failed = self._failed_plans()
        return tuple(
            _result(plan, entry, has_failed=plan in failed) for plan, entry in self._entries.items()
        )


def _result(plan: Plan, entry: _Entry, has_failed: bool) -> Result:
    """Derive a plan's outcome. `has_failed` says that its attempt belongs to a finding."""
    attempt = entry.attempt
    details = [entry.first_difference, entry.error]
    result = Result(str(plan), Outcome.FAILED, duration_s=attempt.duration_s if attempt else 0)
    if has_failed:
        return result
    is_suspect = False
    if attempt is None or not attempt.has_fired:
        outcome = Outcome.NOT_FIRED if entry.is_finished else Outcome.NOT_RUN
    elif not entry.first_difference:
        outcome = Outcome.PASSED
    else:
        outcome = Outcome.UNCONFIRMED
        # It remains a suspect if its repetition was cut short, or is still to come.
        is_suspect = bool(entry.error) or not entry.is_finished
        if not attempt.differences:
            details.insert(1, "undisturbed runs differ in the same way")
    if entry.error:
        outcome = Outcome.ERROR
    detail = "; ".join(filter(None, details))
    return replace(result, outcome=outcome, detail=detail, is_suspect=is_suspect)
