"""Handles the system calls about a file's status, owner, mode, times and extended attributes.

The tracer makes most of them itself, which saves the thread a second stop.
Source: chown(2), chmod(2), xattr(7).
"""

import ctypes
import errno
import os
import stat
import struct
from collections.abc import Callable
from functools import partial

from pybernetes.linux import ownership_records
from pybernetes.linux.capabilities import CHOWN, FSETID, SETFCAP, SYS_ADMIN
from pybernetes.linux.libc import libc
from pybernetes.linux.mounting import AT_FDCWD
from pybernetes.linux.ownership_records import PREFIX, STAT, Ownership, can_have_record

from .files import ACL, OWN_UID, File
from .kernel import CPU, STATX
from .paths import AT_SYMLINK_NOFOLLOW, DESCRIPTOR, LINK, PATH, Handler, Name, at, find
from .root import Root
from .thread import Action, Rewrite, Thread, as_int, failure

AT_EACCESS, AT_STATX_SYNC = 0x200, 0x6000
UNCHANGED = 0xFFFFFFFF
CAPABILITY = "security.capability"
ATTRIBUTE_BYTES_MAX, TIME_BYTES = 1 << 16, 16
OWNER, MODE, LINKS = struct.Struct("II"), struct.Struct("H"), struct.Struct("I")
_buffer = ctypes.create_string_buffer(STATX.size)
_status = memoryview(_buffer).cast("B")


def _stat(
    name: Name, buffer: int, root: Root, thread: Thread, *, is_extended: bool = False
) -> Action:
    file, _ = find(root, thread, name)
    if file.found is None:
        return -errno.ENOENT
    flags = 0 if file.is_descriptor else AT_SYMLINK_NOFOLLOW
    if is_extended:
        flags |= thread.arguments[2] & AT_STATX_SYNC
        layout, mask = STATX, as_int(thread.arguments[3])
        result = libc.syscall(CPU.numbers["statx"], AT_FDCWD, file.host, flags, mask, _buffer)
    else:
        layout = CPU.stat
        result = libc.syscall(CPU.numbers["newfstatat"], AT_FDCWD, file.host, _buffer, flags)
    if result < 0:
        return -ctypes.get_errno()
    uid, gid, mode = _shown(file, thread)
    OWNER.pack_into(_status, layout.owner, uid, gid)
    MODE.pack_into(_status, layout.mode, mode)
    if root.is_shared(file):  # other containers' links do not count, and change nothing
        LINKS.pack_into(_status, layout.links, root.shared.names(file.found))
        ctime, mtime = layout.ctime, layout.mtime
        _status[ctime : ctime + TIME_BYTES] = _status[mtime : mtime + TIME_BYTES]
    thread.write(thread.arguments[buffer], bytes(_status[: layout.size]))
    return 0


def _shown(file: File, thread: Thread) -> Ownership:
    """Return the owner and mode that `stat` reports.

    A file that cannot have a record has its directory's owner, unless everyone can write there.
    """
    mode = file.info.st_mode
    if file.path.startswith(b"/proc/") and not file.is_descriptor:
        pid = file.path.split(b"/")[2]
        if process := pid.isdigit() and thread.all.get(int(pid)):
            user = process.credentials
            return Ownership(user.uids.effective, user.gids.effective, mode)
    elif not (can_have_record(mode) or file.is_descriptor) and file.info.st_uid == OWN_UID:
        parent = file.parent().record()
        if parent and not parent.mode & stat.S_IWOTH:
            return parent._replace(mode=mode)
    return file.seen_by(thread.credentials)


def _access(name: Name, root: Root, thread: Thread) -> Action:
    if (wanted := as_int(thread.arguments[name.path + 1])) & ~0o7:
        return -errno.EINVAL
    file, _ = find(root, thread, name)
    if file.found is None or not wanted or stat.S_ISLNK(file.found.st_mode):
        return 0 if file.found else -errno.ENOENT
    is_effective = name.flags is not None and thread.arguments[name.flags] & AT_EACCESS
    file.require(thread.credentials if is_effective else thread.credentials.as_real_user(), wanted)
    if wanted & os.W_OK and can_have_record(file.found.st_mode):
        root.require_writable(file, thread)
    return 0 if libc.access(file.host, wanted) == 0 else -ctypes.get_errno()


def _owned(root: Root, thread: Thread, file: File) -> File:
    """Return a file that only its owner may change, ready for that. Raises OSError."""
    root.require_writable(file, thread)
    if not thread.credentials.owns(file.seen_by(thread.credentials)):
        raise failure(errno.EPERM)
    return root.changeable(file, thread)


def _chmod(name: Name, root: Root, thread: Thread) -> Action:
    file, user = find(root, thread, name)[0], thread.credentials
    if stat.S_ISLNK(file.info.st_mode):
        return -errno.ENOTSUP
    file = _owned(root, thread, file)
    mode = stat.S_IFMT(file.info.st_mode) | thread.arguments[name.path + 1] & 0o7777
    if record := file.record():
        mode &= -1 if user.is_member(record.gid) or user.has(FSETID) else ~stat.S_ISGID
        ownership_records.write(file.host, record._replace(mode=mode))
    else:  # it keeps belonging to everyone
        os.chmod(file.host, mode)
    return 0


