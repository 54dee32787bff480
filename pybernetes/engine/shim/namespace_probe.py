"""Tries the namespaces and mounts that containers need, in a disposable child process."""

import errno
import os

from pybernetes.linux import namespaces, users
from pybernetes.linux.mounting import MS, atime_flags, change, mount_kernel_files

# The results, which are also the child's exit codes.
ALLOWED = 0
NO_USER_NAMESPACE = 1
NO_CAPABILITIES = 2
"""Ubuntu allows creating a user namespace, but grants no capabilities in it."""
NO_MOUNTS = 3
"""A container engine, such as Docker, that masks parts of /proc forbids mounting a new /proc."""
LIMIT_REACHED = 4
"""The kernel's limit on the number or the nesting of namespaces is reached."""

NEEDED_KINDS = namespaces.MOUNT | namespaces.PID | namespaces.IPC | namespaces.UTS


def probe(*, is_root: bool, extra_flags: int = 0) -> int:
    """Return ALLOWED, or the step that failed. `extra_flags` are further kinds of namespaces."""
    child = os.fork()
    if child != 0:
        return _wait(child)
    # The rest runs in the child. `result` is what to report if the next step fails.
    result = NO_USER_NAMESPACE
    try:
        if not is_root:
            outer = users.Ids(os.geteuid(), os.getegid())
            namespaces.unshare(namespaces.USER)
            result = NO_CAPABILITIES
            users.map_single_user(uid=0, outer_uid=outer.uid, gid=0, outer_gid=outer.gid)
        namespaces.unshare(NEEDED_KINDS | extra_flags)
        result = NO_MOUNTS
        grandchild = os.fork()  # only a process inside a PID namespace can mount its /proc
        if grandchild == 0:
            change("/", MS.REC | MS.PRIVATE)  # keeps the next mount from propagating to the host
            mount_kernel_files("proc", "/proc", MS.INERT, host_atime=atime_flags("/proc"))
            result = ALLOWED
        else:
            result = _wait(grandchild)
    except OSError as error:
        if error.errno == errno.ENOSPC:
            result = LIMIT_REACHED
    finally:  # any other error, too, is reported as the step that failed
        os._exit(result)


def _wait(pid: int) -> int:
    _, status = os.waitpid(pid, 0)
    return os.waitstatus_to_exitcode(status)
