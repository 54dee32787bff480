"""Decides whether the application held in a chaos run, and which fault broke it. Pure.

An *outage* is a series of failed requests. It lasts from the start of the first to the end of the
last.
"""

from collections import Counter
from collections.abc import Iterator, Sequence
from itertools import groupby

from pybernetes.primitives.dataclass import dataclass

from .report import Outcome, Request


@dataclass(frozen=True, slots=True)
class Limits:
    """What the application's URL must stay within; None is no limit."""

    failed_max: int | None = None
    outage_max_s: float | None = None


@dataclass(frozen=True, slots=True)
class Breach:
    """One way in which the application did not hold."""

    summary: str
    request: Request
    """The failed request, or the failed check, with which it began."""
    earlier: Sequence[Request] = ()
    """The failed requests that had used up the limit before."""


def outages(requests: Sequence[Request]) -> list[list[Request]]:
    """Return the requests of each outage."""
    series = groupby(requests, key=lambda request: bool(request.error))
    return [list(members) for has_failed, members in series if has_failed]


def length_s(outage: Sequence[Request]) -> float:
    """Return how long an outage lasted."""
    return outage[-1].ended_s - outage[0].started_s


def exceeded_limits(limits: Limits, requests: Sequence[Request]) -> Iterator[Breach]:
    """Yield the first breach of each limit."""
    failed = [request for request in requests if request.error]
    if limits.failed_max is not None and len(failed) > limits.failed_max:
        summary = f"Failed requests: {len(failed)}, but --max-failed is {limits.failed_max}."
        yield Breach(summary, failed[limits.failed_max], earlier=failed[: limits.failed_max])
    if limits.outage_max_s is None:
        return
    for outage in outages(requests):
        if length_s(outage) > limits.outage_max_s:
            summary = (
                f"An outage lasted {length_s(outage):.2f} s,"
                f" but --max-outage is {limits.outage_max_s:g}."
            )
            yield Breach(summary, outage[0])
            return


def breaches(
    limits: Limits, requests: Sequence[Request], checks: Sequence[Request]
) -> list[Breach]:
    """Return how the application did not hold in a finished run, earliest first."""
    found = list(exceeded_limits(limits, requests))
    if not found and requests and requests[-1].error:
        found.append(Breach("The URL has not recovered.", outages(requests)[-1][0]))
    if failed_checks := [check for check in checks if check.error]:
        summary = f"The check failed in {len(failed_checks)} of {len(checks)} runs."
        found.append(Breach(summary, failed_checks[0]))
    return sorted(found, key=lambda breach: breach.request.ended_s)


def suspects(request: Request, outcomes: Sequence[Outcome]) -> list[Outcome]:
    """Return the faults that a failed request overlaps; if there is none, the last before it."""
    earlier = [outcome for outcome in outcomes if outcome.started_s <= request.ended_s]
    earlier.sort(key=lambda outcome: outcome.started_s)
    return [outcome for outcome in earlier if outcome.overlaps(request)] or earlier[-1:]


def format_breach(breach: Breach, outcomes: Sequence[Outcome], run_started_s: float) -> str:
    """Return a breach, its first error and its suspects, with times since the start of the run."""
    request = breach.request
    lines = [breach.summary]
    for outcome in suspects(request, outcomes):
        timing = "during" if outcome.overlaps(request) else "after"
        at_s = outcome.started_s - run_started_s
        lines.append(f"  It broke {timing}: {outcome.fault.description}, at {at_s:.1f} s")
    counts = Counter(outcome for failed in breach.earlier for outcome in suspects(failed, outcomes))
    for outcome, count in counts.most_common():
        at_s = outcome.started_s - run_started_s
        lines.append(f"  Before that, {count} failed: {outcome.fault.description}, at {at_s:.1f} s")
    error = request.error.replace("\n", "\n    ")
    lines.append(f"  The error at {request.ended_s - run_started_s:.1f} s: {error}")
    return "\n".join(lines)
