"""Keeps even root from inspecting other processes. Source: landlock(7)."""

import ctypes
import os
import struct

from .libc import call, libc

SYS_CREATE_RULESET = 444
SYS_ADD_RULE = 445
SYS_RESTRICT_SELF = 446
QUERY_VERSION = 1
RULE_PATH_BENEATH = 1
ACCESS_REFER = 1 << 13
"""The right to move a file to another directory."""
VERSION_MIN = 2
"""The oldest usable Landlock version. Version 1 always forbids such moves."""


def forbid_inspecting_others() -> None:
    """Give up access to other processes' /proc/PID/root, environ and mem, if Landlock is there.

    A process that applies a Landlock ruleset enters a *domain*, and cannot inspect processes
    outside it. Only this side effect is wanted. So the ruleset restricts one right, and grants it
    again everywhere below `/`.
    """
    if libc.syscall(SYS_CREATE_RULESET, None, 0, QUERY_VERSION) < VERSION_MIN:
        return
    handled_access = struct.pack("=Q", ACCESS_REFER)  # struct landlock_ruleset_attr
    size = ctypes.c_size_t(len(handled_access))
    ruleset = call("syscall", SYS_CREATE_RULESET, handled_access, size, 0)
    root = os.open("/", os.O_PATH)
    allow_everywhere = struct.pack("=Qi", ACCESS_REFER, root)  # struct landlock_path_beneath_attr
    call("syscall", SYS_ADD_RULE, ruleset, RULE_PATH_BENEATH, allow_everywhere, 0)
    call("syscall", SYS_RESTRICT_SELF, ruleset, 0)
    os.close(root)
    os.close(ruleset)
