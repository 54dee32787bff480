"""Collects a request's warnings, audit annotations and waiting times.

The request handler calls `begin`; any code that runs for the request can then add to them.
"""

from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from contextvars import ContextVar
from dataclasses import field
from itertools import chain

from pybernetes.machinery.errors import ApiError
from pybernetes.primitives.dataclass import dataclass


@dataclass(slots=True)
class RequestNotes:
    """The warnings, annotations and waiting time of one request."""

    warnings: list[str] = field(default_factory=list)
    """Warnings for the client, without duplicates."""
    annotations: dict[str, str] = field(default_factory=dict)
    """Audit annotations."""
    waited_s: float = 0.0
    """Time spent in an APF queue and in admission webhooks; the latency SLI excludes both."""
    is_throttled: bool = False
    """Whether APF rejected the request."""


_CURRENT: ContextVar[RequestNotes | None] = ContextVar("request_notes", default=None)

current = _CURRENT.get
"""Returns the current request's notes; a REST read has none unless APF delayed or rejected it."""


def begin() -> RequestNotes:
    """Start and return the notes of this task's request."""
    notes = RequestNotes()
    _CURRENT.set(notes)
    return notes


def warn(text: str) -> None:
    """Add a warning for the client, unless it is empty or a duplicate."""
    notes = _CURRENT.get()
    if notes is not None and text and text not in notes.warnings:
        notes.warnings.append(text)


def annotate(key: str, value: str) -> None:
    """Add an audit annotation; the first value for a key wins."""
    notes = _CURRENT.get()
    if notes is not None:
        notes.annotations.setdefault(key, value)


@contextmanager
def waiting(now_s: Callable[[], float]) -> Iterator[None]:
    """Exclude the time of a block from the request's latency SLI."""
    notes = current() or begin()
    started_s = now_s()
    try:
        yield
    finally:
        notes.waited_s += now_s() - started_s


def mark_throttled() -> None:
    """Record that APF rejected the request."""
    (current() or begin()).is_throttled = True


@contextmanager
def warn_on_error(*warnings: Sequence[str]) -> Iterator[None]:
    """If the block raises ApiError, add `warnings` to the notes, ahead of all others.

    The lists are read only then, so the block may still add to them. A successful write returns its
    warnings with its result instead.
    """
    try:
        yield
    except ApiError:
        if (notes := _CURRENT.get()) is not None:
            notes.warnings[:0] = chain(*warnings)
        raise
