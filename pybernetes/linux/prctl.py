"""The settings of this process that prctl(2) changes. All raise OSError."""

import ctypes
import signal

from .libc import call, checked, libc

SET_PDEATHSIG, SET_DUMPABLE, SET_KEEPCAPS, SET_SECCOMP = 1, 4, 8, 22
CAPBSET_READ, CAPBSET_DROP, SET_SECUREBITS = 23, 24, 28
SET_NAME, SET_CHILD_SUBREAPER, SET_NO_NEW_PRIVS = 15, 36, 38
SECCOMP_MODE_FILTER = 2
INSTRUCTION_BYTES = 8


class _Filter(ctypes.Structure):
    """A BPF program (struct sock_fprog)."""

    _fields_ = (("length", ctypes.c_ushort), ("instructions", ctypes.c_char_p))


def prctl(option: int, value: int = 1) -> int:
    """Read or change a setting."""
    return call("prctl", option, value, 0, 0, 0)


def set_name(name: str) -> None:
    """Set the short name that `ps` shows, of which the kernel keeps 15 bytes."""
    libc.prctl(SET_NAME, name.encode(), 0, 0, 0)


def die_with_parent() -> None:
    """Be killed when the parent exits. Changing the user undoes this."""
    prctl(SET_PDEATHSIG, signal.SIGKILL)


def adopt_orphans() -> None:
    """Become the parent of the descendants that lose theirs, unless this is gVisor."""
    libc.prctl(SET_CHILD_SUBREAPER, 1, 0, 0, 0)


def load_seccomp(code: bytes) -> None:
    """Install a seccomp filter."""
    program = ctypes.byref(_Filter(len(code) // INSTRUCTION_BYTES, code))
    checked(libc.prctl(SET_SECCOMP, SECCOMP_MODE_FILTER, program, 0, 0), "seccomp")
