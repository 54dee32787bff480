"""Creates and enters namespaces. Source: namespaces(7)."""

import os
from collections.abc import Callable

from .libc import call, checked, libc

# The kinds of namespaces: the CLONE_NEW* flags
MOUNT = 0x00020000
CGROUP = 0x02000000
UTS = 0x04000000
IPC = 0x08000000
USER = 0x10000000
PID = 0x20000000
NET = 0x40000000


def unshare(kinds: int) -> None:
    """Enter new namespaces of these kinds. Raises OSError."""
    if kinds & MOUNT:
        # Old gVisor has no mount namespaces, but its unshare reports success. This raises there.
        os.stat("/proc/self/ns/mnt")
    call("unshare", kinds)


def enter(namespace: int | str | os.PathLike[str]) -> None:
    """Enter a namespace, given its descriptor or a path. Raises OSError."""
    is_path = not isinstance(namespace, int)
    with open(namespace, "rb", buffering=0, closefd=is_path) as file:
        checked(libc.setns(file.fileno(), 0), f"setns {namespace}")


def succeeds(work: Callable[[], object]) -> bool:
    """Return whether `work` raises nothing. It runs in a fork, so this process stays as it is."""

    def finishes() -> bool:
        work()
        return True

    return is_true_in_fork(finishes)


def is_true_in_fork(predicate: Callable[[], bool]) -> bool:
    """Run a predicate in a fork, so that it cannot change this process, and return its result.

    An exception counts as False.
    """
    child = os.fork()
    if child == 0:
        try:
            if predicate():
                os._exit(0)
        finally:
            os._exit(1)
    _, status = os.waitpid(child, 0)
    return status == 0
