"""Probes the namespaces and mounts that containers need, in a disposable child process."""

import errno
import os

from pybernetes.linux import namespaces, users
from pybernetes.linux.mounting import MS, change, mount

ALLOWED, NO_USER_NAMESPACE, NO_CAPABILITIES, NO_MOUNTS, LIMIT_REACHED = range(5)


def probe(*, is_root: bool, extra_flags: int = 0) -> int:
    """Return ALLOWED, or the step that failed. `extra_flags` are further kinds of namespaces."""
    if (child := os.fork()) != 0:
        return wait(child)
    result = NO_USER_NAMESPACE
    try:
        if not is_root:
            uid, gid = os.geteuid(), os.getegid()
            namespaces.unshare(namespaces.USER)
            # Ubuntu allows creating the namespace, but grants no capabilities in it
            result = NO_CAPABILITIES
            users.map_single_user(0, uid, 0, gid)
        namespaces.unshare(
            namespaces.MOUNT | namespaces.PID | namespaces.IPC | namespaces.UTS | extra_flags
        )
        result = NO_MOUNTS
        if (first := os.fork()) != 0:
            result = wait(first)
        else:  # an engine that masks parts of /proc thereby forbids mounting a new /proc
            change("/", MS.REC | MS.PRIVATE)
            mount("proc", "/proc", "proc", MS.INERT)
            result = ALLOWED
    except OSError as error:
        result = LIMIT_REACHED if error.errno == errno.ENOSPC else result
    finally:  # any other error, too, is reported as the step that failed
        os._exit(result)


def wait(pid: int) -> int:
    """Return a child's exit code."""
    return os.waitstatus_to_exitcode(os.waitpid(pid, 0)[1])
