"""Compiles the seccomp filter that stops a thread at the calls that the tracer handles.

The filter is classic BPF: it has one accumulator, and can only jump forward.

Source: seccomp(2).
"""

import errno
from collections.abc import Iterable
from socket import SO_PEERCRED

from pybernetes.linux.classic_bpf import (
    JUMP_IF_EQUAL,
    JUMP_IF_GREATER,
    LOAD_WORD,
    RETURN,
    instruction,
)
from pybernetes.linux.seccomp_bpf import ARCHITECTURE_OFFSET, ARGUMENTS_OFFSET, NUMBER_OFFSET

from .processors import CPU, WORD_BYTES

UNSUPPORTED_CALLS = ("clone3", "io_uring_setup", "name_to_handle_at", "open_tree", "openat2")
"""These fail as on an older kernel, for which programs have a fallback. So do all newer calls."""

SECCOMP_RET_ALLOW = 0x7FFF0000
SECCOMP_RET_TRACE = 0x7FF00000
SECCOMP_RET_ERRNO = 0x00050000

NETLINK_AUDIT = 9


ALLOW = instruction(RETURN, SECCOMP_RET_ALLOW)
TRACE = instruction(RETURN, SECCOMP_RET_TRACE)
FAIL = instruction(RETURN, SECCOMP_RET_ERRNO | errno.ENOSYS)


def compile_filter(traced_numbers: Iterable[int]) -> bytes:
    """Return the BPF program that stops a thread at the calls with these numbers."""
    newest_known_call = max(CPU.numbers.values())
    program = [
        # Fail the calls of another architecture, whose numbers differ.
        instruction(LOAD_WORD, ARCHITECTURE_OFFSET),
        instruction(JUMP_IF_EQUAL, CPU.audit_id, skip_if=1),
        FAIL,
        # Fail calls that are newer than all that the tracer knows.
        instruction(LOAD_WORD, NUMBER_OFFSET),
        instruction(JUMP_IF_GREATER, newest_known_call, skip_unless=1),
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
        # Argument 5 is the length of the address. It is 0 for a plain `send` or `recv`, which has
        # no address for the tracer to handle.
        return _compare_argument(index=5, value=0, if_equal=ALLOW, otherwise=TRACE)
    if number == CPU.numbers["getsockopt"]:  # argument 2 is the option
        return _compare_argument(index=2, value=SO_PEERCRED, if_equal=TRACE, otherwise=ALLOW)
    if number == CPU.numbers["socket"]:  # argument 2 is the protocol
        return _compare_argument(index=2, value=NETLINK_AUDIT, if_equal=TRACE, otherwise=ALLOW)
    return [TRACE]


def _compare_argument(*, index: int, value: int, if_equal: bytes, otherwise: bytes) -> list[bytes]:
    load_argument = instruction(LOAD_WORD, ARGUMENTS_OFFSET + index * WORD_BYTES)
    return [load_argument, *_if_equal(value, [if_equal]), otherwise]


def _if_equal(value: int, body: list[bytes]) -> list[bytes]:
    return [instruction(JUMP_IF_EQUAL, value, skip_unless=len(body)), *body]
