"""Collects a request's warnings, audit annotations and waiting times.

Whoever serves a request begins; whatever runs for it adds to them, however deep inside.
"""

from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from contextvars import ContextVar
from dataclasses import field
from itertools import chain
from time import monotonic

from pybernetes.machinery.dataclass import dataclass
from pybernetes.machinery.errors import ApiError


@dataclass(slots=True)
class RequestNotes:
    """Those of one request."""

    warnings: list[str] = field(default_factory=list)
    """For the caller, each once."""
    annotations: dict[str, str] = field(default_factory=dict)
    """For the audit log."""
    waited_s: float = 0.0
    """In an APF queue and for admission webhooks: the latency SLI excludes both."""
    is_throttled: bool = False
    """Whether APF rejected the request."""


_CURRENT: ContextVar[RequestNotes | None] = ContextVar("request_notes", default=None)

current = _CURRENT.get
"""Returns the notes of this task's request; a REST read has none unless APF held it back."""


def begin() -> RequestNotes:
    """Return where everything goes that is said from now on in this task."""
    notes = RequestNotes()
    _CURRENT.set(notes)
    return notes


def warn(text: str) -> None:
    """Tell the caller something, once."""
    notes = _CURRENT.get()
    if notes is not None and text not in notes.warnings:
        notes.warnings.append(text)


def annotate(key: str, value: str) -> None:
    """Tell the audit log something; the first value of a key stays."""
    notes = _CURRENT.get()
    if notes is not None:
        notes.annotations.setdefault(key, value)


@contextmanager
def waiting() -> Iterator[None]:
    """Exclude the time of a block from the request's latency SLI."""
    notes, began_s = current() or begin(), monotonic()
    try:
        yield
    finally:
        notes.waited_s += monotonic() - began_s


def throttled() -> None:
    """Note that APF rejects the request."""
    (current() or begin()).is_throttled = True


@contextmanager
def if_refused(*warnings: Sequence[str]) -> Iterator[None]:
    """Send warnings, as they are by then, with an error too; a success returns them itself."""
    try:
        yield
    except ApiError:
        if (notes := _CURRENT.get()) is not None:
            notes.warnings[:0] = chain(*warnings)
        raise
