"""Formats the result of `pybernetes chaos`: faults, recovery times and failed requests. Pure."""

import math
import statistics
from collections.abc import Mapping, Sequence

from pybernetes.primitives.dataclass import dataclass

from .schedule import Fault


@dataclass(frozen=True, slots=True)
class Outcome:
    """A fault's timing and recovery, on the monotonic clock."""

    fault: Fault
    started_s: float
    ended_s: float
    recovered_s: float
    """The time at which the target was ready again; infinite if it never recovered."""

    def overlaps(self, request: Request) -> bool:
        """Return whether a request was under way between the fault's start and the recovery."""
        return self.started_s <= request.ended_s and request.started_s <= self.recovered_s


@dataclass(frozen=True, slots=True)
class Request:
    """A test request while faults are injected, or a run of the user's check command."""

    started_s: float
    ended_s: float
    error: str = ""
    """The error message; empty if the request succeeded."""


def format_table(outcomes: Sequence[Outcome], requests: Mapping[str, Sequence[Request]]) -> str:
    """Return a row for each kind of fault and process, with a column for each kind of request.

    A failed request counts for every fault that it overlaps, up to that fault's recovery.
    """
    failed = {
        name: [request for request in sent if request.error] for name, sent in requests.items()
    }
    groups: dict[str, list[Outcome]] = {}
    for outcome in outcomes:
        groups.setdefault(outcome.fault.group, []).append(outcome)
    failure_titles = [f"FAILED {name.upper()}" for name in failed]
    rows = [["FAULT", "COUNT", "RECOVERY MEDIAN", "MAX", *failure_titles]]
    for label, group in sorted(groups.items()):
        row = [label, *_recovery_cells(group)]
        for failures in failed.values():
            row.append(str(sum(_overlaps(request, group) for request in failures)))
        rows.append(row)
    totals = [f"{len(failed[name])} of {len(sent)}" for name, sent in requests.items()]
    rows.append(["all", *_recovery_cells(outcomes), *totals])
    widths = [max(map(len, column)) + 2 for column in zip(*rows, strict=True)]
    return "\n".join("".join(map(str.ljust, row, widths)).rstrip() for row in rows)


def _recovery_cells(outcomes: Sequence[Outcome]) -> list[str]:
    """Return the number of faults, and their median and longest recovery time, as table cells."""
    times_s = [outcome.recovered_s - outcome.ended_s for outcome in outcomes] or [0.0]
    figures = (statistics.median(times_s), max(times_s))
    cells = ("never" if math.isinf(time_s) else f"{time_s:.2f} s" for time_s in figures)
    return [str(len(outcomes)), *cells]


def _overlaps(request: Request, outcomes: Sequence[Outcome]) -> bool:
    return any(outcome.overlaps(request) for outcome in outcomes)
