"""Creates a container's namespaces, or joins those of a running one.

Both take two calls. A parent process calls `prepare_to_create` or `prepare_to_join`, and forks. The
child then calls `create` or `join`. The reason is that entering a PID namespace affects only later
children, so the parent must enter it, and the user namespace that owns it, before the fork. That
parent is a container's launcher (`launch.py`), or the shim of a command (`enter.py`).
"""

import fcntl
import os
import socket

from pybernetes.linux import namespaces, users

from ...spec import Spec
from ..namespaced.root import enter_new_root

JOINED_BY_CHILD = ("cgroup", "ipc", "uts", "net", "mnt")
NS_GET_USERNS = 0xB701
"""The ioctl that returns the user namespace that owns a namespace."""


def prepare_to_create(spec: Spec) -> None:
    """In the parent: become root of a rootless container, and choose the child's PID namespace."""
    if not spec.inside_userns:  # otherwise this process is in the right user namespace already
        if spec.cluster_userns:
            namespaces.enter(spec.cluster_userns)
        elif spec.mode.is_rootless:
            users.enter_own()
    if spec.pidns:
        namespaces.enter(spec.pidns)
    elif spec.mode.has_namespaces and not spec.host_pid:
        namespaces.unshare(namespaces.PID)


def create(spec: Spec) -> None:
    """In the child: enter the shared namespaces, and create the container's own, with its root."""
    if not spec.mode.has_namespaces:
        return
    for namespace_path in (spec.netns, spec.ipcns):
        if namespace_path:
            namespaces.enter(namespace_path)
    namespaces.unshare(_unshare_flags(spec))
    socket.sethostname(spec.hostname)
    enter_new_root(spec)


def _unshare_flags(spec: Spec) -> int:
    """Return the unshare(2) flags for the namespaces that the container does not share."""
    flags = namespaces.MOUNT | namespaces.UTS
    if not (spec.ipcns or spec.host_ipc):
        flags |= namespaces.IPC
    if not (spec.privileged and spec.mode.is_host_root):
        flags |= namespaces.CGROUP
    return flags


def prepare_to_join(spec: Spec, container_pid: int) -> None:
    """In the parent: enter a container's user and PID namespaces. Raises OSError."""
    if not spec.mode.has_namespaces:
        return
    # Enter the user namespace that owns the container's mounts. The container's main process may
    # itself be in a nested user namespace, which does not own them.
    with open(f"/proc/{container_pid}/ns/mnt") as mount_namespace:
        owner_fd = fcntl.ioctl(mount_namespace.fileno(), NS_GET_USERNS)
    if not os.path.samestat(os.fstat(owner_fd), os.stat("/proc/self/ns/user")):
        namespaces.enter(owner_fd)
    os.close(owner_fd)
    if not _shares_namespace(container_pid, "pid"):
        namespaces.enter(f"/proc/{container_pid}/ns/pid")


def join(spec: Spec, container_pid: int) -> None:
    """In the child: enter a container's other namespaces. Raises OSError."""
    if not spec.mode.has_namespaces:
        return
    for kind in JOINED_BY_CHILD:  # the mounts come last, because they hide the host's /proc
        if not _shares_namespace(container_pid, kind):
            namespaces.enter(f"/proc/{container_pid}/ns/{kind}")


def open_user_namespace(spec: Spec) -> int | None:
    """Return a descriptor of the spec's user namespace; None if it has none.

    It is opened early, because its path is out of reach by the time that the child enters it.
    """
    return os.open(spec.userns, os.O_RDONLY) if spec.userns else None


def _shares_namespace(pid: int, kind: str) -> bool:
    return os.path.samefile(f"/proc/{pid}/ns/{kind}", f"/proc/self/ns/{kind}")
