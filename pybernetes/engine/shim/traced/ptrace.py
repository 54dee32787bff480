"""The requests and events of ptrace(2), named as there but without the prefix PTRACE_."""

import ctypes
import signal

from pybernetes.linux.libc import libc

from .actions import failure

POKEDATA = 5
CONT = 7
SYSCALL = 24
GETEVENTMSG = 0x4201
GETSIGINFO = 0x4202
GETREGSET = 0x4204
SETREGSET = 0x4205
SEIZE = 0x4206
LISTEN = 0x4208

EVENT_FORK = 1
EVENT_VFORK = 2
EVENT_CLONE = 3
EVENT_EXEC = 4
EVENT_SECCOMP = 7
EVENT_STOP = 128
EVENT_SHIFT = 16
"""The position of the event in the status that waitpid returns."""

O_TRACESYSGOOD = 1
O_EXITKILL = 1 << 20
SYSCALL_STOP = signal.SIGTRAP | 0x80
"""With O_TRACESYSGOOD, the signal of a stop at the entry or the return of a call."""

SI_TKILL = -6
# A siginfo_t, as an array of ints
_SIGINFO_LENGTH = 32
_SI_CODE = 2
_SI_PID = 4

libc.ptrace.argtypes = (ctypes.c_long, ctypes.c_long, ctypes.c_void_p, ctypes.c_void_p)


def request(operation: int, tid: int, address: int = 0, data: object = 0) -> None:
    """Make a request. Raises OSError, such as ProcessLookupError for a killed thread."""
    if libc.ptrace(operation, tid, address, data) < 0:
        raise failure(ctypes.get_errno())


def seize(pid: int) -> None:
    """Trace a process and its future descendants. The kernel kills them when the caller exits."""
    options = O_TRACESYSGOOD | O_EXITKILL
    for event in (EVENT_FORK, EVENT_VFORK, EVENT_CLONE, EVENT_EXEC, EVENT_SECCOMP):
        options |= 1 << event  # the option that reports this event
    request(SEIZE, pid, data=options)


def event_message(tid: int) -> int:
    """Return the child's TID after a fork or clone, or the thread's former TID after an exec."""
    message = ctypes.c_ulong()
    request(GETEVENTMSG, tid, data=ctypes.byref(message))
    return message.value


def tgkill_sender(tid: int) -> int | None:
    """Return the PID that sent the signal at which a thread has stopped, if it used tgkill."""
    siginfo = (ctypes.c_int * _SIGINFO_LENGTH)()
    request(GETSIGINFO, tid, data=siginfo)
    return int(siginfo[_SI_PID]) if siginfo[_SI_CODE] == SI_TKILL else None
