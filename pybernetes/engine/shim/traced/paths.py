"""Handles the system calls that open, create and remove files, or that work with paths."""

import errno
import os
import stat
from collections.abc import Callable
from functools import partial
from typing import NamedTuple

from pybernetes.linux.capabilities import DAC_OVERRIDE, FOWNER, SYS_CHROOT
from pybernetes.linux.memory_files import memory_file
from pybernetes.linux.mounting import AT_FDCWD

from . import proc
from .files import File, claim
from .layers import DELETED
from .root import Root
from .thread import Action, Rewrite, Thread, Value, as_int, failure

AT_SYMLINK_NOFOLLOW, AT_SYMLINK_FOLLOW, AT_EMPTY_PATH = 0x100, 0x400, 0x1000
IN_DONT_FOLLOW = 0x2000000
ACCESS = (os.R_OK, os.W_OK, os.R_OK | os.W_OK, os.R_OK | os.W_OK)
"""What each access mode of open(2) needs."""
Handler = Callable[[Root, Thread], Action]


class Name(NamedTuple):
    """How a call names a file. Its first three fields are positions of arguments."""

    path: int
    directory: int | None = None
    flags: int | None = None
    follows: bool = True
    reversed_by: int = AT_SYMLINK_NOFOLLOW
    """The flag that reverses `follows`."""


def at(path: int, flags: int | None = None) -> Name:
    """Return the name of a path that follows the descriptor of its directory."""
    return Name(path, path - 1, flags)


PATH, LINK, DESCRIPTOR = Name(0), Name(0, follows=False), Name(0, 0)
"""The first argument, as for stat, lstat and fstat."""


def find(
    root: Root, thread: Thread, name: Name, *, follow: bool = True, is_entry: bool = False
) -> tuple[File, dict[int, Value]]:
    """Return the file that a call names, and the arguments that lead there. Raises OSError.

    `is_entry` is for a call that adds the name to its directory, or removes it.
    """
    arguments = thread.arguments
    directory = AT_FDCWD if name.directory is None else as_int(arguments[name.directory])
    flags = 0 if name.flags is None else arguments[name.flags]
    has_path = name is not DESCRIPTOR and (arguments[name.path] or not flags & AT_EMPTY_PATH)
    if not (given := thread.read_path(arguments[name.path]) if has_path else b""):
        if has_path and not flags & AT_EMPTY_PATH:
            raise failure(errno.ENOENT)
        return descriptor(thread, directory), {}
    start = None if given.startswith(b"/") else root.path_of(thread, directory)
    follow = follow and not is_entry and name.follows != bool(flags & name.reversed_by)
    whole = given.rstrip(b"/") or given
    file = root.resolve(whole if is_entry else given, thread, start, follow=follow)
    is_dots = whole.rpartition(b"/")[2] in (b".", b"..")
    host = file.host + (b"/." if is_dots else b"/" if whole != given else b"")
    is_same = host == (given if start is None else root.on_host(start) + b"/" + given)
    return file, {} if is_same else {name.path: host}


def descriptor(thread: Thread, number: int) -> File:
    """Return the file of a descriptor or of AT_FDCWD. Raises OSError."""
    link = thread.link(number)
    try:
        return File(link, link, os.stat(link), is_descriptor=True)
    except FileNotFoundError as error:
        raise failure(errno.EBADF) from error


def require_new(root: Root, thread: Thread, file: File) -> File:
    """Return the directory of a file that a thread may create. Raises OSError."""
    if file.found:
        raise failure(errno.EEXIST)
    root.require_writable(file, thread)
    (directory := file.parent()).require(thread.credentials, os.W_OK | os.X_OK)
    return directory


def _require_removable(root: Root, thread: Thread, file: File) -> None:
    user = thread.credentials
    if file.path in root.mounts:
        raise failure(errno.EBUSY)
    root.require_writable(file, thread)
    if file.found and not (user.has(DAC_OVERRIDE) and user.has(FOWNER)):
        (directory := file.parent()).require(user, os.W_OK | os.X_OK)
        is_sticky = directory.info.st_mode & stat.S_ISVTX
        if is_sticky and not any(user.owns(each.seen_by(user)) for each in (file, directory)):
            raise failure(errno.EPERM)


def _make(name: Name, root: Root, thread: Thread) -> Action:
    file, arguments = find(root, thread, name, is_entry=True)
    directory = require_new(root, thread, file)

    def record(result: int) -> int:
        if result == 0:
            claim(file.host, thread.credentials, directory)
        return result

    return Rewrite(arguments, record)


def _symlink(name: Name, root: Root, thread: Thread) -> Action:
    file, arguments = find(root, thread, name, is_entry=True)
    require_new(root, thread, file)
    return Rewrite(arguments)


