"""Creates and enters namespaces. Source: namespaces(7)."""

import os
from collections.abc import Callable

from .libc import call, checked, libc

MOUNT, CGROUP, UTS = 0x00020000, 0x02000000, 0x04000000
IPC, USER, PID, NET = 0x08000000, 0x10000000, 0x20000000, 0x40000000


def unshare(kinds: int) -> None:
    """Enter new namespaces of these kinds. Raises OSError."""
    if kinds & MOUNT:
        os.stat("/proc/self/ns/mnt")  # old gVisor has none, and reports success without making one
    call("unshare", kinds)


def enter(namespace: int | str | os.PathLike[str]) -> None:
    """Enter a namespace, given its descriptor or a path. Raises OSError."""
    with open(namespace, "rb", buffering=0, closefd=not isinstance(namespace, int)) as file:
        checked(libc.setns(file.fileno(), 0), f"setns {namespace}")


def succeeds(work: Callable[[], object]) -> bool:
    """Try something that cannot be undone, in a child."""
    if (child := os.fork()) == 0:
        try:
            work()
            os._exit(0)
        finally:
            os._exit(1)
    return os.waitpid(child, 0)[1] == 0
