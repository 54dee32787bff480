"""Things that a host may forbid, as events, `up`, `why` and `doctor` report them."""

from typing import NamedTuple


class Restriction(NamedTuple):
    """What the host forbids, and how to allow it."""

    cause: str
    """A clause without a final period."""
    fix: str
    """A shell command, or an instruction if no command can do it."""

    def __str__(self) -> str:
        return f"{self.cause}. Fix: {self.fix}"
