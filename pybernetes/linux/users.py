"""User namespaces: their ID maps, and how a user without privileges becomes root of one."""

import os
import pwd
import socket
from contextlib import suppress
from typing import NamedTuple

from pybernetes.formats import proc_files

from . import capabilities, namespaces
from .libc import libc

ID_MAX = (1 << 32) - 2
"""The highest UID or GID; the next one is -1, which system calls take for "unchanged"."""
SUBUID = "/etc/subuid"
SUBGID = "/etc/subgid"
"""Like SUBUID, this file is keyed by user, not by group."""
_STDERR = 2


class Ids(NamedTuple):
    """A user and a group."""

    uid: int
    gid: int


def enter_own() -> None:
    """Enter a new unprivileged user namespace as root.

    Root is mapped to the current user. IDs from 1 up are mapped to the user's subordinate IDs
    (subuid(5)) by newuidmap and newgidmap. If that fails, root is the namespace's only user.
    Real root keeps all IDs.
    """
    outer = Ids(os.geteuid(), os.getegid())
    parent_socket, child_socket = socket.socketpair()
    parent_pid = os.getpid()
    child_pid = os.fork()
    if child_pid == 0:  # the ID maps must be written from outside the namespace
        parent_socket.close()
        has_parent_entered = bool(child_socket.recv(1))
        is_mapped = has_parent_entered and _map_subordinate_ids(parent_pid, outer)
        os._exit(0 if is_mapped else 1)
    child_socket.close()
    unshare_users()
    parent_socket.sendall(b"1")
    _, status = os.waitpid(child_pid, 0)
    parent_socket.close()
    if status != 0:
        map_single_user(uid=0, outer_uid=outer.uid, gid=0, outer_gid=outer.gid)


def _map_subordinate_ids(pid: int, user: Ids) -> bool:
    """Write both ID maps of a process; return whether that worked."""
    if user.uid == 0 and capabilities.has(capabilities.SYS_ADMIN):
        _map_ids_to_themselves(pid)
        return True
    if not map_ids("newuidmap", pid, user.uid, subordinate_ids(SUBUID, user)):
        return False
    return map_ids("newgidmap", pid, user.gid, subordinate_ids(SUBGID, user))


def _map_ids_to_themselves(pid: int) -> None:
    """Give a process's namespace every ID of this one, as only real root can."""
    for name in ("uid_map", "gid_map"):
        with open(f"/proc/self/{name}") as own_map:
            ranges = proc_files.parse_id_map(own_map.read())
        with open(f"/proc/{pid}/{name}", "w") as new_map:
            new_map.writelines(f"{ids.first} {ids.first} {ids.length}\n" for ids in ranges)


def last_ids(pid: int | str = "self") -> Ids:
    """Return the highest IDs in a process's user namespace."""
    return Ids(uid=_last_id(f"/proc/{pid}/uid_map"), gid=_last_id(f"/proc/{pid}/gid_map"))


def _last_id(map_path: str) -> int:
    with open(map_path) as file:
        ranges = proc_files.parse_id_map(file.read())
    return max(mapped.first + mapped.length - 1 for mapped in ranges)


def set_owner(uid: int) -> None:
    """Set both the file system UID and GID to `uid`. They own new files and determine access."""
    libc.setfsgid(uid)
    libc.setfsuid(uid)


def may_set_groups() -> bool:
    """Return whether setgroups is allowed in this user namespace."""
    with suppress(FileNotFoundError), open("/proc/self/setgroups") as file:
        return file.read() == "allow\n"
    return True  # gVisor has no such setting


def subordinate_ids(path: str, user: Ids) -> range:
    """Return the range that a user's namespaces map, of SUBUID or SUBGID; empty if there is none.

    Of several ranges it is the first, so that a new one does not change the owners of stored files.
    A range with the user's own ID, as LXD's guides add, cannot be mapped beside that ID.
    """
    from pybernetes.formats.subordinate_ids import ranges_of  # the shim seldom needs `re`

    own_id = user.uid if path == SUBUID else user.gid
    ranges = ranges_of(read_subordinate_file(path), names_of(user.uid))
    return next((ids for ids in ranges if own_id not in ids), range(0))


def read_subordinate_file(path: str) -> str:
    """Return the text of SUBUID or SUBGID; empty if this user cannot read it."""
    with suppress(FileNotFoundError, PermissionError, IsADirectoryError), open(path, "rb") as file:
        return os.fsdecode(file.read())
    return ""


def names_of(uid: int) -> set[str]:
    """Return what can stand for a user in SUBUID and SUBGID."""
    names = {str(uid)}
    with suppress(KeyError):
        names.add(pwd.getpwuid(uid).pw_name)
    return names


def map_ids(program: str, pid: int, own_id: int, subordinate: range) -> bool:
    """Run newuidmap or newgidmap: root becomes `own_id`, and the rest a subordinate range."""
    if not subordinate:
        return False
    dev_null = os.open("/dev/null", os.O_WRONLY)
    discard_errors = [(os.POSIX_SPAWN_DUP2, dev_null, _STDERR)]
    # A range is its first ID inside, its first ID outside, and its length.
    root_range = ["0", str(own_id), "1"]
    subordinate_range = ["1", str(subordinate.start), str(len(subordinate))]
    argv = [program, str(pid), *root_range, *subordinate_range]
    environment = {"PATH": "/usr/bin:/bin"}
    try:
        child_pid = os.posix_spawnp(program, argv, environment, file_actions=discard_errors)
    except FileNotFoundError:
        return False
    _, status = os.waitpid(child_pid, 0)
    return status == 0


def enter(uid: int, gid: int) -> None:
    """Enter a new user namespace that maps only this UID and GID."""
    outer = Ids(os.geteuid(), os.getegid())
    unshare_users()
    map_single_user(uid=uid, outer_uid=outer.uid, gid=gid, outer_gid=outer.gid)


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
    if not _is_written("uid_map"):
        _write_setting("uid_map", f"{uid} {outer_uid} 1")
    if not _is_written("gid_map"):
        _write_setting("setgroups", "deny")  # the kernel's condition for an unprivileged gid_map
        _write_setting("gid_map", f"{gid} {outer_gid} 1")


def _is_written(map_name: str) -> bool:
    with open(f"/proc/self/{map_name}") as file:
        return bool(file.read())


def _write_setting(name: str, text: str) -> None:
    with open(f"/proc/self/{name}", "w") as file:
        file.write(text)
