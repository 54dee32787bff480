"""Emulates the system calls for extended attributes: getxattr, setxattr and their relatives.

Each handler here performs the call itself, and returns its result.

The tracer's own attributes, whose names start with PREFIX, are hidden from the container. A
`security.` attribute is also stored under PREFIX, because only real root could set it.

Paths are resolved already, so the host's calls follow no symlink. The exception is a file that is
named by a descriptor, whose `host_path` is a link in /proc.

Source: xattr(7).
"""

import errno
import os
import stat
from functools import partial

from pybernetes.linux import ownership_records
from pybernetes.linux.capabilities import SETFCAP, SYS_ADMIN
from pybernetes.linux.ownership_records import PREFIX, STAT
from pybernetes.linux.xattrs import ACCESS_ACL

from ..actions import Action, failure
from ..files import RECORDED_CAPABILITY, ResolvedFile
from ..root import Root
from ..thread import Thread, as_int
from .file_arguments import (
    DESCRIPTOR,
    PATH,
    PATH_NOFOLLOW,
    FileArgument,
    HandlerWithRoot,
    find_file,
)
from .metadata import require_change_by_owner

VALUE_BYTES_MAX = 64 << 10


def _getxattr(where: FileArgument, root: Root, thread: Thread) -> Action:
    file, _ = find_file(root, thread, where)
    name = _read_stored_name(thread, file)
    if name.startswith("user.") and not name.startswith(PREFIX):
        file.require_access(thread.credentials, os.R_OK)
    value = os.getxattr(file.host_path, name, follow_symlinks=file.is_descriptor)
    return _reply(thread, value, buffer=thread.arguments[2], buffer_size=thread.arguments[3])


def _listxattr(where: FileArgument, root: Root, thread: Thread) -> Action:
    file, _ = find_file(root, thread, where)
    stored_names = os.listxattr(file.host_path, follow_symlinks=file.is_descriptor)
    names = [name.removeprefix(PREFIX) for name in stored_names if name != STAT]
    listing = b"".join(os.fsencode(name) + b"\0" for name in names)
    return _reply(thread, listing, buffer=thread.arguments[1], buffer_size=thread.arguments[2])


def _setxattr(where: FileArgument, root: Root, thread: Thread) -> Action:
    file, _ = find_file(root, thread, where)
    name = _read_stored_name(thread, file)
    _require_changeable(root, thread, file, name)
    file = root.shared_files.copy_up(file)
    value_address, value_size, flags = thread.arguments[2:5]
    if value_size > VALUE_BYTES_MAX:
        return -errno.E2BIG
    value = thread.read(value_address, value_size)
    # Setting an ACL sets the mode too, which is how `cp -p` copies a mode.
    outdated_record = file.read_record() if name == ACCESS_ACL else None
    os.setxattr(file.host_path, name, value, as_int(flags), follow_symlinks=file.is_descriptor)
    if outdated_record:
        new_mode = os.stat(file.host_path).st_mode
        ownership_records.write(file.host_path, outdated_record._replace(mode=new_mode))
    return 0


def _removexattr(where: FileArgument, root: Root, thread: Thread) -> Action:
    file, _ = find_file(root, thread, where)
    name = _read_stored_name(thread, file)
    _require_changeable(root, thread, file, name)
    file = root.shared_files.copy_up(file)
    os.removexattr(file.host_path, name, follow_symlinks=file.is_descriptor)
    return 0


def _read_stored_name(thread: Thread, file: ResolvedFile) -> str:
    """Return the host's name for the attribute in the call's second argument."""
    name = os.fsdecode(thread.read_string(thread.arguments[1]))
    if name.startswith(PREFIX):
        raise failure(errno.ENOTSUP)
    if name.startswith("security.") and name != "security.selinux" and not file.is_foreign():
        return PREFIX + name
    return name


def _require_changeable(root: Root, thread: Thread, file: ResolvedFile, stored_name: str) -> None:
    """Raise OSError unless a thread may set or remove an attribute."""
    if stored_name.startswith("system."):
        require_change_by_owner(root, thread, file)
        return
    mode = file.status.st_mode
    if stored_name.startswith(PREFIX):  # a `security.` attribute, such as the file's capabilities
        capability = SETFCAP if stored_name == RECORDED_CAPABILITY else SYS_ADMIN
        if not thread.credentials.has(capability):
            raise failure(errno.EPERM)
    elif stored_name.startswith("user."):
        if stat.S_ISDIR(mode) and mode & stat.S_ISVTX:  # a sticky directory, such as /tmp
            require_change_by_owner(root, thread, file)
        file.require_access(thread.credentials, os.W_OK)
    root.require_writable_mount(file, thread)


def _reply(thread: Thread, value: bytes, *, buffer: int, buffer_size: int) -> int:
    """Copy a value into the program's buffer, and return the call's result."""
    if buffer_size == 0:  # the program asks how much room it needs
        return len(value)
    if len(value) > buffer_size:
        return -errno.ERANGE
    thread.write(buffer, value)
    return len(value)


HANDLERS: dict[str, HandlerWithRoot] = {
    "getxattr": partial(_getxattr, PATH),
    "lgetxattr": partial(_getxattr, PATH_NOFOLLOW),
    "fgetxattr": partial(_getxattr, DESCRIPTOR),
    "listxattr": partial(_listxattr, PATH),
    "llistxattr": partial(_listxattr, PATH_NOFOLLOW),
    "flistxattr": partial(_listxattr, DESCRIPTOR),
    "setxattr": partial(_setxattr, PATH),
    "lsetxattr": partial(_setxattr, PATH_NOFOLLOW),
    "fsetxattr": partial(_setxattr, DESCRIPTOR),
    "removexattr": partial(_removexattr, PATH),
    "lremovexattr": partial(_removexattr, PATH_NOFOLLOW),
    "fremovexattr": partial(_removexattr, DESCRIPTOR),
}
