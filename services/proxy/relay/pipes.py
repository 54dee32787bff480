"""Kernel pipes for splicing, lent to a connection only while bytes are in them."""

import fcntl
import os

from pybernetes.logs import get_logger

PIPE_BYTES = 256 << 10
"""The pipe capacity: the most that is held for one stalled reader."""

IDLE_MAX = 32

Pipe = tuple[int, int]
"""A pipe's file descriptors: (read end, write end)."""

log = get_logger("engine")


class Pipes:
    """A pool of empty, non-blocking pipes."""

    def __init__(self) -> None:
        self._idle: list[Pipe] = []

    def take(self) -> Pipe | None:
        """Return an empty pipe; None when descriptors are exhausted."""
        if self._idle:
            return self._idle.pop()
        try:
            pipe = os.pipe2(os.O_NONBLOCK | os.O_CLOEXEC)
        except OSError as error:
            log.warning("no pipe, copying instead", error=str(error))
            return None
        _, write_end = pipe
        try:
            fcntl.fcntl(write_end, fcntl.F_SETPIPE_SZ, PIPE_BYTES)
        except OSError as error:  # over the user's pipe quota: a smaller pipe works, but slower
            log.debug("small pipe", error=str(error))
        return pipe

    def give(self, pipe: Pipe, *, is_empty: bool) -> None:
        """Return a pipe to the pool; a non-empty one is closed."""
        if is_empty and len(self._idle) < IDLE_MAX:
            self._idle.append(pipe)
        else:
            _close(pipe)

    def close(self) -> None:
        """Close all pooled pipes."""
        for pipe in self._idle:
            _close(pipe)
        self._idle.clear()


def _close(pipe: Pipe) -> None:
    for descriptor in pipe:
        os.close(descriptor)
