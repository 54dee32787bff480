"""The transport's structured log lines: an event and its fields.

They are apart from structlog's global configuration, which belongs to whoever imports us. Where
they go is a context variable, since several services may share one process.

structlog is loaded without the colourful tracebacks that it offers wherever rich is installed:
nobody here asks for them, and loading them takes a fifth of a service's start.
"""

import logging
import re
import sys
from collections.abc import MutableMapping
from contextlib import suppress
from contextvars import ContextVar
from typing import Any, Protocol, cast

from .imports import without

with without("rich"):
    import structlog as structlog


class Output(Protocol):
    """Where lines go: a file, for example."""

    def write(self, text: str, /) -> object:
        """Take a line, its end included."""
        ...

    def flush(self) -> object:
        """Keep nothing back."""
        ...


class Nowhere:
    """Takes no lines; they are not even made."""

    def write(self, text: str, /) -> None:
        """Take nothing."""

    def flush(self) -> None:
        """Have nothing."""


_output: ContextVar[Output | None] = ContextVar("log output", default=None)


def write_to(output: Output) -> None:
    """Send the lines of the current context, and of what starts in it, there."""
    _output.set(output)


def get_logger(component: str) -> structlog.typing.FilteringBoundLogger:
    """Return the logger of one part of a program; lines go to standard error by default."""
    logger: Any = structlog.wrap_logger(
        _Lines(),
        processors=_PROCESSORS,
        wrapper_class=_LOGGER,
        cache_logger_on_first_use=True,
        component=component,
    )
    return cast("structlog.typing.FilteringBoundLogger", logger)


class _Lines:
    """Writes what has been rendered."""

    def msg(self, line: str) -> None:
        output = _output.get() or sys.stderr
        with suppress(OSError):  # a full disk must not crash a service, and there is nobody to tell
            output.write(_CONTROL.sub(_escape, line) + "\n")
            output.flush()

    debug = info = warning = error = critical = exception = msg


_CONTROL = re.compile(r"[\x00-\x1f\x7f-\x9f\u2028\u2029]")
"""Characters with which a client's text could forge a line or drive the reader's terminal."""


def _escape(found: re.Match[str]) -> str:
    return found[0].encode("unicode_escape").decode()


def _drop_unread(
    _logger: object, _method: str, event: MutableMapping[str, Any]
) -> MutableMapping[str, Any]:
    if isinstance(_output.get(), Nowhere):
        raise structlog.DropEvent
    return event


_LOGGER = structlog.make_filtering_bound_logger(logging.INFO)
_PROCESSORS: list[structlog.typing.Processor] = [
    _drop_unread,
    structlog.contextvars.merge_contextvars,
    structlog.processors.add_log_level,
    structlog.processors.TimeStamper(fmt="iso", utc=True),
    structlog.processors.format_exc_info,
    structlog.processors.LogfmtRenderer(
        key_order=["timestamp", "level", "program", "component", "event"], drop_missing=True
    ),
]
