"""Handles the system calls that name files."""

import errno
import os
import struct
from collections.abc import Callable
from functools import partial
from typing import NamedTuple

from pybernetes.linux.mounting import (
    AT_FDCWD,
)

from .kernel import CPU
from .root import Root
from .thread import Action, Rewrite, Thread, Value, as_int, failure

READ, CHANGE, CHECK, CREATE, REMOVE = range(5)
"""What a call does with a path. CHECK needs the right to change it, but changes nothing."""
AT_SYMLINK_NOFOLLOW, AT_SYMLINK_FOLLOW, IN_DONT_FOLLOW = 0x100, 0x400, 0x2000000
STATX_OWNER_AT = 20
OWNER = struct.Struct("II")
OWN_UID = os.geteuid()


class Name(NamedTuple):
    """How a call takes a path. Its fields that are numbers are positions of arguments."""

    path: int
    use: int = READ
    directory: int | None = None
    follows: bool = True
    flag: tuple[int, int] | None = None
    """The argument and its bit that reverse `follows`."""


def _at(path: int, use: int = READ, flags: int | None = None) -> Name:
    return Name(path, use, path - 1, flag=None if flags is None else (flags, AT_SYMLINK_NOFOLLOW))


NAMES: dict[str, tuple[Name, ...]] = {
    **dict.fromkeys(("chdir", "getxattr", "listxattr"), (Name(0),)),
    **dict.fromkeys(("lgetxattr", "llistxattr"), (Name(0, follows=False),)),
    **dict.fromkeys(("chmod", "creat", "truncate", "utime", "utimes"), (Name(0, CHANGE),)),
    **dict.fromkeys(("setxattr", "removexattr"), (Name(0, CHANGE),)),
    **dict.fromkeys(("lsetxattr", "lremovexattr"), (Name(0, CHANGE, follows=False),)),
    **dict.fromkeys(("mkdir", "mknod"), (Name(0, CREATE),)),
    **dict.fromkeys(("mkdirat", "mknodat"), (_at(1, CREATE),)),
    **dict.fromkeys(("rmdir", "unlink"), (Name(0, REMOVE),)),
    **dict.fromkeys(("fchmodat", "futimesat"), (_at(1, CHANGE),)),
    **dict.fromkeys(("fchmodat2", "utimensat"), (_at(1, CHANGE, 3),)),
    **dict.fromkeys(("renameat", "renameat2"), (_at(1, REMOVE), _at(3, REMOVE))),
    "inotify_add_watch": (Name(1, flag=(2, IN_DONT_FOLLOW)),),
    "link": (Name(0, CHANGE, follows=False), Name(1, CREATE)),
    "linkat": (Name(1, CHANGE, 0, follows=False, flag=(4, AT_SYMLINK_FOLLOW)), _at(3, CREATE)),
    "rename": (Name(0, REMOVE), Name(1, REMOVE)),
    "symlink": (Name(1, CREATE),),
    "symlinkat": (_at(2, CREATE),),
    "unlinkat": (_at(1, REMOVE),),
}
"""The calls that need nothing but other paths."""


def absolute(root: Root, thread: Thread, path: bytes, directory: int = AT_FDCWD) -> bytes:
    """Return a path that may be relative to a descriptor as an absolute one. Raises OSError."""
    if path.startswith(b"/"):
        return path
    link = b"cwd" if directory == AT_FDCWD else b"fd/%d" % directory
    try:
        start = os.readlink(b"/proc/%d/%s" % (thread.tid, link))
    except FileNotFoundError as error:
        raise failure(errno.EBADF) from error
    if not start.startswith(b"/"):
        raise failure(errno.ENOTDIR)
    return root.in_container(start) + b"/" + path


def _find(root: Root, thread: Thread, name: Name) -> tuple[bytes, bytes] | None:
    """Return an argument's resolved path, and its ending; None if it is empty."""
    arguments = thread.arguments
    if not (given := arguments[name.path] and thread.read_path(arguments[name.path])):
        return None
    directory = AT_FDCWD if name.directory is None else as_int(arguments[name.directory])
    follows = name.follows != bool(name.flag and arguments[name.flag[0]] & name.flag[1])
    whole = absolute(root, thread, given, directory)
    if name.use in (CREATE, REMOVE):
        whole, follows = whole.rstrip(b"/"), False
    ending = b"/." if whole.endswith((b"/.", b"/..")) else b"/" if given.endswith(b"/") else b""
    return root.resolve(whole, thread.pid, follow=follows), ending


def _translate(root: Root, thread: Thread, *names: Name) -> dict[int, Value]:
    """Return the arguments with the host's paths. Raises OSError where a mount would refuse."""
    arguments: dict[int, Value] = {}
    mounts = set()
    for name in names:
        if (found := _find(root, thread, name)) is None:
            if name.use == CHANGE and name.directory is not None and (own := _own(root, thread)):
                arguments[name.path] = own
            continue
        path, ending = found
        host = root.on_host(path)
        if name.use != READ:
            mounts.add(root.mount_point(path))
            if name.use == REMOVE and path in mounts:
                raise failure(errno.EBUSY)
            if root.is_read_only(path):
                exists = name.use == CREATE and os.path.lexists(host)
                raise failure(errno.EEXIST if exists else errno.EROFS)
        if name.use == CHANGE and root.shared.has(host, follow=host.startswith(b"/proc/")):
            host = root.shared.copy_up(host)
        arguments[name.path] = host + ending
    if len(mounts) > 1 and names[0].use == REMOVE:
        raise failure(errno.EXDEV)
    return arguments


