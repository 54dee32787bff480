"""Encodes classic BPF, the language of seccomp and socket filters. Source: linux/filter.h."""

import ctypes
import struct

# Operations
LOAD_WORD = 0x20
JUMP_IF_EQUAL = 0x15
JUMP_IF_GREATER = 0x25
JUMP_IF_AT_LEAST = 0x35
RETURN = 0x06

INSTRUCTION_BYTES = 8
"""The size of a BPF instruction (struct sock_filter)."""


class Program(ctypes.Structure):
    """A BPF program (struct sock_fprog)."""

    _fields_ = (("length", ctypes.c_ushort), ("instructions", ctypes.c_char_p))


def instruction(operation: int, value: int, *, skip_if: int = 0, skip_unless: int = 0) -> bytes:
    """Encode a struct sock_filter. A jump skips instructions if, or unless, its test holds."""
    return struct.pack("HBBI", operation, skip_if, skip_unless, value)


def program(code: bytes) -> Program:
    """Return the structure through which the kernel takes encoded instructions."""
    return Program(length=len(code) // INSTRUCTION_BYTES, instructions=code)