def _chown(name: Name, root: Root, thread: Thread) -> Action:
    file, user = find(root, thread, name)[0], thread.credentials
    uid, gid = (each & UNCHANGED for each in thread.arguments[name.path + 1 : name.path + 3])
    old = file.seen_by(user)
    root.require_writable(file, thread)
    new = Ownership(
        old.uid if uid == UNCHANGED else uid, old.gid if gid == UNCHANGED else gid, old.mode
    )
    is_own = user.uids.files == old.uid == new.uid and (new.gid == old.gid or user.is_member(gid))
    if not (is_own or user.has(CHOWN) or uid == gid == UNCHANGED):
        return -errno.EPERM
    is_privileged = stat.S_ISREG(old.mode) and file.attribute(PREFIX + CAPABILITY)
    if stat.S_ISREG(old.mode):
        cleared = stat.S_ISUID | (stat.S_ISGID if old.mode & stat.S_IXGRP else 0)
        new = new._replace(mode=old.mode & ~cleared)
    if can_have_record(old.mode) and (is_privileged or new != file.record()):
        file = root.changeable(file, thread)
        if not ownership_records.write(file.host, new):
            root.refusal("recording an owner on a file system without extended attributes")
        if is_privileged:
            os.removexattr(file.host, PREFIX + CAPABILITY)
    return 0


def _set_times(name: Name, root: Root, thread: Thread) -> Action:
    if name.directory is not None and not thread.arguments[name.path]:
        file, arguments = find(root, thread, DESCRIPTOR)
    else:
        file, arguments = find(root, thread, name)
    if not thread.credentials.owns(file.seen_by(thread.credentials)):
        file.require(thread.credentials, os.W_OK)
    own = root.changeable(file, thread)
    return Rewrite(arguments if own.host == file.host else {name.path: own.host})


def _stored_name(file: File, thread: Thread) -> str:
    """Return the host's name for the extended attribute in the second argument."""
    if (name := os.fsdecode(thread.read_path(thread.arguments[1]))).startswith(PREFIX):
        raise failure(errno.ENOTSUP)
    is_recorded = name.startswith("security.") and name != "security.selinux"
    return PREFIX + name if is_recorded and OWN_UID in (0, file.info.st_uid) else name


def _reply(thread: Thread, buffer: int, value: bytes) -> Action:
    if size := thread.arguments[buffer + 1]:
        if len(value) > size:
            return -errno.ERANGE
        thread.write(thread.arguments[buffer], value)
    return len(value)


def _get_attribute(name: Name, root: Root, thread: Thread) -> Action:
    file, _ = find(root, thread, name)
    if (key := _stored_name(file, thread)).startswith("user.") and not key.startswith(PREFIX):
        file.require(thread.credentials, os.R_OK)
    return _reply(thread, 2, os.getxattr(file.host, key, follow_symlinks=file.is_descriptor))


def _list_attributes(name: Name, root: Root, thread: Thread) -> Action:
    file, _ = find(root, thread, name)
    keys = [x for x in os.listxattr(file.host, follow_symlinks=file.is_descriptor) if x != STAT]
    return _reply(thread, 1, os.fsencode("".join(f"{x.removeprefix(PREFIX)}\0" for x in keys)))


def _change_attribute(name: Name, root: Root, thread: Thread, *, is_set: bool) -> Action:
    file, user = find(root, thread, name)[0], thread.credentials
    if (key := _stored_name(file, thread)).startswith(PREFIX):
        if not user.has(SETFCAP if key == PREFIX + CAPABILITY else SYS_ADMIN):
            return -errno.EPERM
    elif key.startswith("user."):
        is_sticky = stat.S_ISDIR(file.info.st_mode) and file.info.st_mode & stat.S_ISVTX
        (_owned(root, thread, file) if is_sticky else file).require(user, os.W_OK)
    file = (
        _owned(root, thread, file) if key.startswith("system.") else root.changeable(file, thread)
    )
    if not is_set:
        os.removexattr(file.host, key, follow_symlinks=file.is_descriptor)
        return 0
    address, size, flags = thread.arguments[2:5]
    if size > ATTRIBUTE_BYTES_MAX:
        return -errno.E2BIG
    record, value = key == ACL and file.record(), thread.read(address, size)
    os.setxattr(file.host, key, value, as_int(flags), follow_symlinks=file.is_descriptor)
    if record:  # an ACL sets the mode, which is how `cp -p` does that
        ownership_records.write(file.host, record._replace(mode=os.stat(file.host).st_mode))
    return 0


IN_THREE_FORMS: dict[str, Callable[[Name, Root, Thread], Action]] = {
    "chown": _chown,
    "getxattr": _get_attribute,
    "listxattr": _list_attributes,
    "removexattr": partial(_change_attribute, is_set=False),
    "setxattr": partial(_change_attribute, is_set=True),
}
HANDLERS: dict[str, Handler] = {
    **{
        prefix + call: partial(handler, name)
        for prefix, name in {"": PATH, "l": LINK, "f": DESCRIPTOR}.items()
        for call, handler in IN_THREE_FORMS.items()
    },
    **dict.fromkeys(("utime", "utimes"), partial(_set_times, PATH)),
    "access": partial(_access, PATH),
    "chmod": partial(_chmod, PATH),
    "faccessat": partial(_access, at(1)),
    "faccessat2": partial(_access, at(1, 3)),
    "fchmod": partial(_chmod, DESCRIPTOR),
    "fchmodat": partial(_chmod, at(1)),
    "fchmodat2": partial(_chmod, at(1, 3)),
    "fchownat": partial(_chown, at(1, 4)),
    "fstat": partial(_stat, DESCRIPTOR, 1),
    "futimesat": partial(_set_times, at(1)),
    "lstat": partial(_stat, LINK, 1),
    "newfstatat": partial(_stat, at(1, 3), 2),
    "stat": partial(_stat, PATH, 1),
    "statx": partial(_stat, at(1, 2), 4, is_extended=True),
    "utimensat": partial(_set_times, at(1, 3)),
}
