"""The signals that the C library keeps for its threads. Source: nptl(7), sigaction(2).

A process that glibc's posix_spawn has started, for example from `make`, has these signals ignored.
glibc's sigaction() refuses to change them, so this module makes the system call directly.
"""

import ctypes
import os
import signal

from .libc import call

RESERVED_SIGNALS = (32, 33)
SYS_RT_SIGACTION = {"x86_64": 13, "aarch64": 134, "riscv64": 134, "ppc64le": 173, "s390x": 174}
MASK_BYTES = ctypes.c_size_t(8)
_Action = ctypes.c_uint64 * 4
"""The kernel's struct sigaction, which begins with the handler. All zeros is the default action."""


def stop_ignoring() -> None:
    """Give the reserved signals that are ignored their default action. Raises OSError."""
    rt_sigaction = SYS_RT_SIGACTION.get(os.uname().machine)
    if rt_sigaction is None:
        return
    for number in RESERVED_SIGNALS:
        current = _Action()
        call("syscall", rt_sigaction, number, None, current, MASK_BYTES)
        if current[0] == signal.SIG_IGN:
            call("syscall", rt_sigaction, number, _Action(), None, MASK_BYTES)
