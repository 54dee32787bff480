"""Judges what the clusters did with the entries, and formats the table. Pure."""

import re
from collections.abc import Mapping, Sequence
from enum import StrEnum

from pybernetes.primitives.dataclass import dataclass

from .entry import Entry

KUBERNETES = "kubernetes"
ROOT = "root"
ROOTLESS = "rootless"
ONE_USER = "one-user"
"""A rootless cluster without subordinate IDs."""
TRACED = "traced"
DOCKER = "docker"
CLUSTERS = (KUBERNETES, ROOT, ROOTLESS, ONE_USER, TRACED, DOCKER)
CLUSTERS_WITH_GAPS = (ONE_USER, TRACED)
"""The only clusters that may refuse an entry."""
COLUMN_WIDTH = 17


@dataclass(frozen=True, slots=True)
class Outcome:
    """What came of one variant of an entry on one cluster."""

    failure: str = ""
    """Why the user's test failed; empty if it passed."""
    error: str = ""
    """Why the test could not be carried out."""
    refusal: str = ""
    """The message with which the cluster has refused the variant, for a gap of its host."""
    events: tuple[str, ...] = ()
    """The events with a reason of `contracts/forgiven.py`, each as `REASON: MESSAGE`."""


class Verdict(StrEnum):
    """What a cluster makes of an entry."""

    FOUND = "found"
    """The buggy application fails with its symptom, and the twin passes without an event."""
    REFUSED = "refused"
    """The cluster refuses one variant or both, and gives any other its verdict."""
    HIDDEN = "hidden"
    LIMITED = "named limit"
    """The verdict differs from Kubernetes', and `up` has named the cause."""
    OTHER_SYMPTOM = "other symptom"
    TWIN_FAILS = "twin fails"
    FALSE_ALARM = "twin has event"
    ERROR = "error"


@dataclass(frozen=True, slots=True)
class Result:
    """Both variants of an entry on one cluster."""

    entry: Entry
    cluster: str
    buggy: Outcome
    twin: Outcome
    notes: str = ""
    """What `up` has printed."""

    @property
    def verdict(self) -> Verdict:
        verdict = self._verdict_without_limits()
        is_limit_named = self.entry.limit and self.entry.limit in self.notes
        if is_limit_named and verdict in (
            Verdict.HIDDEN,
            Verdict.TWIN_FAILS,
            Verdict.OTHER_SYMPTOM,
        ):
            return Verdict.LIMITED
        return verdict

    def _verdict_without_limits(self) -> Verdict:
        if self.buggy.error or self.twin.error:
            return Verdict.ERROR
        if self.twin.failure:
            return Verdict.TWIN_FAILS
        if self.twin.events:
            return Verdict.FALSE_ALARM
        if self.buggy.refusal:
            return Verdict.REFUSED
        if not self.buggy.failure:
            return Verdict.HIDDEN
        if not re.search(self.entry.symptom, self.buggy.failure, re.DOTALL):
            return Verdict.OTHER_SYMPTOM
        return Verdict.REFUSED if self.twin.refusal else Verdict.FOUND

    @property
    def is_accepted(self) -> bool:
        if self.verdict == Verdict.REFUSED:
            return self.cluster in CLUSTERS_WITH_GAPS
        return self.verdict in (Verdict.FOUND, Verdict.LIMITED)

    def describe(self) -> str:
        lines = [f"{self.entry.name} on {self.cluster}: {self.verdict}"]
        for variant, outcome in (("bug", self.buggy), ("twin", self.twin)):
            text = outcome.error or outcome.refusal or outcome.failure or "passes"
            lines.append(f"  {variant}: {text}")
            lines += [f"    {event}" for event in outcome.events]
        return "\n".join(lines)


def format_table(results: Sequence[Result]) -> str:
    """Return a row for each entry, and the totals of each cluster. A `!` marks a wrong verdict."""
    clusters = list(dict.fromkeys(result.cluster for result in results))
    rows: dict[str, dict[str, str]] = {"": {cluster: cluster for cluster in clusters}}
    for result in results:
        mark = "" if result.is_accepted else "!"
        rows.setdefault(result.entry.name, {})[result.cluster] = mark + result.verdict
    name_width = max(map(len, rows))
    lines = [_format_row(name.ljust(name_width), cells) for name, cells in rows.items()]
    for cluster in clusters:
        verdicts = [result.verdict for result in results if result.cluster == cluster]
        counts = [
            f"{verdicts.count(verdict)} {verdict}" for verdict in Verdict if verdict in verdicts
        ]
        lines.append(f"{cluster}: {'; '.join(counts)}")
    return "\n".join(lines)


def _format_row(name: str, cells: Mapping[str, str]) -> str:
    return "  ".join([name, *(cell.ljust(COLUMN_WIDTH) for cell in cells.values())]).rstrip()
