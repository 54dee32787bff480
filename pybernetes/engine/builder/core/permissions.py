"""Parses the file modes and IDs in a Dockerfile's --chmod, --chown and --mount. Pure.

Source: chmod(1).
"""

import re
import stat
from collections.abc import Mapping
from typing import Final

ID_MAX = (1 << 31) - 1
OCTAL_MODE = re.compile("0*[0-7]{1,4}")
CLAUSE = re.compile(r"(?P<classes>[ugoa]*)(?P<actions>(?:[-+=](?:[ugo]|[rwxXst]*))+)")
"""A part of a symbolic mode, such as `go+r-w`."""
ACTION = re.compile(r"(?P<operator>[-+=])(?P<letters>\w*)")
CLASS_BITS: Final = {"u": 0o4700, "g": 0o2070, "o": 0o1007, "a": 0o7777}
"""The bits of user, group, others and all: rwx, plus the setuid, setgid or sticky bit."""
CLASS_SHIFTS: Final = {"u": 6, "g": 3, "o": 0}
PERMISSION_BITS: Final = {"r": 0o444, "w": 0o222, "x": 0o111, "s": 0o6000, "t": 0o1000}


def parse_id(text: str) -> int:
    """Parse a UID or a GID. Raises ValueError."""
    if not (text.isascii() and text.isdigit() and int(text) <= ID_MAX):
        raise ValueError(f"{text} is not an ID from 0 to {ID_MAX}")
    return int(text)


def check_chmod(change: str) -> None:
    """Raise ValueError if the value of --chmod is invalid."""
    apply_chmod(0, change)


def apply_chmod(mode: int, change: str) -> int:
    """Return the permissions of a file with this st_mode after chmod(1). Raises ValueError."""
    permissions = stat.S_IMODE(mode)
    if not change:
        return permissions
    if OCTAL_MODE.fullmatch(change):
        return int(change, 8)
    for text in change.split(","):
        clause = CLAUSE.fullmatch(text)
        if clause is None:
            raise ValueError(f"--chmod={change} is neither an octal nor a symbolic mode")
        affected = _combine_bits(CLASS_BITS, clause["classes"] or "a")
        for operator, letters in ACTION.findall(clause["actions"]):
            bits = affected & _named_bits(letters, permissions, is_directory=stat.S_ISDIR(mode))
            if operator == "+":
                permissions |= bits
            elif operator == "-":
                permissions &= ~bits
            else:
                permissions = (permissions & ~affected) | bits
    return permissions


def _named_bits(letters: str, permissions: int, *, is_directory: bool) -> int:
    """Return the bits that the letters after an operator stand for, in all three classes."""
    if letters in CLASS_SHIFTS:  # `o=g` copies the group's permissions
        copied = (permissions >> CLASS_SHIFTS[letters]) & 0o7
        return sum(copied << shift for shift in CLASS_SHIFTS.values())
    # `X` means `x`, but only for a directory or a file that someone may already execute.
    is_executable = is_directory or permissions & PERMISSION_BITS["x"]
    letters = letters.replace("X", "x" if is_executable else "")
    return _combine_bits(PERMISSION_BITS, letters)


def _combine_bits(bits_by_letter: Mapping[str, int], letters: str) -> int:
    bits = 0
    for letter in letters:
        bits |= bits_by_letter[letter]
    return bits
