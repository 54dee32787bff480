"""Handles the system calls about users, the hostname and process 1.

A container's users exist only in the tracer: for the kernel, every process is the node's user.
Source: credentials(7), setreuid(2).
"""

import errno
import struct
from collections.abc import Callable
from functools import partial
from socket import SOL_SOCKET

from pybernetes.linux import prctl

from .paths import OWN_UID
from .thread import Action, Ids, Rewrite, Thread, as_int

UNCHANGED = ID_MASK = 0xFFFFFFFF
ID_BYTES, GROUPS_MAX = 4, 65536
NAME_BYTES = 65
"""The size of each field of struct utsname; the second is the hostname."""
CREDENTIALS = struct.Struct("iII")


def _change(kind: str, count: int, thread: Thread) -> Action:
    """Handle setuid, setreuid or setresuid, which take 1, 2 and 3 IDs, or the same for groups."""
    old: Ids = getattr(thread, kind)
    given = [each & ID_MASK for each in thread.arguments[:count]]
    is_root = thread.uids[1] == 0 or thread.keeps_capabilities
    if not (is_root or {*given} <= {*old, UNCHANGED}):
        return -errno.EPERM
    if count == 1:
        given = given * 3 if is_root else [UNCHANGED, given[0], UNCHANGED]
    elif count == 2:
        effective = old[1] if given[1] == UNCHANGED else given[1]
        is_saved = given[0] != UNCHANGED or given[1] not in (UNCHANGED, old[0])
        given.append(effective if is_saved else UNCHANGED)
    new = tuple(was if now == UNCHANGED else now for was, now in zip(old, given, strict=True))
    setattr(thread, kind, new)
    return 0


def _get_all(kind: str, thread: Thread) -> Action:
    for address, value in zip(thread.arguments, getattr(thread, kind), strict=False):
        thread.write(address, struct.pack("I", value))
    return 0


def _getgroups(thread: Thread) -> Action:
    size, count = as_int(thread.arguments[0]), len(thread.groups) // ID_BYTES
    if size and size < count:
        return -errno.EINVAL
    if size and count:
        thread.write(thread.arguments[1], thread.groups)
    return count


def _setgroups(thread: Thread) -> Action:
    if thread.uids[1] != 0 and not thread.keeps_capabilities:
        return -errno.EPERM
    if not 0 <= (count := as_int(thread.arguments[0])) <= GROUPS_MAX:
        return -errno.EINVAL
    thread.groups = thread.read(thread.arguments[1], count * ID_BYTES) if count else b""
    return 0


def _prctl(thread: Thread) -> Action:
    """Keep the process readable for the tracer, and let its root drop what it never had."""
    if (option := as_int(thread.arguments[0])) == prctl.SET_KEEPCAPS and thread.uids[1] == 0:
        thread.keeps_capabilities = bool(thread.arguments[1])
    return 0 if option in (prctl.SET_DUMPABLE, prctl.CAPBSET_DROP, prctl.SET_SECUREBITS) else None


def _peer_credentials(thread: Thread) -> Action:
    """Report the user of a socket's peer; that of another tracer is shown as the caller's."""

    def show_user(result: int) -> int:
        if result == 0:
            pid, uid, _ = CREDENTIALS.unpack(thread.read(thread.arguments[3], CREDENTIALS.size))
            if uid == OWN_UID:
                peer = thread.all.get(pid, thread)
                thread.write(thread.arguments[3], CREDENTIALS.pack(pid, peer.uids[1], peer.gids[1]))
        return result

    return Rewrite({}, show_user) if as_int(thread.arguments[1]) == SOL_SOCKET else None


def uname(hostname: bytes, thread: Thread) -> Action:
    """Report the container's hostname."""

    def rename(result: int) -> int:
        if result == 0:
            thread.write(thread.arguments[0] + NAME_BYTES, hostname.ljust(NAME_BYTES, b"\0"))
        return result

    return Rewrite({}, rename)


def kill(container_pid: int, thread: Thread) -> Action:
    """Send the signals for PID 1 to the container, and none to all of the host's."""
    pid = as_int(thread.arguments[0])
    return Rewrite({0: container_pid}) if pid == 1 else -errno.EPERM if pid == -1 else None


HANDLERS: dict[str, Callable[[Thread], Action]] = {
    "capset": lambda _thread: 0,
    "getegid": lambda thread: thread.gids[1],
    "geteuid": lambda thread: thread.uids[1],
    "getgid": lambda thread: thread.gids[0],
    "getuid": lambda thread: thread.uids[0],
    "getgroups": _getgroups,
    "getresgid": partial(_get_all, "gids"),
    "getresuid": partial(_get_all, "uids"),
    "getsockopt": _peer_credentials,
    "prctl": _prctl,
    "setgroups": _setgroups,
    **{
        f"set{infix}{kind}": partial(_change, f"{kind}s", count)
        for count, infix in enumerate(("", "re", "res"), 1)
        for kind in ("uid", "gid")
    },
}
