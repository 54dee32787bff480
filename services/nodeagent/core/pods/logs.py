"""Selects the parts of a container's log that a request specifies. Pure.

Source: kubelet, pkg/kubelet/kuberuntime/logs/logs.go.
"""

from datetime import datetime

from pybernetes.machinery import timestamps
from pybernetes.primitives.dataclass import dataclass


@dataclass(frozen=True, slots=True)
class Piece:
    """A log line, or a partial line that continues in the next piece."""

    time: str
    """The timestamp, in RFC 3339 with nanoseconds."""
    text: bytes
    """The log text, including the newline if this piece ends a line."""


@dataclass(slots=True)
class Selection:
    """Applies the `sinceTime`, `timestamps` and `limitBytes` log options."""

    since: datetime | None = None
    with_times: bool = False
    bytes_left: int | None = None
    _begins_line: bool = True

    def take(self, piece: Piece) -> bytes:
        """Return the bytes to send for a piece; empty if it is filtered out."""
        at_line_start = self._begins_line
        self._begins_line = piece.text.endswith(b"\n")
        if self.since is not None and timestamps.parse(piece.time) < self.since:
            return b""
        head = f"{piece.time} ".encode() if self.with_times and at_line_start else b""
        data = head + piece.text
        if self.bytes_left is not None:
            data = data[: self.bytes_left]
            self.bytes_left -= len(data)
        return data

    @property
    def is_full(self) -> bool:
        """Whether the byte limit has been reached."""
        return self.bytes_left == 0
