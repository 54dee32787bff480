"""What is known about each plan of an exploration, and which plans show the same bug.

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
    attempt: Attempt | None = None
    """The run that counts, with the differences that undisturbed runs do not explain."""
    difference: str = ""
    """The first difference that it had, even if that has been explained since."""
    is_confirmed: bool = False
    is_finished: bool = False
    error: str = ""


class Ledger:
    """`judge` returns the differences of an attempt, by all that is known when it is called."""

    def __init__(self, plans: Iterable[Plan], judge: Callable[[Attempt], list[Difference]]) -> None:
        self._entries = {plan: _Entry() for plan in plans}
        self._judge = judge

    def record(self, attempt: Attempt) -> None:
        """Record a run. One whose fault did not fire does not replace one that differed."""
        entry = self._entries[attempt.plan]
        if attempt.has_fired or not entry.difference:
            entry.attempt = self._judged(attempt)
            reason = "the scenario needs the operator; " if attempt.needs_operator else ""
            entry.difference = reason + attempt.differences[0].title if attempt.differences else ""

    def record_repetition(self, repetition: Attempt) -> None:
        """Confirm a suspect if its repetition has one of its symptoms."""
        repetition, suspect = self._judged(repetition), self.suspect(repetition.plan)
        if suspect and repetition.has_fired and repetition.symptoms & suspect.symptoms:
            self.record(repetition)
            self._entries[repetition.plan].is_confirmed = True

    def finish(self, plan: Plan, error: str = "") -> None:
        """Record that a plan gets no more runs; `error` is how the test bed has failed."""
        self._entries[plan].is_finished = True
        self._entries[plan].error = error

    def judge_again(self) -> None:
        """Drop the differences that undisturbed runs have explained by now."""
        for entry in self._entries.values():
            entry.attempt = entry.attempt and self._judged(entry.attempt)

    def _judged(self, attempt: Attempt) -> Attempt:
        return replace(attempt, differences=tuple(self._judge(attempt)))

    @property
    def done(self) -> int:
        """The number of finished plans."""
        return sum(each.is_finished for each in self._entries.values())

    def suspect(self, plan: Plan) -> Attempt | None:
        """Return a plan's run if it differed after its fault, and belongs to no finding."""
        entry = self._entries[plan]
        is_suspect = entry.attempt and entry.attempt.has_fired and entry.difference
        return entry.attempt if is_suspect and plan not in self._failed() else None

    def groups(self) -> list[list[Attempt]]:
        """Return the runs of each finding, starting with a confirmed one."""
        groups: list[list[Attempt]] = []
        for entry in sorted(self._entries.values(), key=lambda each: not each.is_confirmed):
            if (attempt := entry.attempt) and attempt.has_fired and attempt.differences:
                alike = (g for g in groups if any(is_same_cause(attempt, each) for each in g))
                if group := next(alike, None):
                    group.append(attempt)
                elif entry.is_confirmed:
                    groups.append([attempt])
        return groups

    def _failed(self) -> set[Plan]:
        return {each.plan for group in self.groups() for each in group}

    def results(self) -> tuple[Result, ...]:
        """Return the outcome of every plan."""
        failed = self._failed()
        return tuple(_result(plan, each, plan in failed) for plan, each in self._entries.items())


def _result(plan: Plan, entry: _Entry, has_failed: bool) -> Result:
    attempt = entry.attempt
    details = [entry.difference, entry.error]
    result = Result(str(plan), Outcome.FAILED, duration_s=attempt.duration_s if attempt else 0)
    if has_failed:
        return result
    is_suspect = False
    if attempt is None or not attempt.has_fired:
        outcome = Outcome.NOT_FIRED if entry.is_finished else Outcome.NOT_RUN
    elif not entry.difference:
        outcome = Outcome.PASSED
    else:
        outcome = Outcome.UNCONFIRMED
        is_suspect = bool(entry.error) or not entry.is_finished
        if not attempt.differences:
            details.insert(1, "undisturbed runs differ in the same way")
    outcome = Outcome.ERROR if entry.error else outcome
    detail = "; ".join(filter(None, details))
    return replace(result, outcome=outcome, detail=detail, is_suspect=is_suspect)
