"""What a client sees, in words that do not depend on a cluster's addresses."""

import errno
from collections.abc import Mapping
from dataclasses import field

from pybernetes.primitives.dataclass import dataclass

REFUSED = "refused"
RESET = "reset"
UNREACHABLE = "unreachable"
TIMED_OUT = "timed out"
"""The kernel has given up on the connection."""
NO_CONNECTION = "connect hangs"
NO_RESPONSE = "no response"
EOF = "EOF"
STAYS_OPEN = "stays open"
ERRORS = {
    errno.ECONNREFUSED: REFUSED,
    errno.ECONNRESET: RESET,
    errno.EPIPE: RESET,
    errno.EHOSTUNREACH: UNREACHABLE,
    errno.ENETUNREACH: UNREACHABLE,
    errno.ETIMEDOUT: TIMED_OUT,
}


@dataclass(frozen=True, slots=True)
class Observation:
    """The result of one step on one cluster."""

    counts: Mapping[str, int] = field(default_factory=dict)
    """How often each outcome occurred. It is empty if the step observes nothing."""
    elapsed_s: float | None = None
    """When the outcome occurred, if the step measures that."""

    def __str__(self) -> str:
        counts = sorted(self.counts.items())
        text = ", ".join(f"{count} {outcome}" for outcome, count in counts)
        if self.total == 1:
            text = counts[0][0]
        return text if self.elapsed_s is None else f"{text} after {self.elapsed_s:.1f} s"

    @property
    def total(self) -> int:
        return sum(self.counts.values())


@dataclass(frozen=True, slots=True)
class Record:
    """An observation for each step that was played."""

    observations: tuple[Observation, ...]
    error: str = ""
    """Why the next step could not be played, if there is one."""


def once(outcome: str) -> Observation:
    return Observation({outcome: 1})


def answered_by(pod: str) -> str:
    return f"answered by {pod}"


def of_error(error: OSError) -> str:
    """Return the outcome of a failed system call."""
    number = error.errno or 0
    return ERRORS.get(number) or errno.errorcode[number]
