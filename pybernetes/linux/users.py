"""User namespaces: for a pod that requests its own, and for rootless mode."""

import os
import pwd
import socket
from collections.abc import Sequence
from contextlib import suppress

from pybernetes.engine.shim.system import (
    CLONE_NEWIPC,
    CLONE_NEWNET,
    CLONE_NEWUSER,
    MS_BIND,
    StartError,
    call,
    mount,
)

USERS = 1 << 16
"""UIDs per pod, as in the kubelet."""


def create_for_pod(directory: str, first: int, client: socket.socket) -> int:
    """Create a pod's user namespace, mapped to the host UIDs from `first` on.

    It and its network and IPC namespaces are bind-mounted at `userns`, `netns` and `ipcns`. Sends
    `ok` to the client.
    """
    parent_socket, child_socket = socket.socketpair()
    pid = os.fork()
    if pid == 0:
        parent_socket.close()
        with suppress(OSError):  # the parent sees EOF if this fails
            for kinds in (CLONE_NEWUSER, CLONE_NEWNET | CLONE_NEWIPC):
                call("unshare", kinds)
                child_socket.sendall(b"1")
                child_socket.recv(1)
        os._exit(0)
    child_socket.close()
    try:
        if not parent_socket.recv(1):
            raise StartError("user namespaces are not available")
        for name in ("uid_map", "gid_map"):
            with open(f"/proc/{pid}/{name}", "w") as file:
                file.write(f"0 {first} {USERS}")
        parent_socket.sendall(b"1")
        if not parent_socket.recv(1):
            raise StartError("namespaces cannot be created inside a user namespace")
        for name in ("user", "net", "ipc"):
            path = f"{directory}/{name}ns"
            os.close(os.open(path, os.O_CREAT | os.O_WRONLY, 0o600))
            mount(f"/proc/{pid}/ns/{name}", path, None, MS_BIND)
    finally:
        parent_socket.close()
        os.waitpid(pid, 0)
    client.sendall(b"ok")
    return 0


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


def last_id(name: str) -> int:
    """Return the highest ID in this process's `uid_map` or `gid_map`."""
    with open(f"/proc/self/{name}") as file:
        return max(int(first) + int(count) for first, _, count in map(str.split, file)) - 1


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
        call("unshare", CLONE_NEWUSER)
    except OSError as error:
        raise StartError(
            "rootless images and volumes need unprivileged user namespaces, which are not"
            f" available: {os.strerror(error.errno or 0)}"
        ) from error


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
