"""The C library, for the system calls that Python lacks."""

import ctypes
import os

libc = ctypes.CDLL(None, use_errno=True)


def checked(result: int, operation: str = "", *, path: os.PathLike[str] | None = None) -> int:
    """Return the result of a call. Raises OSError if it is negative."""
    if result < 0:
        number = ctypes.get_errno()
        text = f"{operation}: {os.strerror(number)}" if operation else os.strerror(number)
        raise OSError(number, text, path and os.fspath(path))
    return result


def call(name: str, *arguments: object) -> int:
    """Call a function of the C library. Raises OSError."""
    return checked(getattr(libc, name)(*arguments), name)
