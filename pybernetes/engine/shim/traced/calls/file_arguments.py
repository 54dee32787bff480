"""Finds the file on which a container's system call operates.

Most calls exist in several forms, such as chown, lchown, fchown and fchownat. One handler serves
them all, and a `FileArgument` tells it where each form names its file. The other arguments follow
the path in the same order in all forms.
"""

import errno
import os
from collections.abc import Callable
from enum import Enum, auto
from typing import NamedTuple

from pybernetes.linux.mounting import AT_EMPTY_PATH, AT_FDCWD

from ..actions import Action, NewArguments, failure
from ..files import ResolvedFile
from ..root import Root
from ..thread import Thread, as_int

AT_SYMLINK_NOFOLLOW = 0x100
AT_SYMLINK_FOLLOW = 0x400

HandlerWithRoot = Callable[[Root, Thread], Action]


class Follow(Enum):
    """When a call follows a symlink at the end of its path."""

    ALWAYS = auto()
    NEVER = auto()
    UNLESS_AT_SYMLINK_NOFOLLOW = auto()
    IF_AT_SYMLINK_FOLLOW = auto()


class FileArgument(NamedTuple):
    """The positions of the arguments with which a call identifies a file."""

    path_index: int
    directory_index: int | None = None
    """The index of the argument with the directory descriptor at which a relative path starts."""
    flags_index: int | None = None
    follow: Follow = Follow.ALWAYS


PATH = FileArgument(path_index=0)
"""As in stat(path)."""
PATH_NOFOLLOW = FileArgument(path_index=0, follow=Follow.NEVER)
"""As in lstat(path)."""
DESCRIPTOR = FileArgument(path_index=0, directory_index=0)
"""As in fstat(descriptor), where a descriptor takes the place of the path."""
PATH_AT = FileArgument(path_index=1, directory_index=0)
"""As in openat(directory, path)."""
PATH_AT_NOFOLLOW = FileArgument(path_index=1, directory_index=0, follow=Follow.NEVER)
"""As in readlinkat(directory, path)."""
SECOND_PATH = FileArgument(path_index=1)
"""As the new name in rename(old, new)."""


def path_at(*, flags_index: int) -> FileArgument:
    """Return PATH_AT for a call that takes AT_SYMLINK_NOFOLLOW and AT_EMPTY_PATH."""
    return PATH_AT._replace(flags_index=flags_index, follow=Follow.UNLESS_AT_SYMLINK_NOFOLLOW)


def find_file(root: Root, thread: Thread, where: FileArgument) -> tuple[ResolvedFile, NewArguments]:
    """Return the file of a call, and the new arguments that lead the kernel to it.

    The new arguments are keyed by index, such as `{0: host_path}`; `{}` leaves the call unchanged.
    Raises OSError.
    """
    if where is DESCRIPTOR:
        return file_of_descriptor(thread, _descriptor_argument(thread, where)), {}
    flags = 0 if where.flags_index is None else thread.arguments[where.flags_index]
    path_address = thread.arguments[where.path_index]
    # With AT_EMPTY_PATH, a NULL or empty path means the descriptor's own file.
    allows_empty_path = flags & AT_EMPTY_PATH
    given_path = b"" if allows_empty_path and not path_address else thread.read_string(path_address)
    if allows_empty_path and not given_path:
        return file_of_descriptor(thread, _descriptor_argument(thread, where)), {}

    start = _start_directory(root, thread, where, given_path)
    file = root.resolve(given_path, thread, start, follow=_should_follow(where.follow, flags))
    return file, _redirect(root, file, where, given_path, start)


def find_directory_entry(
    root: Root, thread: Thread, where: FileArgument
) -> tuple[ResolvedFile, NewArguments]:
    """Like `find_file`, for a call that adds a name to a directory or removes one.

    Such a call never follows a final symlink, not even one with a trailing slash.
    """
    given_path = thread.read_string(thread.arguments[where.path_index])
    start = _start_directory(root, thread, where, given_path)
    file = root.resolve(_without_trailing_slashes(given_path), thread, start, follow=False)
    return file, _redirect(root, file, where, given_path, start)


def _descriptor_argument(thread: Thread, where: FileArgument) -> int:
    if where.directory_index is None:
        return AT_FDCWD
    return as_int(thread.arguments[where.directory_index])


def _start_directory(root: Root, thread: Thread, where: FileArgument, path: bytes) -> bytes | None:
    """Return where a relative path starts; None for an absolute one. An empty path is an error."""
    if not path:
        raise failure(errno.ENOENT)
    if path.startswith(b"/"):
        return None
    return root.path_of_descriptor(thread, _descriptor_argument(thread, where))


def _should_follow(follow: Follow, flags: int) -> bool:
    if follow is Follow.ALWAYS:
        return True
    if follow is Follow.UNLESS_AT_SYMLINK_NOFOLLOW:
        return not flags & AT_SYMLINK_NOFOLLOW
    if follow is Follow.IF_AT_SYMLINK_FOLLOW:
        return bool(flags & AT_SYMLINK_FOLLOW)
    return False


def _redirect(
    root: Root, file: ResolvedFile, where: FileArgument, given_path: bytes, start: bytes | None
) -> NewArguments:
    """Return the arguments that replace the given path with the file's path on the host."""
    # Keep the path's ending, for which the kernel has rules: rmdir("a/.") and unlink("a/") fail.
    host_path = file.host_path
    trimmed_path = _without_trailing_slashes(given_path)
    last_name = trimmed_path.rpartition(b"/")[2]
    if last_name in (b".", b".."):
        host_path += b"/."
    elif trimmed_path != given_path:
        host_path += b"/"

    # If the given path leads there by itself, leave it. That saves a ptrace stop at the return.
    given_path_on_host = given_path if start is None else root.on_host(start) + b"/" + given_path
    if given_path_on_host == host_path:
        return {}
    return {where.path_index: host_path}


def _without_trailing_slashes(path: bytes) -> bytes:
    return path.rstrip(b"/") or path  # the root directory keeps its slash


def file_of_descriptor(thread: Thread, descriptor: int) -> ResolvedFile:
    """Return the file of a descriptor or of AT_FDCWD. Raises OSError."""
    proc_link = thread.proc_link(descriptor)
    try:
        status = os.stat(proc_link)
    except FileNotFoundError as error:
        raise failure(errno.EBADF) from error
    # The container shares the host's /proc, so the link has the same path in both.
    return ResolvedFile(
        path=proc_link, host_path=proc_link, status_if_exists=status, is_descriptor=True
    )


def copy_up_and_redirect(root: Root, file: ResolvedFile, where: FileArgument) -> NewArguments:
    """Give the container its own copy of a file that it is about to change, if it is shared.

    Files may be shared with the image's layers. Returns the arguments to replace because of the
    copy: a path leads to it by itself, but a descriptor still leads to the layer's file.
    """
    private_file = root.shared_files.copy_up(file)
    if private_file.host_path == file.host_path:
        return {}
    return {where.path_index: private_file.host_path}
