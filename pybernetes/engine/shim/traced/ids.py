"""Handles the system calls about users, capabilities, the hostname and process 1.

Source: setreuid(2), capget(2), prctl(2).
"""

import errno
import struct
from collections.abc import Callable
from functools import partial
from socket import AF_NETLINK, SOL_SOCKET

from pybernetes.linux import prctl
from pybernetes.linux.capabilities import SETGID, SETPCAP, SETUID

from .credentials import ALL, CAPABILITY_COUNT, KEEP_CAPABILITIES, Ids
from .files import OWN_UID
from .root import Root
from .thread import Action, Rewrite, Thread, as_int

UNCHANGED = ID_MASK = 0xFFFFFFFF
ID_BYTES, GROUPS_MAX = 4, 65536
NAME_BYTES = 65
"""The size of each field of struct utsname; the second is the hostname."""
SENDER = struct.Struct("iII")
CAPABILITY_HEADER = struct.Struct("Ii")
WORDS_BY_VERSION = {0x19980330: 3, 0x20071026: 6, 0x20080522: 6}
"""The low words of the effective, permitted and inheritable sets come before their high words."""
GET_KEEPCAPS, GET_SECUREBITS, GET_NO_NEW_PRIVS, CAP_AMBIENT = 7, 27, 39, 47
IS_SET, RAISE, LOWER, CLEAR_ALL = range(1, 5)
"""What CAP_AMBIENT can do."""


def _old(kind: str, thread: Thread) -> tuple[Ids, bool]:
    """Return the "uids" or the "gids", and whether the thread may change them to any others."""
    is_free = thread.credentials.has(SETUID if kind == "uids" else SETGID)
    return getattr(thread.credentials, kind), is_free


def _set(kind: str, thread: Thread, new: Ids) -> None:
    old = thread.credentials
    thread.credentials = old.with_uids(new) if kind == "uids" else old._replace(gids=new)


def _change(kind: str, count: int, thread: Thread) -> Action:
    """Handle setuid, setreuid or setresuid, which take 1, 2 and 3 IDs, or the same for groups."""
    (old, is_free), given = _old(kind, thread), [x & ID_MASK for x in thread.arguments[:count]]
    if given == [UNCHANGED]:
        return -errno.EINVAL
    for_first = ((old.real, old.saved), old[:2], old[:3])[count - 1]
    is_own = given[0] in (*for_first, UNCHANGED) and {*given} <= {*old[:3], UNCHANGED}
    if not (is_free or is_own):
        return -errno.EPERM
    if count == 1:
        given = given * 3 if is_free else [UNCHANGED, given[0], UNCHANGED]
    elif count == 2:
        effective = old.effective if given[1] == UNCHANGED else given[1]
        is_saved = given[0] != UNCHANGED or given[1] not in (UNCHANGED, old.real)
        given.append(effective if is_saved else UNCHANGED)
    new = [was if now == UNCHANGED else now for was, now in zip(old, given, strict=False)]
    _set(kind, thread, Ids(new[0], new[1], new[2], new[1]))
    return 0


def _change_for_files(kind: str, thread: Thread) -> Action:
    (old, is_free), given = _old(kind, thread), thread.arguments[0] & ID_MASK
    if given != UNCHANGED and (is_free or given in old):
        _set(kind, thread, old._replace(files=given))
    return old.files


def _get_all(kind: str, thread: Thread) -> Action:
    for address, value in zip(thread.arguments[:3], _old(kind, thread)[0], strict=False):
        thread.write(address, struct.pack("I", value))
    return 0


def _getgroups(thread: Thread) -> Action:
    size, groups = as_int(thread.arguments[0]), thread.credentials.groups
    if size and size < len(groups):
        return -errno.EINVAL
    if size and groups:
        thread.write(thread.arguments[1], struct.pack(f"{len(groups)}I", *groups))
    return len(groups)


def _setgroups(thread: Thread) -> Action:
    if not thread.credentials.has(SETGID):
        return -errno.EPERM
    if not 0 <= (count := as_int(thread.arguments[0])) <= GROUPS_MAX:
        return -errno.EINVAL
    groups = memoryview(thread.read(thread.arguments[1], count * ID_BYTES)).cast("I")
    thread.credentials = thread.credentials._replace(groups=tuple(sorted(groups)))
    return 0


def _capget(thread: Thread) -> Action:
    version, pid = CAPABILITY_HEADER.unpack(thread.read(thread.arguments[0], 8))
    count, asked = WORDS_BY_VERSION.get(version), thread.all.get(pid or thread.tid)
    if not (count and asked and thread.arguments[1]):
        return None
    sets = asked.credentials.effective, asked.credentials.permitted, asked.credentials.inheritable
    words = [each >> shift & ID_MASK for shift in (0, 32) for each in sets]
    thread.write(thread.arguments[1], struct.pack(f"{count}I", *words[:count]))
    return 0


def _capset(thread: Thread) -> Action:
    version, pid = CAPABILITY_HEADER.unpack(thread.read(thread.arguments[0], 8))
    if not (count := WORDS_BY_VERSION.get(version)) or pid not in (0, thread.tid):
        return None  # the kernel refuses it
    words, old = (
        [*memoryview(thread.read(thread.arguments[1], 4 * count)).cast("I"), 0, 0, 0],
        thread.credentials,
    )
    effective, permitted, inheritable = ((words[x] | words[x + 3] << 32) & ALL for x in range(3))
    addable = old.bounding & (ALL if old.has(SETPCAP) else old.permitted)
    is_raised = permitted & ~old.permitted or inheritable & ~(old.inheritable | addable)
    if is_raised or effective & ~permitted:
        return -errno.EPERM
    ambient = old.ambient & permitted & inheritable
    thread.credentials = old._replace(
        effective=effective, permitted=permitted, inheritable=inheritable, ambient=ambient
    )
    return 0


