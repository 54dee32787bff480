"""Handles the calls that reach a file's content: open, truncate and inotify_add_watch.

Reads and writes are not traced, so a layer's file is copied as soon as it is opened for writing.

Source: open(2), truncate(2), inotify(7).
"""

import errno
import os
import stat
from functools import partial

from pybernetes.linux.memory_files import memory_file

from ..actions import Action, NewArguments, Rewrite, failure
from ..files import ResolvedFile, record_creator
from ..proc_files import emulated_content
from ..root import Root
from ..thread import Thread
from .entries import CHANGE_ENTRIES, require_creatable
from .file_arguments import (
    PATH,
    PATH_AT,
    SECOND_PATH,
    FileArgument,
    Follow,
    HandlerWithRoot,
    copy_up_and_redirect,
    find_file,
)

IN_DONT_FOLLOW = 0x2000000
WRITE_FLAGS = os.O_WRONLY | os.O_RDWR | os.O_TRUNC
ACCESS_BY_OPEN_MODE = {
    os.O_RDONLY: os.R_OK,
    os.O_WRONLY: os.W_OK,
    os.O_RDWR: os.R_OK | os.W_OK,
    os.O_ACCMODE: os.R_OK | os.W_OK,  # Linux's mode for a descriptor that serves only ioctl
}


def _open(where: FileArgument, root: Root, thread: Thread, flags: int | None = None) -> Action:
    """Check an open call as the kernel would in a container, and redirect it to the host's file.

    `flags` is given for creat(2), which has no such argument.
    """
    if flags is None:
        flags = thread.arguments[where.path_index + 1]
    if flags & os.O_PATH:  # such a call neither creates a file nor reaches its content
        flags &= os.O_PATH | os.O_NOFOLLOW
    must_be_new = flags & os.O_CREAT and flags & os.O_EXCL
    if must_be_new or flags & os.O_NOFOLLOW:
        where = where._replace(follow=Follow.NEVER)
    file, arguments = find_file(root, thread, where)
    status = file.status_if_exists

    creation_directory = None  # stays None unless the call creates a file
    if must_be_new or (flags & os.O_CREAT and status is None):
        creation_directory = require_creatable(root, thread, file)
    elif status is None:
        return -errno.ENOENT
    elif flags & os.O_DIRECTORY and not stat.S_ISDIR(status.st_mode):
        return -errno.ENOTDIR
    elif flags & os.O_TMPFILE == os.O_TMPFILE:  # the path names the directory of a nameless file
        root.require_writable_mount(file, thread)
        file.require_access(thread.credentials, CHANGE_ENTRIES)
        creation_directory = file
    elif file.path.startswith(b"/proc/") and (content := emulated_content(root, thread, file.path)):
        return _open_in_memory(thread, where, flags, content)
    elif flags & WRITE_FLAGS:
        arguments |= _prepare_for_writing(root, thread, file, where, flags)
    elif not flags & os.O_PATH:
        file.require_access(thread.credentials, os.R_OK)

    ambiguous_mount = _ambiguous_mount_of(root, file)
    if creation_directory is None and ambiguous_mount is None:
        return Rewrite(arguments)
    on_return = partial(_record_opened_file, thread, creation_directory, ambiguous_mount)
    return Rewrite(arguments, on_return)


def _ambiguous_mount_of(root: Root, file: ResolvedFile) -> bytes | None:
    """Return a file's mount point if its host path may not reveal it, because mounts overlap."""
    if not root.overlapping_mounts:
        return None
    mount_point = root.mount_point_of(file.path)
    return mount_point if mount_point in root.overlapping_mounts else None


def _record_opened_file(
    thread: Thread,
    creation_directory: ResolvedFile | None,
    ambiguous_mount: bytes | None,
    result: int,
) -> int:
    """Record the owner of a new file, and the mount of a file that several mounts show."""
    if result < 0:
        return result
    descriptor = result
    if creation_directory is not None:
        record_creator(thread.proc_link(descriptor), thread.credentials, creation_directory)
    if ambiguous_mount is not None:
        # Reinsert the entry at the end: for an unknown descriptor, `Root` tries the latest first.
        thread.paths.opened_through.pop(descriptor, None)
        thread.paths.opened_through[descriptor] = ambiguous_mount
    return descriptor


def _open_in_memory(thread: Thread, where: FileArgument, flags: int, content: bytes) -> Rewrite:
    """Let the call open a temporary file with this content instead."""
    descriptor = memory_file("proc")
    link = thread.lend_descriptor(descriptor)
    os.write(descriptor, content)
    flags_index = where.path_index + 1
    return Rewrite({where.path_index: link, flags_index: flags & ~os.O_NOFOLLOW})


def _prepare_for_writing(
    root: Root, thread: Thread, file: ResolvedFile, where: FileArgument, flags: int
) -> NewArguments:
    """Check that a thread may open an existing file for writing, and copy the file up."""
    mode = file.status.st_mode
    if stat.S_ISDIR(mode):
        raise failure(errno.EISDIR)
    # Devices and FIFOs are writable on a read-only mount. For other files, the kernel checks the
    # mount before the permissions only if it is to truncate them.
    if stat.S_ISREG(mode) and flags & os.O_TRUNC:
        root.require_writable_mount(file, thread)
    file.require_access(thread.credentials, ACCESS_BY_OPEN_MODE[flags & os.O_ACCMODE] | os.W_OK)
    if stat.S_ISREG(mode):
        root.require_writable_mount(file, thread)
    # A process that replaces the whole content is taken to have finished reading the old one.
    finished_reader = thread.pid if flags & os.O_TRUNC else None
    _require_no_readers(root, file, except_pid=finished_reader)
    return copy_up_and_redirect(root, file, where)


def _require_no_readers(root: Root, file: ResolvedFile, *, except_pid: int | None = None) -> None:
    """Refuse a write while a process has the layer's file open.

    The write would go to the private copy, so that process would never see it.
    """
    if root.shared_files.find_readers_of_original(file) - {except_pid}:
        operation = f"writing to {os.fsdecode(file.path)!r} while the image's copy is open"
        raise root.refusals.refuse(operation, errno.ETXTBSY)


def _truncate(root: Root, thread: Thread) -> Action:
    file, arguments = find_file(root, thread, PATH)
    file.require_access(thread.credentials, os.W_OK)
    if stat.S_ISREG(file.status.st_mode):
        root.require_writable_mount(file, thread)
        _require_no_readers(root, file)
        arguments |= copy_up_and_redirect(root, file, PATH)
    return Rewrite(arguments)


def _inotify_add_watch(root: Root, thread: Thread) -> Action:
    """Watch a private copy, because a layer's file would never report a change."""
    mask = thread.arguments[2]
    where = SECOND_PATH._replace(follow=Follow.NEVER) if mask & IN_DONT_FOLLOW else SECOND_PATH
    file, arguments = find_file(root, thread, where)
    file.require_access(thread.credentials, os.R_OK)
    if root.shared_files.is_shared(file) and not root.is_read_only(file.path):
        root.require_writable_mount(file, thread)  # the path may be a descriptor's link
        arguments |= copy_up_and_redirect(root, file, where)
    return Rewrite(arguments)


HANDLERS: dict[str, HandlerWithRoot] = {
    "creat": partial(_open, PATH, flags=os.O_CREAT | os.O_WRONLY | os.O_TRUNC),
    "inotify_add_watch": _inotify_add_watch,
    "open": partial(_open, PATH),
    "openat": partial(_open, PATH_AT),
    "truncate": _truncate,
}
