"""User namespaces: their ID maps, and how a user without privileges becomes root of one."""

import os
import pwd
import socket
from collections.abc import Sequence
from contextlib import suppress
from typing import NamedTuple

from . import namespaces
from .libc import libc

ID_MAX = (1 << 32) - 2


class Ids(NamedTuple):
    """A user and a group."""

    uid: int
    gid: int


def enter_own() -> None:
    """Enter a new unprivileged user namespace as root.

    The other IDs are the user's subordinate IDs (subuid(5)), if newuidmap and newgidmap map them.
    """
    uid, gid = os.geteuid(), os.getegid()
    parent_socket, child_socket = socket.socketpair()
    parent_pid, helper = os.getpid(), os.fork()
    if helper == 0:  # the ID maps must be written from outside the namespace
        parent_socket.close()
        mapped = bool(child_socket.recv(1)) and all(
            map_ids(program, parent_pid, own_id, subordinate_ids(file, uid))
            for program, own_id, file in (
                ("newuidmap", uid, "/etc/subuid"),
                ("newgidmap", gid, "/etc/subgid"),
            )
        )
        os._exit(0 if mapped else 1)
    child_socket.close()
    unshare_users()
    parent_socket.sendall(b"1")
    _, status = os.waitpid(helper, 0)
    parent_socket.close()
    if status != 0:
        map_single_user(0, uid, 0, gid)


def last_ids(pid: int | str = "self") -> Ids:
    """Return the highest IDs in a process's user namespace."""

    def last(name: str) -> int:
        with open(f"/proc/{pid}/{name}") as file:
            return max(int(first) + int(count) for first, _, count in map(str.split, file)) - 1

    return Ids(last("uid_map"), last("gid_map"))


def set_owner(uid: int) -> None:
    """Set the file system UID and GID, which own new files and determine access."""
    libc.setfsgid(uid)
    libc.setfsuid(uid)


def may_set_groups() -> bool:
    """Return whether setgroups is allowed in this user namespace."""
    with suppress(FileNotFoundError), open("/proc/self/setgroups") as file:
        return file.read() == "allow\n"
    return True  # gVisor has no such setting


def subordinate_ids(path: str, uid: int) -> list[str] | None:
    """Return the start and count of a user's subordinate IDs; None if there are none."""
    names = {str(uid)}
    with suppress(KeyError):
        names.add(pwd.getpwuid(uid).pw_name)
    with suppress(FileNotFoundError), open(path) as file:
        for line in file:
            name, _, rest = line.strip().partition(":")
            if name in names:
                return rest.split(":")
    return None


def map_ids(program: str, pid: int, own_id: int, ids: Sequence[str] | None) -> bool:
    """Run newuidmap or newgidmap to map root to `own_id` and the rest to `ids`."""
    if ids is None:
        return False
    null = os.open("/dev/null", os.O_WRONLY)
    quiet = [(os.POSIX_SPAWN_DUP2, null, 2)]
    argv = [program, str(pid), "0", str(own_id), "1", "1", *ids]
    try:
        tool = os.posix_spawnp(program, argv, {"PATH": "/usr/bin:/bin"}, file_actions=quiet)
    except FileNotFoundError:
        return False
    return os.waitpid(tool, 0)[1] == 0


def enter(uid: int, gid: int) -> None:
    """Enter a new user namespace that maps only this UID and GID."""
    outer = (os.geteuid(), os.getegid())
    unshare_users()
    map_single_user(uid, outer[0], gid, outer[1])


def unshare_users() -> None:
    """Enter a new user namespace, without ID mappings yet."""
    try:
        namespaces.unshare(namespaces.USER)
    except OSError as error:
        text = "rootless images and volumes need unprivileged user namespaces"
        cause = os.strerror(error.errno or 0)
        raise OSError(error.errno, f"{text}, which are not available: {cause}") from error


def map_single_user(uid: int, outer_uid: int, gid: int, outer_gid: int) -> None:
    """Map a single UID and GID, unless the maps are already written."""
    texts = {"uid_map": f"{uid} {outer_uid} 1", "gid_map": f"{gid} {outer_gid} 1"}
    for name, text in texts.items():
        with open(f"/proc/self/{name}") as file:
            is_mapped = bool(file.read())
        if is_mapped:
            continue
        if name == "gid_map":
            with open("/proc/self/setgroups", "w") as file:
                file.write("deny")
        with open(f"/proc/self/{name}", "w") as file:
            file.write(text)
