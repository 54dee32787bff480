"""The user namespace of a rootless cluster, in which the node agents run as root.

There they mount volumes and change the owners of files with the same code as a root cluster. Root
of the namespace is the cluster's user on the host, and the other IDs are that user's subordinate
IDs. An agent keeps the host's network.
"""

import os
import shutil

from pybernetes.linux import namespaces, users
from pybernetes.linux.users import ID_MAX, Ids, last_ids

_on_host: Ids | None = None
"""Who this process was before it entered the namespace; None outside."""
_last_ids = Ids(ID_MAX, ID_MAX)
"""The highest IDs that the namespace maps."""


def join(holder: int) -> None:
    """Enter the user and mount namespaces of the process with the PID `holder`. Raises OSError.

    The calling process must have only one thread. What it mounts outlives it, because the holder
    keeps the namespaces alive.
    """
    on_host = Ids(os.geteuid(), os.getegid())
    # Inside the namespace, `~` would be looked up as root's home directory.
    os.environ.setdefault("HOME", os.path.expanduser("~"))
    with open(f"/proc/{holder}/ns/user") as user_file, open(f"/proc/{holder}/ns/mnt") as mount_file:
        namespaces.enter(user_file.fileno())
        namespaces.enter(mount_file.fileno())
    record_entry(on_host)


def enter_new() -> None:
    """Become root of a new user namespace with the user's subordinate IDs. Raises OSError.

    This process must have only one thread.
    """
    on_host = host_ids()
    users.enter_own()
    record_entry(on_host)


def record_entry(on_host: Ids) -> None:
    """Record that this process, whose IDs were `on_host`, has become root of a user namespace."""
    global _on_host, _last_ids
    _on_host = on_host
    _last_ids = last_ids()


def is_inside() -> bool:
    """Return whether this process is root only in the namespace."""
    return _on_host is not None


def has_subordinate_ids() -> bool:
    """Return whether this process is inside, and files can belong to other users there."""
    return is_inside() and _last_ids.uid > 0


def host_ids() -> Ids:
    """Return this process's user and group as the host sees them."""
    return _on_host or Ids(os.geteuid(), os.getegid())


def as_host_user(program: str, *arguments: str) -> tuple[str, ...]:
    """Wrap a command so that the program sees itself as the host's user instead of as root.

    The command is returned unchanged outside the namespace, or if `unshare` or the program is not
    installed.
    """
    if _on_host is None or not (shutil.which("unshare") and shutil.which(program)):
        return program, *arguments
    ids = (f"--map-user={_on_host.uid}", f"--map-group={_on_host.gid}")
    return "unshare", *ids, "--", program, *arguments


def nearest_uid(uid: int) -> int:
    """Return the UID that owns the files of a container's user.

    That is `uid` itself, or the highest mapped UID if `uid` lies beyond it.
    """
    return min(uid, _last_ids.uid)


def nearest_gid(gid: int) -> int:
    """Like `nearest_uid`, for a group."""
    return min(gid, _last_ids.gid)
