"""Encodes and loads seccomp filters, which are classic BPF. Source: seccomp(2)."""

import ctypes
import os
import struct

from .libc import checked, libc

# Operations
LOAD_WORD = 0x20
JUMP_IF_EQUAL = 0x15
JUMP_IF_GREATER = 0x25
JUMP_IF_AT_LEAST = 0x35
RETURN = 0x06

# Offsets in struct seccomp_data
NUMBER_OFFSET = 0
ARCHITECTURE_OFFSET = 4
ARGUMENTS_OFFSET = 16

SECCOMP_SET_MODE_FILTER = 1
SYS_SECCOMP = {"x86_64": 317, "aarch64": 277, "riscv64": 277, "ppc64le": 358, "s390x": 348}
INSTRUCTION_BYTES = 8
"""The size of a BPF instruction (struct sock_filter)."""


class _Filter(ctypes.Structure):
    """A BPF program (struct sock_fprog)."""

    _fields_ = (("length", ctypes.c_ushort), ("instructions", ctypes.c_char_p))


def instruction(operation: int, value: int, *, skip_if: int = 0, skip_unless: int = 0) -> bytes:
    """Encode a struct sock_filter. A jump skips instructions if, or unless, its test holds."""
    return struct.pack("HBBI", operation, skip_if, skip_unless, value)


def load(code: bytes, flags: int = 0) -> None:
    """Install a filter with seccomp(2), because prctl(2) takes no flags. Raises OSError."""
    program = ctypes.byref(_Filter(length=len(code) // INSTRUCTION_BYTES, instructions=code))
    number = SYS_SECCOMP[os.uname().machine]
    checked(libc.syscall(number, SECCOMP_SET_MODE_FILTER, flags, program), "seccomp")
