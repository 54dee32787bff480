"""Compiles the seccomp filter that stops a thread at the calls that the tracer handles.

The filter is classic BPF: it has one accumulator, and can only jump forward.
Source: seccomp(2).
"""

import errno
import struct
from collections.abc import Iterable
from socket import SO_PEERCRED

from .processors import CPU, WORD_BYTES

UNSUPPORTED_CALLS = ("clone3", "io_uring_setup", "name_to_handle_at", "open_tree", "openat2")
"""These fail as on an older kernel, for which programs have a fallback. So do all newer calls."""

# Operations
LOAD_WORD = 0x20
JUMP_IF_EQUAL = 0x15
JUMP_IF_GREATER = 0x25
RETURN = 0x06

SECCOMP_RET_ALLOW = 0x7FFF0000
SECCOMP_RET_TRACE = 0x7FF00000
SECCOMP_RET_ERRNO = 0x00050000

# Offsets in struct seccomp_data
NUMBER_OFFSET = 0
ARCHITECTURE_OFFSET = 4
ARGUMENTS_OFFSET = 16

NETLINK_AUDIT = 9


def _instruction(operation: int, value: int, *, skip_if: int = 0, skip_unless: int = 0) -> bytes:
    """Encode a struct sock_filter. A jump skips instructions if, or unless, its test holds."""
    return struct.pack("HBBI", operation, skip_if, skip_unless, value)


ALLOW = _instruction(RETURN, SECCOMP_RET_ALLOW)
TRACE = _instruction(RETURN, SECCOMP_RET_TRACE)
FAIL = _instruction(RETURN, SECCOMP_RET_ERRNO | errno.ENOSYS)


def compile_filter(traced_numbers: Iterable[int]) -> bytes:
    """Return the BPF program that stops a thread at the calls with these numbers."""
    newest_known_call = max(CPU.numbers.values())
    program = [
        _instruction(LOAD_WORD, ARCHITECTURE_OFFSET),
        _instruction(JUMP_IF_EQUAL, CPU.audit_id, skip_if=1),
        FAIL,
        _instruction(LOAD_WORD, NUMBER_OFFSET),
        _instruction(JUMP_IF_GREATER, newest_known_call, skip_unless=1),
        FAIL,
    ]
    for name in UNSUPPORTED_CALLS:
        program += _if_equal(CPU.numbers[name], [FAIL])
    for number in traced_numbers:
        program += _if_equal(number, _verdict(number))
    program.append(ALLOW)
    return b"".join(program)


def _verdict(number: int) -> list[bytes]:
    """Return the instructions for a traced call. Some calls matter only with certain arguments."""
    if number in (CPU.numbers["sendto"], CPU.numbers["recvfrom"]):
        # `send` and `recv` are these calls without the length of an address.
        return _compare_argument(index=5, value=0, if_equal=ALLOW, otherwise=TRACE)
    if number == CPU.numbers["getsockopt"]:
        return _compare_argument(index=2, value=SO_PEERCRED, if_equal=TRACE, otherwise=ALLOW)
    if number == CPU.numbers["socket"]:
        return _compare_argument(index=2, value=NETLINK_AUDIT, if_equal=TRACE, otherwise=ALLOW)
    return [TRACE]


def _compare_argument(*, index: int, value: int, if_equal: bytes, otherwise: bytes) -> list[bytes]:
    load_argument = _instruction(LOAD_WORD, ARGUMENTS_OFFSET + index * WORD_BYTES)
    return [load_argument, *_if_equal(value, [if_equal]), otherwise]


def _if_equal(value: int, body: list[bytes]) -> list[bytes]:
    return [_instruction(JUMP_IF_EQUAL, value, skip_unless=len(body)), *body]
