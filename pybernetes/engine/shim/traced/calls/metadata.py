"""Handles the calls about a file's status, owner, mode and times.

The tracer makes most of these calls itself, so the thread need not stop again when they return.
Source: stat(2), statx(2), access(2), chmod(2), chown(2), utimensat(2).
"""

import ctypes
import errno
import os
import stat
import struct
from functools import partial

from pybernetes.linux import ownership_records
from pybernetes.linux.capabilities import CHOWN, FSETID
from pybernetes.linux.libc import libc
from pybernetes.linux.mounting import AT_FDCWD
from pybernetes.linux.ownership_records import NO_ID, PERMISSION_BITS, Ownership, can_have_record

from ..actions import Action, Rewrite, failure
from ..credentials import Credentials
from ..files import NODE_UID, RECORDED_CAPABILITY, ResolvedFile
from ..processors import CPU, STATX_LAYOUT, StatLayout
from ..root import Root, obeys_read_only_mount
from ..thread import Thread, as_int, as_unsigned
from .file_arguments import (
    AT_SYMLINK_NOFOLLOW,
    DESCRIPTOR,
    PATH,
    PATH_AT,
    PATH_NOFOLLOW,
    FileArgument,
    HandlerWithRoot,
    copy_up_and_redirect,
    find_file,
    path_at,
)

AT_EACCESS = 0x200
AT_STATX_SYNC_TYPE = 0x6000
ANY_ACCESS = os.R_OK | os.W_OK | os.X_OK
SYS_NEWFSTATAT = CPU.numbers["newfstatat"]
SYS_STATX = CPU.numbers["statx"]

# Fields of struct stat and struct statx
OWNER_FIELDS = struct.Struct("II")
MODE_FIELD = struct.Struct("H")
LINK_COUNT_FIELD = struct.Struct("I")
TIME_FIELD_BYTES = 16

# The kernel's latest answer to a stat or statx of the tracer
_status_buffer = ctypes.create_string_buffer(STATX_LAYOUT.size)
_status_bytes = memoryview(_status_buffer).cast("B")


def _stat(where: FileArgument, root: Root, thread: Thread) -> Action:
    file, _ = find_file(root, thread, where)
    if not file.exists:
        return -errno.ENOENT
    flags = 0 if file.is_descriptor else AT_SYMLINK_NOFOLLOW
    if libc.syscall(SYS_NEWFSTATAT, AT_FDCWD, file.host_path, _status_buffer, flags) < 0:
        return -ctypes.get_errno()
    result_address = thread.arguments[where.path_index + 1]
    thread.write(result_address, _patch_status(root, thread, file, CPU.stat_layout))
    return 0


def _statx(where: FileArgument, root: Root, thread: Thread) -> Action:
    file, _ = find_file(root, thread, where)
    if not file.exists:
        return -errno.ENOENT
    given_flags, mask, result_address = thread.arguments[2:5]
    flags = given_flags & AT_STATX_SYNC_TYPE
    if not file.is_descriptor:
        flags |= AT_SYMLINK_NOFOLLOW
    if libc.syscall(SYS_STATX, AT_FDCWD, file.host_path, flags, as_int(mask), _status_buffer) < 0:
        return -ctypes.get_errno()
    thread.write(result_address, _patch_status(root, thread, file, STATX_LAYOUT))
    return 0


def _patch_status(root: Root, thread: Thread, file: ResolvedFile, layout: StatLayout) -> bytes:
    """Turn the real status in `_status_buffer` into the container's, and return that."""
    uid, gid, mode = _reported_ownership(file, thread)
    OWNER_FIELDS.pack_into(_status_bytes, layout.owner, uid, gid)
    MODE_FIELD.pack_into(_status_bytes, layout.mode, mode)
    if root.shared_files.is_shared(file):
        # Each container that starts or ends changes the real link count, and with it the ctime.
        link_count = root.shared_files.count_names(file.status)
        LINK_COUNT_FIELD.pack_into(_status_bytes, layout.link_count, link_count)
        mtime = _status_bytes[layout.mtime : layout.mtime + TIME_FIELD_BYTES]
        _status_bytes[layout.ctime : layout.ctime + TIME_FIELD_BYTES] = mtime
    return bytes(_status_bytes[: layout.size])


def _reported_ownership(file: ResolvedFile, thread: Thread) -> Ownership:
    """Return the owner and mode that `stat` reports, also for files that cannot have a record."""
    if file.is_descriptor:
        return file.ownership_for(thread.credentials)
    mode = file.status.st_mode
    if file.path.startswith(b"/proc/"):
        # A process owns its directory, from which `ps` learns the user.
        pid_text = file.path.split(b"/")[2]
        if pid_text.isdigit() and (process := thread.all_threads.get(int(pid_text))):
            user = process.credentials
            return Ownership(user.uids.effective, user.gids.effective, mode)
    elif not can_have_record(mode) and file.status.st_uid == NODE_UID:
        # A symlink, socket or FIFO has no record. Report the directory's owner, who most likely
        # created it, unless the directory is world-writable.
        directory_record = file.parent().read_record()
        if directory_record and not directory_record.mode & stat.S_IWOTH:
            return Ownership(directory_record.uid, directory_record.gid, mode)
    return file.ownership_for(thread.credentials)


def _statfs(root: Root, thread: Thread) -> Action:
    file, arguments = find_file(root, thread, PATH)
    if file.path == b"/dev/shm":  # report the host's, because glibc before 2.34 insists on a tmpfs
        return Rewrite({PATH.path_index: file.path})
    return Rewrite(arguments)


