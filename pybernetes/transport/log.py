"""Structured log lines in logfmt: an event and its fields.

This is independent of the `logging` configuration, which belongs to the importing application.
The output is a context variable, since several services may share one process.
"""

import re
import sys
import traceback
from contextlib import suppress
from contextvars import ContextVar
from datetime import UTC, datetime
from typing import Protocol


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
_program: ContextVar[str] = ContextVar("program", default="")


def write_to(output: Output) -> None:
    """Set the log output for the current context and the tasks started from it."""
    _output.set(output)


def set_program(program: str) -> None:
    """Add the program's name to every log line of this context and the tasks started from it."""
    _program.set(program)


def get_logger(component: str) -> "Logger":
    """Return the logger of one part of a program; lines go to standard error by default."""
    return Logger(component)


class Logger:
    """Writes lines to the current output. The field `exc_info` is logged as its traceback."""

    def __init__(self, component: str) -> None:
        self._component = component

    def debug(self, event: str, /, **fields: object) -> None:
        """Do nothing: the lowest level that is logged is info."""

    def info(self, event: str, /, **fields: object) -> None:
        """Log at level info."""
        self._write("info", event, fields)

    def warning(self, event: str, /, **fields: object) -> None:
        """Log at level warning."""
        self._write("warning", event, fields)

    def error(self, event: str, /, **fields: object) -> None:
        """Log at level error."""
        self._write("error", event, fields)

    def exception(self, event: str, /, **fields: object) -> None:
        """Log at level error, with the exception that is being handled."""
        self._write("error", event, {"exc_info": sys.exception(), **fields})

    def _write(self, level: str, event: str, fields: dict[str, object]) -> None:
        output = _output.get() or sys.stderr
        if isinstance(output, NullOutput):
            return
        if isinstance(error := fields.pop("exc_info", None), BaseException):
            fields["exception"] = "".join(traceback.format_exception(error)).removesuffix("\n")
        now = datetime.now(UTC)  # noqa: TID251 - logs have the real time
        first = {"timestamp": f"{now:%Y-%m-%dT%H:%M:%S.%fZ}", "level": level}
        if program := _program.get():
            first["program"] = program
        pairs = {**first, "component": self._component, "event": event, **fields}
        line = " ".join(_format(key, value) for key, value in pairs.items())
        with suppress(OSError):  # a full disk must not crash a service, and cannot be logged
            output.write(_CONTROL.sub(_escape, line) + "\n")
            output.flush()


def _format(key: str, value: object) -> str:
    if value is True:
        return key
    text = "" if value is None else "false" if value is False else str(value)
    if " " in text or "=" in text or '"' in text:
        text = '"' + text.replace("\\", "\\\\").replace('"', '\\"') + '"'
    return f"{key}={text}"


_CONTROL = re.compile(r"[\x00-\x1f\x7f-\x9f\u2028\u2029]")
"""Control characters with which client input could forge a log line or control a terminal."""


def _escape(match: re.Match[str]) -> str:
    return match[0].encode("unicode_escape").decode()
