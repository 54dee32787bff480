"""What a handler can decide about the system call at which a thread has stopped.

if the handler     then the call
returns None       runs as it is
returns a number   is skipped, and has that result; an error is a negative errno
raises OSError     is skipped, and fails with that errno
returns a Rewrite  runs with other arguments, or has its result changed
"""

import os
import struct
from collections.abc import Callable, Mapping
from typing import NamedTuple

from .processors import WORD_BYTES

Argument = int | bytes | list[int | bytes]
"""A number, a pointer to these bytes, or a pointer to a null-terminated array of such values."""
NewArguments = dict[int, Argument]
"""The arguments to replace, by their index."""
OnReturn = Callable[[int], int | None]
"""Takes a call's result. Returns the result to report, or None to handle the call again."""


class Rewrite(NamedTuple):
    """Let the kernel make a changed call. Afterwards, the program sees its own arguments again."""

    arguments: Mapping[int, Argument]
    on_return: OnReturn | None = None
    call_number: int | None = None
    """The system call to make instead, if it is a different one."""


Action = int | Rewrite | None


def failure(error_number: int) -> OSError:
    """Return the exception that makes a call fail with this errno."""
    return OSError(error_number, os.strerror(error_number))


def encode_arguments(
    arguments: Mapping[int, Argument], address: int
) -> tuple[dict[int, int], bytes]:
    """Return the register value of each argument, and the bytes that the pointers refer to.

    The caller must write those bytes at `address` in the traced process.
    """
    memory = bytearray()

    def place(value: Argument) -> int:
        if isinstance(value, int):
            return value
        if isinstance(value, list):
            words = [*map(place, value), 0]
            value = struct.pack(f"{len(words)}q", *words)
        pointer = address + len(memory)
        # At least one zero byte is added, which also terminates a C string.
        padding = bytes(WORD_BYTES - len(value) % WORD_BYTES)
        memory.extend(value + padding)
        return pointer

    numbers = {index: place(value) for index, value in arguments.items()}
    return numbers, bytes(memory)
