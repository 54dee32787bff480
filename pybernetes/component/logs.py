"""Structured logs: one line per decision, an event and its fields."""

from pybernetes.transport.log import get_logger as get_logger
from pybernetes.transport.log import structlog


def configure(program: str) -> None:
    """Add the program's name to every log line of this context and its child tasks."""
    structlog.contextvars.bind_contextvars(program=program)
