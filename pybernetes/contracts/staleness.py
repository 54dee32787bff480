"""What a component with stale watches tells its supervisor, for `pybernetes status`."""

from pybernetes.primitives.dataclass import dataclass

REASON_BYTES_MAX = 400
"""A report must fit into one atomic write to a pipe, which POSIX guarantees for 512 bytes."""


@dataclass(frozen=True, slots=True)
class Staleness:
    """Since when a component may have missed changes, and why."""

    since: int
    """Seconds since the Unix epoch."""
    reason: str

    def format(self) -> str:
        """Return one line, with the reason shortened if necessary."""
        one_line = " ".join(self.reason.split())
        shortened = one_line.encode(errors="replace")[:REASON_BYTES_MAX].decode(errors="ignore")
        return f"{self.since} {shortened}"

    @classmethod
    def parse(cls, line: str) -> Staleness:
        """Read the result of `format`. Raises ValueError."""
        since, _, reason = line.partition(" ")
        return cls(int(since), reason)