def _prctl(thread: Thread) -> Action:
    """Handle the options about privileges, and keep the process readable for the tracer."""
    option, value, old = as_int(thread.arguments[0]), thread.arguments[1], thread.credentials
    number = thread.arguments[2] if option == CAP_AMBIENT else value
    bit = 1 << number if 0 <= number < CAPABILITY_COUNT else 0
    if option in (prctl.CAPBSET_DROP, prctl.SET_SECUREBITS) and not old.has(SETPCAP):
        return -errno.EPERM
    if option in (prctl.CAPBSET_READ, prctl.CAPBSET_DROP, CAP_AMBIENT) and not bit:
        return -errno.EINVAL
    if (option, value) == (CAP_AMBIENT, RAISE) and not bit & old.permitted & old.inheritable:
        return -errno.EPERM
    answers = {
        prctl.CAPBSET_READ: int(bool(old.bounding & bit)),
        GET_KEEPCAPS: int(bool(old.secure_bits & KEEP_CAPABILITIES)),
        GET_SECUREBITS: old.secure_bits,
        GET_NO_NEW_PRIVS: int(old.no_new_privileges),
        prctl.SET_DUMPABLE: 0,
    }
    if option == prctl.CAPBSET_DROP:
        thread.credentials = old._replace(bounding=old.bounding & ~bit)
    elif option == prctl.SET_KEEPCAPS:
        kept = KEEP_CAPABILITIES if value else 0
        thread.credentials = old._replace(secure_bits=old.secure_bits & ~KEEP_CAPABILITIES | kept)
    elif option == prctl.SET_SECUREBITS:
        thread.credentials = old._replace(secure_bits=value)
    elif option == prctl.SET_NO_NEW_PRIVS and value == 1:
        thread.credentials = old._replace(no_new_privileges=True)
    elif (option, value) == (CAP_AMBIENT, IS_SET):
        return int(bool(old.ambient & bit))
    elif option == CAP_AMBIENT and value in (RAISE, LOWER, CLEAR_ALL):
        ambient = {RAISE: old.ambient | bit, LOWER: old.ambient & ~bit, CLEAR_ALL: 0}[value]
        thread.credentials = old._replace(ambient=ambient)
    else:
        return answers.get(option)
    return 0


def show_sender(thread: Thread, address: int) -> None:
    """Put the user into a socket peer's struct ucred; that of another tracer is the caller's."""
    pid, uid, _ = SENDER.unpack(thread.read(address, SENDER.size))
    if uid == OWN_UID:
        peer = thread.all.get(pid, thread).credentials
        thread.write(address, SENDER.pack(pid, peer.uids.effective, peer.gids.effective))


def _peer_credentials(thread: Thread) -> Action:
    def show_user(result: int) -> int:
        if result == 0:
            show_sender(thread, thread.arguments[3])
        return result

    return Rewrite({}, show_user) if as_int(thread.arguments[1]) == SOL_SOCKET else None


def _audit_socket(thread: Thread) -> Action:
    """Act as a kernel without auditing. PAM and sshd give up if root may not write to its log."""
    return -errno.EPROTONOSUPPORT if as_int(thread.arguments[0]) == AF_NETLINK else None


def uname(root: Root, thread: Thread) -> Action:
    """Report the container's hostname."""

    def rename(result: int) -> int:
        if result == 0:
            thread.write(thread.arguments[0] + NAME_BYTES, root.hostname.ljust(NAME_BYTES, b"\0"))
        return result

    return Rewrite({}, rename)


def kill(root: Root, thread: Thread) -> Action:
    """Send the signals for PID 1 to the container, and none to all of the host's."""
    if (pid := as_int(thread.arguments[0])) == -1:
        raise root.refusal("a signal for all processes")
    return Rewrite({0: root.container_pid}) if pid == 1 else None


def ptrace(root: Root, _thread: Thread) -> Action:
    """Refuse, since a thread can have only one tracer."""
    raise root.refusal("ptrace")


HANDLERS: dict[str, Callable[[Thread], Action]] = {
    "capget": _capget,
    "capset": _capset,
    "getegid": lambda thread: thread.credentials.gids.effective,
    "geteuid": lambda thread: thread.credentials.uids.effective,
    "getgid": lambda thread: thread.credentials.gids.real,
    "getuid": lambda thread: thread.credentials.uids.real,
    "getgroups": _getgroups,
    "getresgid": partial(_get_all, "gids"),
    "getresuid": partial(_get_all, "uids"),
    "getsockopt": _peer_credentials,
    "prctl": _prctl,
    "setfsgid": partial(_change_for_files, "gids"),
    "setfsuid": partial(_change_for_files, "uids"),
    "setgroups": _setgroups,
    "socket": _audit_socket,
    **{
        f"set{infix}{kind}": partial(_change, f"{kind}s", count)
        for count, infix in enumerate(("", "re", "res"), 1)
        for kind in ("uid", "gid")
    },
}