def _own(root: Root, thread: Thread) -> bytes | None:
    """If the descriptor in the first argument is a layer's file, return the path of its copy."""
    link = b"/proc/%d/fd/%d" % (thread.tid, as_int(thread.arguments[0]))
    return root.shared.copy_up(link) if root.shared.has(link) else None


def _fchmod(root: Root, thread: Thread) -> Action:
    if own := _own(root, thread):
        os.chmod(own, thread.arguments[1] & 0o7777)
    return 0 if own else None


def _statfs(root: Root, thread: Thread) -> Action:
    """Report the host's /dev/shm, because glibc before 2.34 insists on a tmpfs there."""
    is_shm = thread.read_path(thread.arguments[0]).rstrip(b"/") == b"/dev/shm"
    return None if is_shm else Rewrite(_translate(root, thread, Name(0)))


def _chroot(root: Root, thread: Thread) -> Action:
    """Allow only `/`, with which entry points switch users: `chroot --userspec=USER /`."""
    return -errno.EPERM if (_find(root, thread, Name(0)) or b"/")[0] else 0


def _plain(names: tuple[Name, ...], root: Root, thread: Thread) -> Action:
    return Rewrite(_translate(root, thread, *names))


def _open(name: Name, root: Root, thread: Thread) -> Action:
    flags = thread.arguments[name.path + 1]
    if flags & os.O_CREAT and flags & os.O_EXCL:
        name = name._replace(use=CREATE)
    elif flags & (os.O_WRONLY | os.O_RDWR | os.O_TRUNC):
        name = name._replace(use=CHANGE)
    elif flags & os.O_CREAT:
        name = name._replace(use=CHECK)
    return Rewrite(_translate(root, thread, name._replace(follows=not flags & os.O_NOFOLLOW)))


def _access(name: Name, root: Root, thread: Thread) -> Action:
    use = CHECK if thread.arguments[name.path + 1] & os.W_OK else READ
    return Rewrite(_translate(root, thread, name._replace(use=use)))


def _stat(names: tuple[Name, ...], buffer: int, offset: int, root: Root, thread: Thread) -> Action:
    """Report the files of the node's user as the caller's."""

    def show_owner(result: int) -> int:
        address = thread.arguments[buffer] + offset
        if result == 0 and OWNER.unpack(thread.read(address, OWNER.size))[0] == OWN_UID:
            thread.write(address, OWNER.pack(thread.uids[1], thread.gids[1]))
        return result

    return Rewrite(_translate(root, thread, *names), show_owner)


def _chown(names: tuple[Name, ...], root: Root, thread: Thread) -> Action:
    """Change no owner, since every file is shown as the caller's."""
    for host in _translate(root, thread, *names).values():
        assert isinstance(host, bytes)
        os.lstat(host)
    return 0


def _readlink(name: Name, root: Root, thread: Thread) -> Action:
    found = _find(root, thread, name._replace(follows=False))
    if found is None or found[0] in (b"/proc/self", b"/proc/thread-self"):
        return None
    buffer, size = thread.arguments[name.path + 1 : name.path + 3]
    target = root.read_link(found[0])[: max(0, as_int(size))]
    thread.write(buffer, target)
    return len(target)


def _getcwd(root: Root, thread: Thread) -> Action:
    path = root.read_link(b"/proc/%d/cwd" % thread.tid)
    os.stat(root.on_host(path))  # it may have been deleted
    if len(path) >= thread.arguments[1]:
        raise failure(errno.ERANGE)
    thread.write(thread.arguments[0], path + b"\0")
    return len(path) + 1


HANDLERS: dict[str, Callable[[Root, Thread], Action]] = {
    **{call: partial(_plain, names) for call, names in NAMES.items()},
    "access": partial(_access, Name(0)),
    "faccessat": partial(_access, _at(1)),
    "faccessat2": partial(_access, _at(1, flags=3)),
    "chown": partial(_chown, (Name(0, CHECK),)),
    "fchown": partial(_chown, ()),
    "fchownat": partial(_chown, (_at(1, CHECK, 4),)),
    "lchown": partial(_chown, (Name(0, CHECK, follows=False),)),
    "chroot": _chroot,
    "fchmod": _fchmod,
    **dict.fromkeys(("fremovexattr", "fsetxattr"), lambda *x: -errno.ENOTSUP if _own(*x) else None),
    "getcwd": _getcwd,
    "open": partial(_open, Name(0)),
    "openat": partial(_open, _at(1)),
    "readlink": partial(_readlink, Name(0)),
    "readlinkat": partial(_readlink, _at(1)),
    "fstat": partial(_stat, (), 1, CPU.owner_at),
    "lstat": partial(_stat, (Name(0, follows=False),), 1, CPU.owner_at),
    "newfstatat": partial(_stat, (_at(1, flags=3),), 2, CPU.owner_at),
    "stat": partial(_stat, (Name(0),), 1, CPU.owner_at),
    "statfs": _statfs,
    "statx": partial(_stat, (_at(1, flags=2),), 4, STATX_OWNER_AT),
}
