"""Collects a request's warnings and audit annotations.

Whoever serves a request begins; whatever runs for it adds to them, however deep inside.
"""

from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from contextvars import ContextVar
from dataclasses import field
from itertools import chain

from pybernetes.machinery.dataclass import dataclass
from pybernetes.machinery.errors import ApiError


@dataclass(slots=True)
class RequestNotes:
    """Those of one request."""

    warnings: list[str] = field(default_factory=list)
    """For the caller, each once."""
    annotations: dict[str, str] = field(default_factory=dict)
    """For the audit log."""


_CURRENT: ContextVar[RequestNotes | None] = ContextVar("request_notes", default=None)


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
def if_refused(*warnings: Sequence[str]) -> Iterator[None]:
    """Send warnings, as they are by then, with an error too; a success returns them itself."""
    try:
        yield
    except ApiError:
        if (notes := _CURRENT.get()) is not None:
            notes.warnings[:0] = chain(*warnings)
        raise
