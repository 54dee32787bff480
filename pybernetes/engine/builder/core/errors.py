"""The error of a failed build. Pure.

Code that handles one instruction raises ValueError. Its caller knows the line, and adds it.
"""

from collections.abc import Iterator
from contextlib import contextmanager


class BuildError(Exception):
    """A build has failed; the message gives the reason."""

    def __init__(self, message: str, line: int = 0) -> None:
        super().__init__(message)
        self.line = line
        """The line of the Dockerfile that is the cause; 0 if no line is."""


@contextmanager
def at_line(line: int) -> Iterator[None]:
    """Turn a ValueError into a BuildError with this line."""
    try:
        yield
    except ValueError as error:
        raise BuildError(str(error), line) from error
