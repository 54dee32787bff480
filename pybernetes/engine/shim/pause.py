"""The pause process: PID 1 of a pod's shared PID namespace, which only reaps orphans."""

import os
import signal
import socket

from pybernetes.linux import users

from .confine import retain_only
from .system import (
    CLONE_NEWNS,
    CLONE_NEWPID,
    MNT_DETACH,
    MS_PRIVATE,
    MS_RDONLY,
    MS_REC,
    PR_SET_PDEATHSIG,
    call,
    libc,
    mount,
    pivot_root,
)

NOBODY = 65535


def pause(client: socket.socket) -> int:
    """Fork the pause process, send its PID to the client, and wait for it to exit."""
    call("unshare", CLONE_NEWPID)
    pid = os.fork()
    if pid == 0:
        client.close()
        libc.prctl(PR_SET_PDEATHSIG, signal.SIGKILL)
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
    uid, gid = min(NOBODY, users.last_id("uid_map")), min(NOBODY, users.last_id("gid_map"))
    if users.may_set_groups():
        os.setgroups([])
    call("unshare", CLONE_NEWNS)
    mount(None, "/", None, MS_REC | MS_PRIVATE)
    mount("tmpfs", "/tmp", "tmpfs", MS_RDONLY, "size=4k")
    os.fchdir(pivot_root("/tmp"))
    call("umount2", b".", MNT_DETACH)
    os.chdir("/")
    retain_only(())
    os.setresgid(gid, gid, gid)
    os.setresuid(uid, uid, uid)
    libc.prctl(PR_SET_PDEATHSIG, signal.SIGKILL)  # again, because changing the user clears it
