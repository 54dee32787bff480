"""The capabilities of this process, by their numbers. Source: capabilities(7), capget(2)."""

import ctypes
from collections.abc import Container, Iterable
from contextlib import suppress
from typing import NamedTuple

from . import IS_LINUX
from .libc import call
from .prctl import CAPBSET_DROP, CAPBSET_READ, prctl

CHOWN = 0
DAC_OVERRIDE = 1
DAC_READ_SEARCH = 2
FOWNER = 3
FSETID = 4
KILL = 5
SETGID = 6
SETUID = 7
SETPCAP = 8
NET_BIND_SERVICE = 10
NET_ADMIN = 12
NET_RAW = 13
SYS_CHROOT = 18
SYS_PTRACE = 19
SYS_ADMIN = 21
SYS_RESOURCE = 24
MKNOD = 27
AUDIT_WRITE = 29
SETFCAP = 31
ALL = range(64)
"""Every number that a set has room for."""

_VERSION_3 = 0x20080522
_THIS_THREAD = 0
_WORD_BITS = 32
_Header = ctypes.c_uint32 * 2
_Words = ctypes.c_uint32 * 6
"""The data of capget and capset: the low 32 bits of the three sets, then their high 32 bits.

The sets are in the order effective, permitted, inheritable.
"""


class _Sets(NamedTuple):
    """Bit masks of capabilities."""

    effective: int
    permitted: int
    inheritable: int


def has(*numbers: int) -> bool:
    """Return whether these capabilities are all effective; never on macOS."""
    wanted = _mask_of(numbers)
    return IS_LINUX and _get_sets().effective & wanted == wanted


def keep_now(allowed: Iterable[int]) -> None:
    """Make the allowed capabilities effective, as far as they are permitted; give up the others.

    With no_new_privs, an exec does not restore them.
    """
    mask = _mask_of(allowed)
    sets = _get_sets()
    kept = sets.permitted & mask
    _put_sets(_Sets(effective=kept, permitted=kept, inheritable=sets.inheritable & mask))


def keep_after_exec(allowed: Container[int]) -> None:
    """Drop all but `allowed` from the bounding set, so that no exec can regain the others."""
    for number in bounding_set():
        if number not in allowed:
            prctl(CAPBSET_DROP, number)
    # Clearing the inheritable set clears the ambient one; the others are recomputed on exec.
    _put_sets(_get_sets()._replace(inheritable=0))


def bounding_set() -> list[int]:
    """Return the capabilities that an exec may grant."""
    numbers = []
    with suppress(OSError):  # the kernel knows no higher number
        for number in ALL:
            if prctl(CAPBSET_READ, number):
                numbers.append(number)
    return numbers


def _mask_of(numbers: Iterable[int]) -> int:
    return sum(1 << number for number in set(numbers))


def _get_sets() -> _Sets:
    words = _Words()
    call("capget", _Header(_VERSION_3, _THIS_THREAD), words)
    pairs = zip(words[:3], words[3:], strict=True)
    return _Sets(*(high << _WORD_BITS | low for low, high in pairs))


def _put_sets(sets: _Sets) -> None:
    low_words = [mask % (1 << _WORD_BITS) for mask in sets]
    high_words = [mask >> _WORD_BITS for mask in sets]
    call("capset", _Header(_VERSION_3, _THIS_THREAD), _Words(*low_words, *high_words))
