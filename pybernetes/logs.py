"""Structured logs in logfmt: each line has the name of an event and its fields.

This is independent of structlog's global configuration, which belongs to the importing application.
The output is a context variable, since several services may share one process. A service's
output is a queue (`component/log_queue.py`), so logging never blocks its event loop.
"""

import logging
import re
import sys
from collections.abc import MutableMapping
from contextlib import suppress
from contextvars import ContextVar
from typing import Any, Protocol, cast

import structlog


class Output(Protocol):
    """A destination for log lines, such as a file."""

    def write(self, text: str, /) -> object:
        """Write a line, including its newline."""
        ...

    def flush(self) -> object:
        """Flush buffered lines."""
        ...


class NullOutput:
    """Discards log lines; they are not even rendered."""

    def write(self, text: str, /) -> None:
        """Do nothing."""

    def flush(self) -> None:
        """Do nothing."""


_output: ContextVar[Output | None] = ContextVar("log output", default=None)


def write_to(output: Output) -> None:
    """Set the log output for the current context and the tasks started from it."""
    _output.set(output)


def get_logger(component: str) -> structlog.typing.FilteringBoundLogger:
    """Return the logger of one part of a program; lines go to standard error by default."""
    logger: Any = structlog.wrap_logger(
        _LineWriter(),
        processors=_PROCESSORS,
        wrapper_class=_LOGGER,
        cache_logger_on_first_use=True,
        component=component,
    )
    return cast("structlog.typing.FilteringBoundLogger", logger)


class _LineWriter:
    """Writes rendered lines to the current output."""

    def msg(self, line: str) -> None:
        output = _output.get() or sys.stderr
        with suppress(OSError):  # a full disk must not crash a service, and cannot be logged
            output.write(_CONTROL.sub(_escape, line) + "\n")
            output.flush()

    debug = info = warning = error = critical = exception = msg


_CONTROL = re.compile(r"[\x00-\x1f\x7f-\x9f\u2028\u2029]")
"""Control characters with which client input could forge a log line or control a terminal."""


def _escape(match: re.Match[str]) -> str:
    return match[0].encode("unicode_escape").decode()


def _drop_if_discarded(
    _logger: object, _method: str, event: MutableMapping[str, Any]
) -> MutableMapping[str, Any]:
    if isinstance(_output.get(), NullOutput):
        raise structlog.DropEvent
    return event


_LOGGER = structlog.make_filtering_bound_logger(logging.INFO)
_PROCESSORS: list[structlog.typing.Processor] = [
    _drop_if_discarded,
    structlog.contextvars.merge_contextvars,
    structlog.processors.add_log_level,
    structlog.processors.TimeStamper(fmt="iso", utc=True),
    structlog.processors.format_exc_info,
    structlog.processors.LogfmtRenderer(
        key_order=["timestamp", "level", "program", "component", "event"], drop_missing=True
    ),
]


def configure(program: str) -> None:
    """Add the program's name to every log line of this context and its child tasks."""
    structlog.contextvars.bind_contextvars(program=program)
