"""Handles the calls that add, remove and rename the entries of a directory.

The kernel makes these calls, but does not know the container's users and mounts. So their rules are
checked here.

Source: mkdir(2), link(2), unlink(2), rename(2).
"""

import errno
import os
import stat
from functools import partial

from pybernetes.linux.capabilities import DAC_OVERRIDE, FOWNER

from ..actions import Action, Rewrite, failure
from ..files import ResolvedFile, record_creator
from ..root import Root
from ..thread import Thread
from .file_arguments import (
    PATH,
    PATH_AT,
    PATH_NOFOLLOW,
    SECOND_PATH,
    FileArgument,
    Follow,
    HandlerWithRoot,
    copy_up_and_redirect,
    find_directory_entry,
    find_file,
)

CHANGE_ENTRIES = os.W_OK | os.X_OK
"""The access to a directory that adding or removing an entry needs."""
SECOND_PATH_AT = FileArgument(path_index=3, directory_index=2)
LINKAT_SOURCE = FileArgument(
    path_index=1, directory_index=0, flags_index=4, follow=Follow.IF_AT_SYMLINK_FOLLOW
)


def require_creatable(root: Root, thread: Thread, file: ResolvedFile) -> ResolvedFile:
    """Raise OSError unless a thread may create a file. Return the file's directory."""
    if file.exists:
        raise failure(errno.EEXIST)
    root.require_writable_mount(file, thread)
    directory = file.parent()
    directory.require_access(thread.credentials, CHANGE_ENTRIES)
    return directory


def _require_removable(root: Root, thread: Thread, file: ResolvedFile) -> None:
    if file.path in root.mounts:
        raise failure(errno.EBUSY)
    root.require_writable_mount(file, thread)
    if not file.exists:
        raise failure(errno.ENOENT)
    user = thread.credentials
    if user.has(DAC_OVERRIDE) and user.has(FOWNER):  # no need to read the files' recorded owners
        return
    directory = file.parent()
    directory.require_access(user, CHANGE_ENTRIES)
    is_sticky = directory.status.st_mode & stat.S_ISVTX
    if not is_sticky:
        return
    if not (file.grants_owner_rights_to(user) or directory.grants_owner_rights_to(user)):
        raise failure(errno.EPERM)


def _create(where: FileArgument, root: Root, thread: Thread) -> Action:
    file, arguments = find_directory_entry(root, thread, where)
    directory = require_creatable(root, thread, file)

    def record_owner(result: int) -> int:
        if result == 0:
            record_creator(file.host_path, thread.credentials, directory)
        return result

    return Rewrite(arguments, on_return=record_owner)


def _symlink(where: FileArgument, root: Root, thread: Thread) -> Action:
    """Handle symlink. Its target stays as it is, for `Root.resolve` to interpret later."""
    file, arguments = find_directory_entry(root, thread, where)
    require_creatable(root, thread, file)
    return Rewrite(arguments)


def _link(
    where_source: FileArgument, where_target: FileArgument, root: Root, thread: Thread
) -> Action:
    source, source_arguments = find_file(root, thread, where_source)
    target, target_arguments = find_directory_entry(root, thread, where_target)
    require_creatable(root, thread, target)
    if not source.exists:
        return -errno.ENOENT
    crosses_mounts = root.mount_point_of(source.path) != root.mount_point_of(target.path)
    if crosses_mounts and not source.is_descriptor:
        return -errno.EXDEV
    root.require_writable_mount(source, thread)
    # A file that is shared with the image is copied first, so that both names see later writes.
    source_arguments |= copy_up_and_redirect(root, source, where_source)
    return Rewrite(source_arguments | target_arguments)


def _remove(where: FileArgument, root: Root, thread: Thread) -> Action:
    file, arguments = find_directory_entry(root, thread, where)
    _require_removable(root, thread, file)
    return Rewrite(arguments)


def _rename(
    where_source: FileArgument, where_target: FileArgument, root: Root, thread: Thread
) -> Action:
    source, source_arguments = find_directory_entry(root, thread, where_source)
    target, target_arguments = find_directory_entry(root, thread, where_target)
    source_parent = source.path.rpartition(b"/")[0]
    target_parent = target.path.rpartition(b"/")[0]
    if root.mount_point_of(source_parent) != root.mount_point_of(target_parent):
        return -errno.EXDEV
    _require_removable(root, thread, source)
    if target.exists:
        _require_removable(root, thread, target)
    else:
        require_creatable(root, thread, target)
    if stat.S_ISDIR(source.status.st_mode) and source_parent != target_parent:
        fails_with_enotdir = target.exists and not stat.S_ISDIR(target.status.st_mode)
        if not fails_with_enotdir:
            source.require_access(thread.credentials, os.W_OK)  # its entry `..` changes
    return Rewrite(source_arguments | target_arguments)


HANDLERS: dict[str, HandlerWithRoot] = {
    "link": partial(_link, PATH_NOFOLLOW, SECOND_PATH),
    "linkat": partial(_link, LINKAT_SOURCE, SECOND_PATH_AT),
    "mkdir": partial(_create, PATH),
    "mkdirat": partial(_create, PATH_AT),
    "mknod": partial(_create, PATH),
    "mknodat": partial(_create, PATH_AT),
    "rename": partial(_rename, PATH, SECOND_PATH),
    "renameat": partial(_rename, PATH_AT, SECOND_PATH_AT),
    "renameat2": partial(_rename, PATH_AT, SECOND_PATH_AT),
    "rmdir": partial(_remove, PATH),
    "symlink": partial(_symlink, SECOND_PATH),
    "symlinkat": partial(_symlink, FileArgument(path_index=2, directory_index=1)),
    "unlink": partial(_remove, PATH),
    "unlinkat": partial(_remove, PATH_AT),
}
