"""The capabilities of this process, by their numbers. Source: capabilities(7), capget(2)."""

import ctypes
from collections.abc import Container, Iterable
from contextlib import suppress

from . import IS_LINUX
from .libc import call
from .prctl import CAPBSET_DROP, CAPBSET_READ, prctl

CHOWN, DAC_OVERRIDE, DAC_READ_SEARCH, FOWNER, FSETID, KILL, SETGID, SETUID, SETPCAP = range(9)
NET_ADMIN, SYS_CHROOT, SYS_PTRACE, SYS_ADMIN, SYS_RESOURCE = 12, 18, 19, 21, 24
MKNOD, SETFCAP = 27, 31
_VERSION, _WORD_BITS = 0x20080522, 32
_Words = ctypes.c_uint32 * 6
"""The low words of the effective, permitted and inheritable sets, and then their high words."""


def has(*numbers: int) -> bool:
    """Return whether these capabilities are all effective; never on macOS."""
    if not IS_LINUX:
        return False
    words = _call("capget", ())
    return all((words[0] | words[3] << _WORD_BITS) >> each & 1 for each in numbers)


def keep_now(allowed: Iterable[int]) -> None:
    """Give up the other capabilities at once; with no_new_privs, an exec does not restore them."""
    mask, words = sum(1 << each for each in allowed), _call("capget", ())
    _call("capset", [word & mask >> _WORD_BITS * (at // 3) for at, word in enumerate(words)])


def keep_after_exec(allowed: Container[int]) -> None:
    """Drop the other capabilities from the bounding set, so that no program can regain them."""
    for number in bounding_set():
        if number not in allowed:
            prctl(CAPBSET_DROP, number)
    words = _call("capget", ())
    # Clearing the inheritable set clears the ambient one; the others are recomputed on exec.
    words[2] = words[5] = 0
    _call("capset", words)


def bounding_set() -> list[int]:
    """Return the capabilities that an exec may grant."""
    numbers = []
    with suppress(OSError):  # the kernel knows no higher number
        for number in range(2 * _WORD_BITS):
            if prctl(CAPBSET_READ, number):
                numbers.append(number)
    return numbers


def _call(name: str, words: Iterable[int]) -> list[int]:
    call(name, (ctypes.c_uint32 * 2)(_VERSION, 0), data := _Words(*words))
    return data[:]
