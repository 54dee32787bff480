"""Landlock, with which a process without privileges gives up files and signals for good.

A process that applies a ruleset enters a *domain*, which its descendants inherit and no other
process can join. It cannot inspect processes outside the domain, as through /proc/PID/root.

Landlock does not restrict calls about a file's status, such as stat, chmod and utimes.

Source: landlock(7).
"""

import ctypes
import os
import stat
import struct
from collections.abc import Iterable
from typing import NamedTuple

from . import prctl
from .libc import call, libc

SYS_CREATE_RULESET = 444
SYS_ADD_RULE = 445
SYS_RESTRICT_SELF = 446
QUERY_VERSION = 1
RULE_PATH_BENEATH = 1
RULESET_ATTRIBUTES = struct.Struct("=QQQ")
"""struct landlock_ruleset_attr: the restricted access to files and to the network, and scopes."""
PATH_BENEATH_ATTRIBUTES = struct.Struct("=Qi")
"""struct landlock_path_beneath_attr: the allowed access, and a descriptor of the path."""

VERSION_MIN = 2
"""Linux 5.19. Version 1 forbids every move of a file to another directory."""
VERSION_WITH_TRUNCATE = 3
"""Linux 6.2."""
VERSION_WITH_SCOPES = 6
"""Linux 6.12."""

EXECUTE = 1 << 0
WRITE_FILE = 1 << 1
READ_FILE = 1 << 2
READ_DIRECTORY = 1 << 3
CHANGE_ENTRIES = sum(1 << bit for bit in range(4, 14))
"""The rights to remove, create and move each type of file."""
TRUNCATE = 1 << 14
READ = EXECUTE | READ_FILE | READ_DIRECTORY
READ_WRITE = READ | WRITE_FILE | CHANGE_ENTRIES | TRUNCATE
FILE_RIGHTS = EXECUTE | WRITE_FILE | READ_FILE | TRUNCATE
"""The rights that a rule may give to a path that is not a directory."""
SCOPE_SIGNAL = 1 << 1


class Rule(NamedTuple):
    """Allows access to a path, and to everything below it."""

    path: str
    access: int


def is_available() -> bool:
    """Return whether the kernel has a usable version of Landlock, and allows this process it."""
    return _version() >= VERSION_MIN


def restrict(rules: Iterable[Rule], *, scopes_signals: bool) -> None:
    """Give up all files but those of the rules, if Landlock `is_available`. Raises OSError.

    With `scopes_signals`, a kernel that can do so also refuses signals that leave the domain.
    """
    version = _version()
    restricted = READ_WRITE if version >= VERSION_WITH_TRUNCATE else READ_WRITE & ~TRUNCATE
    scopes = SCOPE_SIGNAL if scopes_signals and version >= VERSION_WITH_SCOPES else 0
    # An older kernel accepts the fields that it does not know, because they are zero.
    attributes = RULESET_ATTRIBUTES.pack(restricted, 0, scopes)
    ruleset = call("syscall", SYS_CREATE_RULESET, attributes, ctypes.c_size_t(len(attributes)), 0)
    try:
        for rule in rules:
            _add_rule(ruleset, rule.path, rule.access & restricted)
        prctl.prctl(prctl.SET_NO_NEW_PRIVS)  # which Landlock requires
        call("syscall", SYS_RESTRICT_SELF, ruleset, 0)
    finally:
        os.close(ruleset)


def _version() -> int:
    """Return the version of the kernel's Landlock ABI; negative if it has none."""
    return int(libc.syscall(SYS_CREATE_RULESET, None, 0, QUERY_VERSION))


def _add_rule(ruleset: int, path: str, access: int) -> None:
    """Add a rule, unless the path is missing, out of reach, or a symlink, which needs none."""
    try:
        descriptor = os.open(path, os.O_PATH | os.O_NOFOLLOW)
    except FileNotFoundError, PermissionError:
        return
    try:
        mode = os.fstat(descriptor).st_mode
        if not stat.S_ISDIR(mode):
            access &= FILE_RIGHTS
        if not stat.S_ISLNK(mode):
            attributes = PATH_BENEATH_ATTRIBUTES.pack(access, descriptor)
            call("syscall", SYS_ADD_RULE, ruleset, RULE_PATH_BENEATH, attributes, 0)
    finally:
        os.close(descriptor)