def _link(old: Name, new: Name, root: Root, thread: Thread) -> Action:
    source, arguments = find(root, thread, old)
    file, more = find(root, thread, new, is_entry=True)
    require_new(root, thread, file)
    if not source.is_descriptor and root.mount_point(source.path) != root.mount_point(file.path):
        raise failure(errno.EXDEV if source.found else errno.ENOENT)
    return Rewrite({**arguments, **more, **_changed(root, thread, source, old)})


def _remove(name: Name, root: Root, thread: Thread) -> Action:
    file, arguments = find(root, thread, name, is_entry=True)
    _require_removable(root, thread, file)
    return Rewrite(arguments) if file.found else -errno.ENOENT


def _rename(old: Name, new: Name, root: Root, thread: Thread) -> Action:
    source, arguments = find(root, thread, old, is_entry=True)
    target, more = find(root, thread, new, is_entry=True)
    directories = [each.path.rpartition(b"/")[0] for each in (source, target)]
    if len({*map(root.mount_point, directories)}) > 1:
        raise failure(errno.EXDEV)
    _require_removable(root, thread, source)
    is_directory = stat.S_ISDIR(source.info.st_mode)
    (_require_removable if target.found else require_new)(root, thread, target)
    is_possible = not target.found or stat.S_ISDIR(target.info.st_mode)
    if is_directory and is_possible and directories[0] != directories[1]:  # its `..` changes
        source.require(thread.credentials, os.W_OK)
    return Rewrite({**arguments, **more})


def _changed(root: Root, thread: Thread, file: File, name: Name) -> dict[int, Value]:
    """Prepare a file for a change, and return the argument for it if that is another path."""
    own = root.changeable(file, thread)
    return {} if own.host == file.host else {name.path: own.host}


def _written(
    root: Root, thread: Thread, file: File, name: Name, *, is_replaced: bool = False
) -> dict[int, Value]:
    """Like `_changed`, for its content. Readers of a layer's file would never see that."""
    if root.shared.readers(file.host, file.info) - ({thread.pid} if is_replaced else set()):
        what = f"writing to {os.fsdecode(file.path)!r} while the image's copy is open"
        raise root.refusal(what, errno.ETXTBSY)
    return _changed(root, thread, file, name) if stat.S_ISREG(file.info.st_mode) else {}


def _truncate(root: Root, thread: Thread) -> Action:
    file, arguments = find(root, thread, PATH)
    file.require(thread.credentials, os.W_OK)
    return Rewrite(arguments | _written(root, thread, file, PATH))


def _open(name: Name, root: Root, thread: Thread, flags: int | None = None) -> Action:
    flags = thread.arguments[name.path + 1] if flags is None else flags
    flags &= os.O_PATH | os.O_NOFOLLOW if flags & os.O_PATH else -1
    is_new = flags & os.O_CREAT and flags & os.O_EXCL
    file, arguments = find(root, thread, name, follow=not (is_new or flags & os.O_NOFOLLOW))
    user, directory = thread.credentials, None
    if is_new or (flags & os.O_CREAT and not file.found):
        directory = require_new(root, thread, file)
    elif not file.found:
        return -errno.ENOENT
    elif flags & os.O_DIRECTORY and not stat.S_ISDIR(file.info.st_mode):
        return -errno.ENOTDIR
    elif flags & os.O_TMPFILE == os.O_TMPFILE:
        (directory := root.changeable(file, thread)).require(user, os.W_OK | os.X_OK)
    elif file.path.startswith(b"/proc/") and (text := proc.substitute(root, thread, file.path)):
        thread.held = memory_file("proc")
        os.write(thread.held, text)
        copy = b"/proc/%d/fd/%d" % (os.getpid(), thread.held)
        return Rewrite({name.path: copy, name.path + 1: flags & ~os.O_NOFOLLOW})
    elif not flags & os.O_PATH:
        wanted = ACCESS[flags & os.O_ACCMODE] | (os.W_OK if flags & os.O_TRUNC else 0)
        if wanted & os.W_OK and stat.S_ISDIR(file.info.st_mode):
            return -errno.EISDIR
        if wanted & os.W_OK and stat.S_ISREG(file.info.st_mode):
            root.require_writable(file, thread)
        file.require(user, wanted)
        if wanted & os.W_OK:
            arguments |= _written(root, thread, file, name, is_replaced=bool(flags & os.O_TRUNC))
    mount = root.mount_point(file.path) if root.overlapping else b""
    if not (directory or mount in root.overlapping):
        return Rewrite(arguments)

    def record(result: int) -> int:
        if result >= 0 and directory:
            claim(thread.link(result), user, directory)
        if result >= 0 and mount in root.overlapping:
            thread.view.mounts.pop(result, None)  # the latest serves the duplicates of descriptors
            thread.view.mounts[result] = mount
        return result

    return Rewrite(arguments, record)


