"""Structured logs: one line per decision, an event and its fields."""

import structlog

from pybernetes.transport.log import get_logger as get_logger


def configure(program: str) -> None:
    """Add the program's name to every log line of this context and its child tasks."""
    structlog.contextvars.bind_contextvars(program=program)