def _access(where: FileArgument, root: Root, thread: Thread) -> Action:
    access = as_int(thread.arguments[where.path_index + 1])
    if access & ~ANY_ACCESS:
        return -errno.EINVAL
    file, _ = find_file(root, thread, where)
    status = file.status_if_exists
    if status is None:
        return -errno.ENOENT
    if access == os.F_OK or stat.S_ISLNK(status.st_mode):
        return 0
    if where.flags_index is not None and thread.arguments[where.flags_index] & AT_EACCESS:
        file.require_access(thread.credentials, access)
    else:
        file.require_access(thread.credentials.as_real_user(), access)
    if access & os.W_OK and obeys_read_only_mount(status):
        root.require_writable_mount(file, thread)
    if libc.access(file.host_path, access) < 0:  # the node's user needs the access too
        return -ctypes.get_errno()
    return 0


def require_change_by_owner(root: Root, thread: Thread, file: ResolvedFile) -> None:
    """Raise OSError unless a thread may make a change that is reserved for the file's owner."""
    root.require_writable_mount(file, thread)
    if not file.grants_owner_rights_to(thread.credentials):
        raise failure(errno.EPERM)


def _chmod(where: FileArgument, root: Root, thread: Thread) -> Action:
    file, _ = find_file(root, thread, where)
    if stat.S_ISLNK(file.status.st_mode):
        return -errno.ENOTSUP
    require_change_by_owner(root, thread, file)
    file = root.shared_files.copy_up(file)
    permissions = thread.arguments[where.path_index + 1] & PERMISSION_BITS
    mode = stat.S_IFMT(file.status.st_mode) | permissions
    record = file.read_record()
    if record is None:  # add none: without one, each thread sees itself as the file's owner
        os.chmod(file.host_path, mode)
        return 0
    if not (thread.credentials.is_in_group(record.gid) or thread.credentials.has(FSETID)):
        mode &= ~stat.S_ISGID
    ownership_records.write(file.host_path, Ownership(record.uid, record.gid, mode))
    return 0


def _chown(where: FileArgument, root: Root, thread: Thread) -> Action:
    file, _ = find_file(root, thread, where)
    given_uid = as_unsigned(thread.arguments[where.path_index + 1])
    given_gid = as_unsigned(thread.arguments[where.path_index + 2])
    old = file.ownership_for(thread.credentials)
    root.require_writable_mount(file, thread)
    new = Ownership(
        uid=old.uid if given_uid == NO_ID else given_uid,
        gid=old.gid if given_gid == NO_ID else given_gid,
        mode=_mode_after_chown(old.mode),
    )
    is_any_id_given = given_uid != NO_ID or given_gid != NO_ID
    if is_any_id_given and not _may_chown(thread.credentials, old, new):
        return -errno.EPERM
    if not can_have_record(old.mode):
        return 0
    # As in Linux, chown removes a program's file capabilities.
    loses_capabilities = stat.S_ISREG(old.mode) and file.read_attribute(RECORDED_CAPABILITY)
    if not loses_capabilities and new == file.read_record():  # no change, so avoid `copy_up`
        return 0
    file = root.shared_files.copy_up(file)
    if not ownership_records.write(file.host_path, new):
        root.refusals.note("recording an owner on a file system without extended attributes")
    if loses_capabilities:
        os.removexattr(file.host_path, RECORDED_CAPABILITY)
    return 0


def _may_chown(user: Credentials, old: Ownership, new: Ownership) -> bool:
    if user.has(CHOWN):
        return True
    stays_owner = user.uids.file_system == old.uid == new.uid
    return stays_owner and (new.gid == old.gid or user.is_in_group(new.gid))


def _mode_after_chown(mode: int) -> int:
    """Return a mode without the bits that make a program setuid or setgid."""
    if not stat.S_ISREG(mode):
        return mode
    if mode & stat.S_IXGRP:
        mode &= ~stat.S_ISGID
    return mode & ~stat.S_ISUID


def _set_times(where: FileArgument, root: Root, thread: Thread) -> Action:
    # futimens(3) is a call with a descriptor and a NULL path.
    is_futimens = where.directory_index is not None and not thread.arguments[where.path_index]
    file, arguments = find_file(root, thread, DESCRIPTOR if is_futimens else where)
    if not file.grants_owner_rights_to(thread.credentials):
        file.require_access(thread.credentials, os.W_OK)
    root.require_writable_mount(file, thread)
    arguments |= copy_up_and_redirect(root, file, where)
    return Rewrite(arguments)


HANDLERS: dict[str, HandlerWithRoot] = {
    "stat": partial(_stat, PATH),
    "lstat": partial(_stat, PATH_NOFOLLOW),
    "fstat": partial(_stat, DESCRIPTOR),
    "newfstatat": partial(_stat, path_at(flags_index=3)),
    "statx": partial(_statx, path_at(flags_index=2)),
    "statfs": _statfs,
    "access": partial(_access, PATH),
    "faccessat": partial(_access, PATH_AT),
    "faccessat2": partial(_access, path_at(flags_index=3)),
    "chmod": partial(_chmod, PATH),
    "fchmod": partial(_chmod, DESCRIPTOR),
    "fchmodat": partial(_chmod, PATH_AT),
    "fchmodat2": partial(_chmod, path_at(flags_index=3)),
    "chown": partial(_chown, PATH),
    "lchown": partial(_chown, PATH_NOFOLLOW),
    "fchown": partial(_chown, DESCRIPTOR),
    "fchownat": partial(_chown, path_at(flags_index=4)),
    "utime": partial(_set_times, PATH),
    "utimes": partial(_set_times, PATH),
    "futimesat": partial(_set_times, PATH_AT),
    "utimensat": partial(_set_times, path_at(flags_index=3)),
}
