"""Creates the user and PID namespaces that several containers share."""

import os
import signal
import socket
from contextlib import suppress

from pybernetes.linux import capabilities, namespaces, prctl, users
from pybernetes.linux.mounting import MS, change, mount, pivoted

from ..spec import USERS, StartError
from .host import NOBODY


def create_users(directory: str, first: int, client: socket.socket) -> int:
    """Create a user namespace, mapped to the host UIDs from `first` on.

    It and its network and IPC namespaces are bind-mounted at `userns`, `netns` and `ipcns`. Sends
    `ok` to the client.
    """
    parent_socket, child_socket = socket.socketpair()
    pid = os.fork()
    if pid == 0:
        parent_socket.close()
        with suppress(OSError):  # the parent sees EOF if this fails
            for kinds in (namespaces.USER, namespaces.NET | namespaces.IPC):
                namespaces.unshare(kinds)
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
            mount(f"/proc/{pid}/ns/{name}", path, flags=MS.BIND)
    finally:
        parent_socket.close()
        os.waitpid(pid, 0)
    client.sendall(b"ok")
    return 0


def pause(client: socket.socket) -> int:
    """Fork PID 1 of a new namespace, which only reaps orphans; send its PID, and wait for it."""
    namespaces.unshare(namespaces.PID)
    pid = os.fork()
    if pid == 0:
        client.close()
        prctl.set_name("pause")
        prctl.die_with_parent()
        drop_privileges()
        signal.signal(signal.SIGCHLD, signal.SIG_IGN)  # the kernel then reaps adopted orphans
        while True:
            signal.pause()
    client.sendall(b'{"first": %d, "shim": %d}' % (pid, os.getpid()))
    client.close()
    os.waitpid(pid, 0)
    return 0


def drop_privileges() -> None:
    """Drop all mounts and privileges, which containers could otherwise reach through /proc."""
    uid, gid = (min(NOBODY, last) for last in users.last_ids())
    if users.may_set_groups():
        os.setgroups([])
    namespaces.unshare(namespaces.MOUNT)
    change("/", MS.REC | MS.PRIVATE)
    mount("tmpfs", "/tmp", "tmpfs", MS.RDONLY, "size=4k")
    with pivoted("/tmp"):
        capabilities.keep_after_exec(())
    os.setresgid(gid, gid, gid)
    os.setresuid(uid, uid, uid)
    prctl.die_with_parent()  # again, because changing the user clears it
