"""The result of an exploration, as plain data and as text."""

from collections import Counter
from enum import Enum
from textwrap import indent

from pybernetes.primitives.dataclass import dataclass

LISTED_MAX = 8
"""The number of plans that one list of the text names, besides those with a difference or error."""


@dataclass(frozen=True, slots=True)
class Step:
    """A step of a scenario."""

    name: str
    code: str = ""
    """The lines that perform the step in a normal test."""


class Outcome(Enum):
    """What became of a plan."""

    PASSED = "passed"
    FAILED = "failed"
    UNCONFIRMED = "unconfirmed"
    """The result differed once, but not when the plan was repeated, or it was not repeated."""
    NOT_FIRED = "not fired"
    """The fault never happened, so the run shows nothing."""
    NOT_RUN = "not run"
    """The time limit came first."""
    ERROR = "not judged"
    """The test bed failed in every repetition of the run."""


@dataclass(frozen=True, slots=True)
class Result:
    """The outcome of one plan."""

    plan: str
    outcome: Outcome
    detail: str = ""
    duration_s: float = 0.0
    is_suspect: bool = False
    """Whether it differed, and the time limit or a failure of the test bed prevented a verdict."""


@dataclass(frozen=True, slots=True)
class Finding:
    """One bug: a race, or the plans that fail for the same cause."""

    title: str
    timeline: tuple[str, ...]
    """What happened; the last lines are the differences."""
    code: tuple[str, ...] = ()
    """The body of a normal test that fails for the same reason."""
    plans: tuple[str, ...] = ()
    """The plans that fail, starting with that of the timeline. A race has none."""
    replay: str = ""
    """The command, or the argument of `pyb.explore`, that runs only the first plan."""

    @property
    def text(self) -> str:
        """The finding as a user reads it."""
        lines = [self.title, *(indent(line, "    ") for line in self.timeline)]
        if self.plans[1:]:
            lines += ["  The same happens with:", *(f"    {each}" for each in self.plans[1:])]
        if self.replay:
            lines += ["  To replay it:", f"    {self.replay}"]
        if self.code:
            lines += ["  As a test:", *(indent(line, "    ") for line in self.code)]
        return "\n".join(lines)


@dataclass(frozen=True, slots=True)
class Progress:
    """How far an exploration is. `total` is 0 during the reference runs."""

    done: int
    total: int
    findings: int
    waiting: int = 0
    """The number of runs that wait for the operator to retry."""
    titles: tuple[str, ...] = ()
    """Those of the findings so far."""


@dataclass(frozen=True, slots=True)
class Report:
    """The findings, and the outcome of every plan."""

    findings: tuple[Finding, ...]
    results: tuple[Result, ...]
    duration_s: float
    notes: tuple[str, ...] = ()
    """Settings that had no effect, and fields that could not be compared."""
    remarks: tuple[str, ...] = ()
    """What needs no action, such as the kinds of fault that have no plan."""

    @property
    def is_complete(self) -> bool:
        """Whether every plan was run to its end within the time limit."""
        unfinished = (Outcome.NOT_RUN, Outcome.ERROR)
        return not any(each.is_suspect or each.outcome in unfinished for each in self.results)

    @property
    def summary(self) -> str:
        """One line with the number of findings, of suspects, and of each outcome."""
        counts = Counter(each.outcome for each in self.results)
        outcomes = ", ".join(f"{counts[each]} {each.value}" for each in Outcome if counts[each])
        found = {0: "No findings", 1: "1 finding"}.get(
            len(self.findings), f"{len(self.findings)} findings"
        )
        if suspects := sum(each.is_suspect for each in self.results):
            found += f" and {suspects} suspect{'s' if suspects > 1 else ''}"
        start = found if self.is_complete else f"Incomplete: {found.lower()}"
        return f"{start} in {self.duration_s:.0f} s. Plans: {outcomes or 'none'}."

    @property
    def text(self) -> str:
        """The report as a user reads it."""
        blocks = [f"{number}. {each.text}" for number, each in enumerate(self.findings, 1)]
        for kind, heading in _HEADINGS.items():
            if results := [e for e in self.results if (e.outcome, e.is_suspect) == kind]:
                blocks.append("\n    ".join((heading, *_listed(results))))
        blocks += filter(None, ["\n".join(self.remarks)])
        return "\n\n".join((*blocks, *self.notes, self.summary))


_HEADINGS = {
    (Outcome.UNCONFIRMED, True): "Suspects, which differed but were not repeated in time:",
    (Outcome.ERROR, True): "Suspects, which differed before the test bed failed:",
    (Outcome.UNCONFIRMED, False): "Unconfirmed: these differed, but not again when repeated:",
    (Outcome.NOT_FIRED, False): "Not tested, because the fault never fired:",
    (Outcome.NOT_RUN, False): "Not tested within the time limit:",
    (Outcome.ERROR, False): "Not judged, because the test bed failed:",
}
"""By outcome, and whether the plans are suspects."""


def _listed(results: list[Result]) -> list[str]:
    names = [each.plan for each in results if not each.detail]
    if len(names) > LISTED_MAX:
        names[LISTED_MAX:] = [f"and {len(names) - LISTED_MAX} more"]
    return [f"{each.plan}: {each.detail}" for each in results if each.detail] + names
