"""The table of faults, recovery times and failed requests. Pure."""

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


@dataclass(frozen=True, slots=True)
class Request:
    """One request of the load."""

    started_s: float
    ended_s: float
    error: str = ""
    """The error message; empty if the request succeeded."""


def format_table(outcomes: Sequence[Outcome], requests: Mapping[str, Sequence[Request]]) -> str:
    """Return a row for each kind of fault and process, with a column for each kind of request.

    A failed request counts for every fault that it overlaps, up to that fault's recovery.
    """
    failed = {name: [each for each in sent if each.error] for name, sent in requests.items()}
    groups: dict[str, list[Outcome]] = {}
    for each in outcomes:
        groups.setdefault(each.fault.label.rstrip("0123456789").rstrip("-"), []).append(each)
    rows = [["FAULT", "COUNT", "RECOVERY MEDIAN", "MAX", *(f"FAILED {x.upper()}" for x in failed)]]
    for label, group in sorted(groups.items()):
        hit = [
            str(sum(_overlaps(each, group) for each in failures)) for failures in failed.values()
        ]
        rows.append([label, *_recovery(group), *hit])
    totals = [f"{len(failed[name])} of {len(sent)}" for name, sent in requests.items()]
    rows.append(["all", *_recovery(outcomes), *totals])
    widths = [max(map(len, column)) + 2 for column in zip(*rows, strict=True)]
    return "\n".join("".join(map(str.ljust, row, widths)).rstrip() for row in rows)


def _recovery(outcomes: Sequence[Outcome]) -> list[str]:
    times_s = [each.recovered_s - each.ended_s for each in outcomes] or [0.0]
    figures = (statistics.median(times_s), max(times_s))
    return [str(len(outcomes)), *("never" if math.isinf(x) else f"{x:.2f} s" for x in figures)]


def _overlaps(request: Request, outcomes: Sequence[Outcome]) -> bool:
    return any(
        x.started_s <= request.ended_s and request.started_s <= x.recovered_s for x in outcomes
    )
