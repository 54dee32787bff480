"""Sets the title that `ps` shows for a forked process, instead of its parent's command line."""

import ctypes
import os
from pathlib import Path

from .libc import libc

_PR_SET_NAME = 15
_NAME_BYTES_MAX = 15
_ARG_START, _ARG_END, _ENV_END = 45, 46, 48
"""Indices of /proc/PID/stat fields, counted after the command name. Source: proc(5)."""


def set_process_title(name: str, command: str) -> None:
    """Show `command` as the command line, and `name` as the short name.

    /proc/PID/cmdline reads the argument memory, and continues into the environment's if the last
    byte is not zero. Source: Linux fs/proc/base.c, get_mm_cmdline. A longer title is truncated.
    """
    # OpenSSL and child processes read the environment from that memory. putenv makes a copy.
    for variable, value in os.environb.items():
        if variable:  # exec allows an empty name, and putenv does not
            os.putenv(variable, value)
    libc.prctl(_PR_SET_NAME, name.encode()[:_NAME_BYTES_MAX], 0, 0, 0)
    fields = Path("/proc/self/stat").read_text().rpartition(")")[2].split()
    start, end, last = (int(fields[at]) for at in (_ARG_START, _ARG_END, _ENV_END))
    text = command.encode()[: last - start - 1]
    size = max(len(text) + 1, end - start)
    ctypes.memmove(start, text.ljust(size, b"\0"), size)
