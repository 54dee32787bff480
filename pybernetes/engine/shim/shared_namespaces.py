"""Creates the user and PID namespaces that several containers share.

A pod needs these for `hostUsers: false` and for `shareProcessNamespace`. Each public function runs
in a process of its own, which `server.py` forks for the request.
"""

import json
import os
import signal
import socket
from contextlib import suppress
from typing import NoReturn

from pybernetes.linux import capabilities, namespaces, prctl, users
from pybernetes.linux.mounting import MS, change, mount, pivoted

from ..spec import IDS_PER_NAMESPACE, StartError
from .namespaced.host_secrets import UNUSED_UID

YOUR_TURN = b"1"


def create_user_namespace(directory: str, *, first_user: int) -> None:
    """Create a user namespace with the host's IDs from `first_user` on. Raises StartError.

    That namespace, and network and IPC namespaces that it owns, are mounted on the files `userns`,
    `netns` and `ipcns` in the directory. A child creates them. It takes turns with this process,
    because the IDs can be mapped only from outside.
    """
    to_child, to_parent = socket.socketpair()
    pid = os.fork()
    if pid == 0:
        to_child.close()
        _unshare_in_turns(to_parent)
    to_parent.close()
    try:
        if not to_child.recv(len(YOUR_TURN)):
            raise StartError("user namespaces are not available")
        for name in ("uid_map", "gid_map"):
            with open(f"/proc/{pid}/{name}", "w") as file:
                file.write(f"0 {first_user} {IDS_PER_NAMESPACE}")
        to_child.sendall(YOUR_TURN)
        if not to_child.recv(len(YOUR_TURN)):
            raise StartError("namespaces cannot be created inside a user namespace")
        for kind in ("user", "net", "ipc"):
            path = f"{directory}/{kind}ns"
            os.close(os.open(path, os.O_CREAT | os.O_WRONLY, 0o600))
            mount(f"/proc/{pid}/ns/{kind}", path, flags=MS.BIND)
    finally:
        to_child.close()
        os.waitpid(pid, 0)


def _unshare_in_turns(parent: socket.socket) -> NoReturn:
    """Create the user namespace, and then the other two. Wait for the parent after each step."""
    with suppress(OSError):  # the parent then finds the socket closed
        for kinds in (namespaces.USER, namespaces.NET | namespaces.IPC):
            namespaces.unshare(kinds)
            parent.sendall(YOUR_TURN)
            parent.recv(len(YOUR_TURN))
    os._exit(0)


def hold_pid_namespace(client: socket.socket) -> None:
    """Fork the pause process of a new PID namespace, and wait until it exits.

    The client is sent the PID of the pause process as `first`, and the PID of this process as
    `shim`.
    """
    namespaces.unshare(namespaces.PID)
    pid = os.fork()
    if pid == 0:
        client.close()
        _be_pause_process()
    with client:
        client.sendall(json.dumps({"first": pid, "shim": os.getpid()}).encode())
    os.waitpid(pid, 0)


def _be_pause_process() -> NoReturn:
    prctl.set_name("pause")
    prctl.die_with_parent()
    _drop_mounts_and_privileges()
    prctl.die_with_parent()  # again, because changing the user clears it
    signal.signal(signal.SIGCHLD, signal.SIG_IGN)  # the kernel then reaps adopted orphans
    while True:
        signal.pause()


def _drop_mounts_and_privileges() -> None:
    """Give up what containers could otherwise reach through /proc/1."""
    last = users.last_ids()  # our user namespace may not map an ID as high as UNUSED_UID
    uid = min(UNUSED_UID, last.uid)
    gid = min(UNUSED_UID, last.gid)
    if users.may_set_groups():
        os.setgroups([])
    # Replace the root with an empty tmpfs.
    namespaces.unshare(namespaces.MOUNT)
    change("/", MS.REC | MS.PRIVATE)
    mount("tmpfs", "/tmp", "tmpfs", MS.RDONLY, "size=4k")
    with pivoted("/tmp"):
        capabilities.keep_after_exec(allowed=())
    os.setresgid(gid, gid, gid)
    os.setresuid(uid, uid, uid)