def _directory(root: Root, thread: Thread, name: Name) -> tuple[bytes, dict[int, Value]]:
    """Return the path of a directory that a thread may enter, and the arguments for it."""
    file, arguments = find(root, thread, name)
    if not stat.S_ISDIR(file.info.st_mode):
        raise failure(errno.ENOTDIR)
    file.require(thread.credentials, os.X_OK)
    is_given = name is DESCRIPTOR
    return root.path_of(thread, as_int(thread.arguments[0])) if is_given else file.path, arguments


def _chdir(name: Name, root: Root, thread: Thread) -> Action:
    path, arguments = _directory(root, thread, name)
    thread.view.mounts[AT_FDCWD] = root.mount_point(path)
    return Rewrite(arguments)


def _chroot(root: Root, thread: Thread) -> Action:
    path, _ = _directory(root, thread, PATH)
    if not thread.credentials.has(SYS_CHROOT):
        return -errno.EPERM
    thread.view.root = path
    return 0


def _watch(root: Root, thread: Thread) -> Action:
    """Handle inotify_add_watch. A layer's file would never change."""
    follow = not thread.arguments[2] & IN_DONT_FOLLOW
    file, arguments = find(root, thread, Name(1), follow=follow)
    file.require(thread.credentials, os.R_OK)
    is_copied = root.is_shared(file) and not root.is_read_only(file.path)
    return Rewrite(arguments | _changed(root, thread, file, Name(1)) if is_copied else arguments)


def _statfs(root: Root, thread: Thread) -> Action:
    """Report the host's /dev/shm, because glibc before 2.34 insists on a tmpfs there."""
    file, arguments = find(root, thread, PATH)
    return Rewrite({0: file.path} if file.path == b"/dev/shm" else arguments)


def _readlink(name: Name, root: Root, thread: Thread) -> Action:
    if name.directory is not None and thread.read(thread.arguments[name.path], 1) == b"\0":
        return None  # the link is the descriptor
    file, arguments = find(root, thread, name, follow=False)
    if not stat.S_ISLNK(file.info.st_mode):
        return -errno.EINVAL
    buffer, size = thread.arguments[name.path + 1], as_int(thread.arguments[name.path + 2])
    if size <= 0 or file.path in (b"/proc/self", b"/proc/thread-self"):
        return Rewrite(arguments)
    target = root.read_link(file.path, thread)
    target = (thread.view.shown(target) if file.host.startswith(b"/proc/") else target)[:size]
    thread.write(buffer, target)
    return len(target)


def _getcwd(root: Root, thread: Thread) -> Action:
    path = thread.view.shown(
        root.read_link(b"/proc/%d/task/%d/cwd" % (thread.pid, thread.tid), thread)
    )
    if path.endswith(DELETED) and not descriptor(thread, AT_FDCWD).info.st_nlink:
        raise failure(errno.ENOENT)
    if len(path) >= thread.arguments[1]:
        raise failure(errno.ERANGE)
    thread.write(thread.arguments[0], path + b"\0")
    return len(path) + 1


HANDLERS: dict[str, Handler] = {
    **dict.fromkeys(("mkdir", "mknod"), partial(_make, PATH)),
    **dict.fromkeys(("mkdirat", "mknodat"), partial(_make, at(1))),
    **dict.fromkeys(("rmdir", "unlink"), partial(_remove, PATH)),
    **dict.fromkeys(("renameat", "renameat2"), partial(_rename, at(1), at(3))),
    "chdir": partial(_chdir, PATH),
    "chroot": _chroot,
    "creat": partial(_open, PATH, flags=os.O_CREAT | os.O_WRONLY | os.O_TRUNC),
    "fchdir": partial(_chdir, DESCRIPTOR),
    "getcwd": _getcwd,
    "inotify_add_watch": _watch,
    "link": partial(_link, LINK, Name(1)),
    "linkat": partial(_link, Name(1, 0, 4, False, AT_SYMLINK_FOLLOW), at(3)),
    "open": partial(_open, PATH),
    "openat": partial(_open, at(1)),
    "readlink": partial(_readlink, PATH),
    "readlinkat": partial(_readlink, at(1)),
    "rename": partial(_rename, PATH, Name(1)),
    "statfs": _statfs,
    "symlink": partial(_symlink, Name(1)),
    "symlinkat": partial(_symlink, at(2)),
    "truncate": _truncate,
    "unlinkat": partial(_remove, at(1)),
}
