"""Removes the cgroups that stopped node agents left behind. The host's next agent does this.

An agent locks its root cgroup's directory, and the kernel releases the lock however the agent
exits. Containers outlive their agent, so a root with running processes is kept.
"""

import errno
import os
import time
from contextlib import suppress

from pybernetes.engine.host.directory_locks import EXCLUSIVE, SHARED, lock
from pybernetes.linux import mounting
from pybernetes.logs import get_logger

from ..core.resources.groups import PODS, Values
from .hierarchy import KILL_TIMEOUT_S, POLL_INTERVAL_S, Hierarchy
from .hierarchy import find as find_hierarchy
from .names import ROOT

log = get_logger("cgroups")


def create_locked_root(hierarchy: Hierarchy, root: str) -> int:
    """Create and lock a node's root cgroup; return the descriptor that holds the lock.

    The root is locked before anything is created in it, because agents start together, and another
    one may be removing stale roots at that moment.
    """
    directory = hierarchy.directory(root)
    lock_fd = None
    while lock_fd is None:  # another agent may remove the directory before it is locked
        # `exist_ok=True` would still raise if the directory were removed during the call.
        with suppress(FileExistsError):
            directory.mkdir(parents=True)
        lock_fd = lock(directory, SHARED, wait=True)
    try:
        hierarchy.make(f"{root}/{PODS}", Values())  # the parent of all pods, without limits
    except OSError:
        os.close(lock_fd)
        raise
    return lock_fd


def remove_root(root: str) -> None:
    """Remove the root cgroup of a killed agent, and kill its processes. Raises OSError."""
    hierarchy = find_hierarchy(mounting.below("/"))
    directory = hierarchy.directory(root)
    deadline_s = time.monotonic() + KILL_TIMEOUT_S
    while (lock_fd := lock(directory, EXCLUSIVE)) is None and directory.exists():
        if time.monotonic() > deadline_s:
            raise OSError(errno.EBUSY, "a running node agent uses it")
        time.sleep(POLL_INTERVAL_S)  # the agent is still exiting, or another one removes the root
    try:
        hierarchy.remove(root)
    finally:
        if lock_fd is not None:
            os.close(lock_fd)


def remove_stale_roots(hierarchy: Hierarchy) -> None:
    """Remove the root cgroups that are unlocked and have no processes."""
    for name in filter(ROOT.fullmatch, hierarchy.children("/")):
        lock_fd = lock(hierarchy.directory(name), EXCLUSIVE)
        if lock_fd is None:
            continue  # its agent is running
        try:
            if not hierarchy.has_processes(name):
                hierarchy.remove(name)
        except OSError as error:
            log.warning("cannot remove a cgroup", group=name, why=str(error))
        finally:
            os.close(lock_fd)
