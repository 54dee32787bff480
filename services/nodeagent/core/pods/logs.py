"""Selects the parts of a container's log that a request asks for. Pure.

Source: kubelet, pkg/kubelet/kuberuntime/logs/logs.go.
"""

from datetime import datetime

from pybernetes.machinery import timestamps
from pybernetes.machinery.dataclass import dataclass


@dataclass(frozen=True, slots=True)
class Piece:
    """A line, or a part of one that goes on in the next piece."""

    time: str
    """RFC 3339 with nanoseconds."""
    text: bytes
    """With its line end, if it is the last of its line."""


@dataclass(slots=True)
class Selection:
    """Passes on what is new enough, and within the size."""

    since: datetime | None = None
    with_times: bool = False
    bytes_left: int | None = None
    _begins_line: bool = True

    def take(self, piece: Piece) -> bytes:
        """Return what to send for a piece; nothing when it is left out."""
        begins, self._begins_line = self._begins_line, piece.text.endswith(b"\n")
        if self.since is not None and timestamps.parse(piece.time) < self.since:
            return b""
        head = f"{piece.time} ".encode() if self.with_times and begins else b""
        data = head + piece.text
        if self.bytes_left is not None:
            data = data[: self.bytes_left]
            self.bytes_left -= len(data)
        return data

    @property
    def is_full(self) -> bool:
        """Whether nothing more will be passed on."""
        return self.bytes_left == 0
