"""The format of log lines."""

import io
from collections.abc import Callable
from contextvars import Context
from datetime import UTC, datetime

import pytest
from structlog.processors import LogfmtRenderer

from pybernetes.transport.log import Logger, get_logger, set_program, write_to


def logged(write: Callable[[Logger], None]) -> str:
    """Return the line without its timestamp."""
    output, context = io.StringIO(), Context()
    context.run(write_to, output)
    context.run(set_program, "p")
    context.run(write, get_logger("c"))
    timestamp, _, line = output.getvalue().removeprefix("timestamp=").partition(" ")
    assert datetime.fromisoformat(timestamp).tzinfo == UTC
    return line


@pytest.mark.parametrize(
    "value", [None, True, False, 0, 1, 0.5, "", "a b", "a=b", 'a"\\', "a\\b", "a\nb c", ["a", 1]]
)
def test_fields_are_logfmt(value: object) -> None:
    field = LogfmtRenderer()(None, "", {"field": value})
    line = logged(lambda log: log.warning("two words", field=value))
    assert line == f'level=warning program=p component=c event="two words" {field}\n'


def test_exception_is_logged_with_its_traceback_on_one_line() -> None:
    try:
        raise ValueError("bad")
    except ValueError:
        line = logged(lambda log: log.exception("failed"))
    assert line.startswith('level=error program=p component=c event=failed exception="Traceback')
    assert line.endswith('\\nValueError: bad"\n')
