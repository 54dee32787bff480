"""The result of `pybernetes explore`, as plain data and as text."""

from collections import Counter
from dataclasses import replace
from enum import Enum
from textwrap import indent

from pybernetes.machinery.redaction import Redactor
from pybernetes.primitives.dataclass import dataclass

LISTED_MAX = 8
"""Each list in the report shows at most this many plans without a detail, and all with one."""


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
    """Whether the plan's result differed from the reference runs, but got no verdict.

    That happens when time runs out, or the test bed fails, before the plan has been repeated.
    """

    @property
    def is_unfinished(self) -> bool:
        """Whether the time limit or the test bed kept the plan from getting its verdict."""
        return self.is_suspect or self.outcome in (Outcome.NOT_RUN, Outcome.ERROR)


@dataclass(frozen=True, slots=True)
class Finding:
    """One bug: a race, or the plans that fail for the same cause."""

    title: str
    timeline: tuple[str, ...]
    """What happened; the last lines are the differences."""
    code: tuple[str, ...] = ()
    """The body of a normal test that fails for the same reason."""
    plans: tuple[str, ...] = ()
    """The plans that fail. `timeline` describes the first of them. A race has none."""
    replay: str = ""
    """The command, or the argument of `pyb.explore`, that runs only the first plan."""

    def redacted(self, redactor: Redactor) -> Finding:
        """Return the finding without the values of Secrets."""
        # Only the last line, the assertion, has observed values. The rest is the user's scenario.
        code = (*self.code[:-1], *map(redactor.redact, self.code[-1:]))
        timeline = tuple(map(redactor.redact, self.timeline))
        return replace(self, title=redactor.redact(self.title), timeline=timeline, code=code)

    @property
    def text(self) -> str:
        """The finding as a user reads it."""
        lines = [self.title, *(indent(line, "    ") for line in self.timeline)]
        if self.plans[1:]:
            lines += ["  The same happens with:", *(f"    {plan}" for plan in self.plans[1:])]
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
    """The titles of the findings so far."""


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
        """Whether every plan was run to its end, and the fault of at least one has fired."""
        outcomes = {result.outcome for result in self.results}
        if outcomes == {Outcome.NOT_FIRED}:
            return False
        return not any(result.is_unfinished for result in self.results)

    def redacted(self, redactor: Redactor) -> Report:
        """Return the report without the values of Secrets."""
        results = (
            replace(result, detail=redactor.redact(result.detail)) for result in self.results
        )
        return replace(
            self,
            findings=tuple(finding.redacted(redactor) for finding in self.findings),
            results=tuple(results),
            notes=tuple(map(redactor.redact, self.notes)),
            remarks=tuple(map(redactor.redact, self.remarks)),
        )

    @property
    def summary(self) -> str:
        """One line with the number of findings, of suspects, and of each outcome."""
        counts = Counter(result.outcome for result in self.results)
        outcomes = ", ".join(
            f"{counts[outcome]} {outcome.value}" for outcome in Outcome if counts[outcome]
        )
        count = len(self.findings)
        verdict = "1 finding" if count == 1 else f"{count or 'No'} findings"
        if suspects := sum(result.is_suspect for result in self.results):
            verdict += f" and {suspects} suspect{'s' if suspects > 1 else ''}"
        start = verdict if self.is_complete else f"Incomplete: {verdict.lower()}"
        return f"{start} in {self.duration_s:.0f} s. Plans: {outcomes or 'none'}."

    @property
    def text(self) -> str:
        """The report as a user reads it."""
        blocks = [f"{number}. {finding.text}" for number, finding in enumerate(self.findings, 1)]
        for category, heading in _HEADINGS.items():
            results = [
                result for result in self.results if (result.outcome, result.is_suspect) == category
            ]
            if results:
                blocks.append("\n    ".join((heading, *_format_results(results))))
        if remarks := "\n".join(self.remarks):
            blocks.append(remarks)
        return "\n\n".join((*blocks, *self.notes, self.summary))


_HEADINGS = {
    (Outcome.UNCONFIRMED, True): "Suspects, which differed but were not repeated in time:",
    (Outcome.ERROR, True): "Suspects, which differed before the test bed failed:",
    (Outcome.UNCONFIRMED, False): "Unconfirmed: these differed, but not again when repeated:",
    (Outcome.NOT_FIRED, False): "Not tested, because the fault never fired:",
    (Outcome.NOT_RUN, False): "Not tested within the time limit:",
    (Outcome.ERROR, False): "Not judged, because the test bed failed:",
}
"""The heading of each list of plans, by their outcome and whether they are suspects."""


def _format_results(results: list[Result]) -> list[str]:
    names = [result.plan for result in results if not result.detail]
    if len(names) > LISTED_MAX:
        names[LISTED_MAX:] = [f"and {len(names) - LISTED_MAX} more"]
    return [f"{result.plan}: {result.detail}" for result in results if result.detail] + names
