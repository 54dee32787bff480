"""The settings of this process that prctl(2) changes."""

import signal

from .libc import call, libc

# Options, without their prefix PR_
SET_PDEATHSIG = 1
SET_DUMPABLE = 4
SET_KEEPCAPS = 8
CAPBSET_READ = 23
CAPBSET_DROP = 24
SET_SECUREBITS = 28
SET_NAME = 15
SET_CHILD_SUBREAPER = 36
SET_NO_NEW_PRIVS = 38


def prctl(option: int, value: int = 1) -> int:
    """Read or change a setting. Raises OSError."""
    return call("prctl", option, value, 0, 0, 0)


def set_name(name: str) -> None:
    """Set the short name that `ps` shows, of which the kernel keeps 15 bytes."""
    libc.prctl(SET_NAME, name.encode(), 0, 0, 0)


def die_with_parent() -> None:
    """Have this process killed when its parent exits. Changing the user undoes this."""
    prctl(SET_PDEATHSIG, signal.SIGKILL)


def adopt_orphans() -> bool:
    """Make this process the parent of its orphaned descendants; return False if gVisor refuses."""
    return bool(libc.prctl(SET_CHILD_SUBREAPER, 1, 0, 0, 0) == 0)
