"""Finds the file that the arguments of a container's system call name.

The tracer emulates a container with ptrace where the host forbids namespaces. It replaces the
container's paths in system calls with the host's.

Most calls exist in several forms, such as chown, lchown, fchown and fchownat. One handler serves
them all, and a `FileArgument` tells it where each form names its file. The other arguments follow
the path in the same order in all forms.
"""

import errno
import os
from collections.abc import Callable
from typing import NamedTuple

from pybernetes.linux.mounting import AT_EMPTY_PATH, AT_FDCWD

from ..actions import Action, NewArguments, failure
from ..files import ResolvedFile
from ..root import Root
from ..thread import Thread, as_int

AT_SYMLINK_NOFOLLOW = 0x100
AT_SYMLINK_FOLLOW = 0x400

HandlerWithRoot = Callable[[Root, Thread], Action]


class FileArgument(NamedTuple):
    """Which of a call's arguments name a file."""

    path_index: int
    directory_index: int | None = None
    """The index of the argument with the directory descriptor at which a relative path starts."""
    flags_index: int | None = None
    follows_symlink: bool = True
    inverting_flag: int = AT_SYMLINK_NOFOLLOW
    """The flag that inverts `follows_symlink`."""


PATH = FileArgument(path_index=0)
"""As in stat(path)."""
PATH_NOFOLLOW = FileArgument(path_index=0, follows_symlink=False)
"""As in lstat(path)."""
DESCRIPTOR = FileArgument(path_index=0, directory_index=0)
"""As in fstat(descriptor), where a descriptor takes the place of the path."""
PATH_AT = FileArgument(path_index=1, directory_index=0)
"""As in openat(directory, path)."""
SECOND_PATH = FileArgument(path_index=1)
"""As the new name in rename(old, new)."""


def path_at(*, flags_index: int) -> FileArgument:
    """Return PATH_AT for a call that takes AT_SYMLINK_NOFOLLOW and AT_EMPTY_PATH."""
    return PATH_AT._replace(flags_index=flags_index)


def find_file(
    root: Root, thread: Thread, where: FileArgument, *, follow: bool = True, is_entry: bool = False
) -> tuple[ResolvedFile, NewArguments]:
    """Return the file that a call names, and the new arguments that lead the kernel to it.

    The new arguments are keyed by index, such as `{0: host_path}`; `{}` leaves the call unchanged.
    `root` is the container's file system, and `thread` is stopped at the call. Raises OSError.

    With `follow=False`, a final symlink is not followed, whatever `where` says. `is_entry` is for a
    call that adds the name to its directory or removes it. Such a call follows no final symlink,
    not even before a slash.
    """
    path_index, directory_index, flags_index, follows_symlink, inverting_flag = where
    arguments = thread.arguments
    directory = AT_FDCWD if directory_index is None else as_int(arguments[directory_index])
    flags = 0 if flags_index is None else arguments[flags_index]
    # With AT_EMPTY_PATH, a NULL or empty path means the descriptor's own file.
    if where is DESCRIPTOR or (flags & AT_EMPTY_PATH and not arguments[path_index]):
        return file_of_descriptor(thread, directory), {}
    given_path = thread.read_string(arguments[path_index])
    if not given_path:
        if flags & AT_EMPTY_PATH:
            return file_of_descriptor(thread, directory), {}
        raise failure(errno.ENOENT)

    # `untranslated_path` is the host's path to which the kernel would follow the unchanged call.
    if given_path.startswith(b"/"):
        start = None
        untranslated_path = given_path
    else:
        start = root.path_of_descriptor(thread, directory)
        untranslated_path = root.on_host(start) + b"/" + given_path
    if flags & inverting_flag:
        follows_symlink = not follows_symlink
    trimmed_path = given_path.rstrip(b"/") or given_path
    if is_entry:
        file = root.resolve(trimmed_path, thread, start, follow=False)
    else:
        file = root.resolve(given_path, thread, start, follow=follow and follows_symlink)

    # The kernel has rules for how a path ends: rmdir("a/.") and unlink("a/") fail, for example.
    host_path = file.host_path
    if trimmed_path.rpartition(b"/")[2] in (b".", b".."):
        host_path += b"/."
    elif trimmed_path != given_path:
        host_path += b"/"
    if host_path == untranslated_path:  # an unchanged call needs no ptrace stop at its return
        return file, {}
    return file, {path_index: host_path}


def file_of_descriptor(thread: Thread, descriptor: int) -> ResolvedFile:
    """Return the file of a descriptor or of AT_FDCWD. Raises OSError."""
    link = thread.proc_link(descriptor)
    try:
        return ResolvedFile(link, link, os.stat(link), is_descriptor=True)
    except FileNotFoundError as error:
        raise failure(errno.EBADF) from error


def copy_up_and_redirect(root: Root, file: ResolvedFile, where: FileArgument) -> NewArguments:
    """Give the container its own copy of a file that it is about to change, if it is shared.

    Files may be shared with the image's layers. Returns the arguments to replace because of the
    copy: a path leads to it by itself, but a descriptor still leads to the layer's file.
    """
    private_file = root.shared_files.copy_up(file)
    if private_file.host_path == file.host_path:
        return {}
    return {where.path_index: private_file.host_path}
