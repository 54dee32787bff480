"""Handles the system calls chdir, chroot, getcwd and readlink for an emulated container.

Source: chdir(2), chroot(2), getcwd(2), readlink(2).
"""

import errno
import os
import stat
from functools import partial

from pybernetes.linux.capabilities import SYS_CHROOT
from pybernetes.linux.mounting import AT_FDCWD

from ..actions import Action, Rewrite, failure
from ..files import DELETED_SUFFIX, ResolvedFile
from ..root import Root
from ..thread import Thread, as_int
from .file_arguments import (
    DESCRIPTOR,
    PATH,
    PATH_AT_NOFOLLOW,
    PATH_NOFOLLOW,
    FileArgument,
    HandlerWithRoot,
    file_of_descriptor,
    find_file,
)

PROC_SELF_LINKS = (b"/proc/self", b"/proc/thread-self")
"""The thread must read these links itself, or they would name the tracer."""


def _require_searchable_directory(thread: Thread, file: ResolvedFile) -> None:
    if not stat.S_ISDIR(file.status.st_mode):
        raise failure(errno.ENOTDIR)
    file.require_access(thread.credentials, os.X_OK)


def _chdir(where: FileArgument, root: Root, thread: Thread) -> Action:
    directory, arguments = find_file(root, thread, where)
    _require_searchable_directory(thread, directory)
    if where is DESCRIPTOR:
        path = root.path_of_descriptor(thread, as_int(thread.arguments[0]))
    else:
        path = directory.path
    # A host directory may be mounted at several paths, and getcwd must report the one that was
    # used. So remember its mount point under AT_FDCWD, which stands for the working directory.
    thread.paths.opened_through[AT_FDCWD] = root.mount_point_of(path)
    return Rewrite(arguments)


def _chroot(root: Root, thread: Thread) -> Action:
    """Only record the new root directory. The tracer applies it when it resolves paths."""
    directory, _ = find_file(root, thread, PATH)
    _require_searchable_directory(thread, directory)
    if not thread.credentials.has(SYS_CHROOT):
        return -errno.EPERM
    thread.paths.chroot = directory.path
    return 0


def _getcwd(root: Root, thread: Thread) -> Action:
    buffer, buffer_size = thread.arguments[:2]
    link = b"/proc/%d/task/%d/cwd" % (thread.pid, thread.tid)
    path = thread.paths.strip_chroot(root.read_link(link, thread))
    # The kernel appends " (deleted)" to a removed directory. A real name may end like that too, so
    # the link count decides.
    if path.endswith(DELETED_SUFFIX) and file_of_descriptor(thread, AT_FDCWD).status.st_nlink == 0:
        return -errno.ENOENT
    terminated_path = path + b"\0"
    if len(terminated_path) > buffer_size:
        return -errno.ERANGE
    thread.write(buffer, terminated_path)
    return len(terminated_path)


def _readlink(where: FileArgument, root: Root, thread: Thread) -> Action:
    path_address, buffer, size_argument, *_ = thread.arguments[where.path_index :]
    if where is PATH_AT_NOFOLLOW and thread.read(path_address, 1) == b"\0":
        return None  # with an empty path, the descriptor is the symlink
    link, arguments = find_file(root, thread, where)
    if not stat.S_ISLNK(link.status.st_mode):
        return -errno.EINVAL
    buffer_size = as_int(size_argument)
    # Leave these cases to the kernel, which also reports the invalid size.
    if buffer_size <= 0 or link.path in PROC_SELF_LINKS:
        return Rewrite(arguments)
    target = root.read_link(link.path, thread)
    if link.host_path.startswith(b"/proc/"):
        # A link such as /proc/PID/cwd shows its target relative to the reader's chroot.
        target = thread.paths.strip_chroot(target)
    target = target[:buffer_size]
    thread.write(buffer, target)
    return len(target)


HANDLERS: dict[str, HandlerWithRoot] = {
    "chdir": partial(_chdir, PATH),
    "chroot": _chroot,
    "fchdir": partial(_chdir, DESCRIPTOR),
    "getcwd": _getcwd,
    "readlink": partial(_readlink, PATH_NOFOLLOW),
    "readlinkat": partial(_readlink, PATH_AT_NOFOLLOW),
}
