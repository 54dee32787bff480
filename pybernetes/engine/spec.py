"""Type aliases that the shim's modules share."""

from typing import Any

Spec = dict[str, Any]
"""A `spec.json`, a part of it, or a request."""
Streams = tuple[int, int, int]
"""The descriptors of a program's stdin, stdout and stderr."""
Device = tuple[str, int, int]
"""The path, mode and number of a device."""


class StartError(Exception):
    """The container cannot be started; the message gives the reason."""


def describe(error: Exception) -> str:
    """Return the message with which a process of the shim reports an error."""
    if isinstance(error, OSError):
        return error.strerror if error.strerror and not error.filename else str(error)
    return str(error) if isinstance(error, StartError) else f"{type(error).__name__}: {error}"
