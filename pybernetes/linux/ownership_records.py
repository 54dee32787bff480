"""Records a file's owner and mode in an extended attribute, for users who cannot chown.

The format is that of containers/storage and fuse-overlayfs: `UID:GID:MODE`, with an octal mode.
Linux allows such attributes only on regular files and directories.

A file with a record has two modes. Containers see the *recorded mode*. The kernel enforces the
*host mode*, which always lets the file's owner on the host read and write it.
"""

import errno
import os
import stat
from typing import NamedTuple

PREFIX = "user.containers.override_"
"""The prefix of the attributes that stand in for what only root could set.

It is followed by `stat`, or by the name of a root-only attribute such as `security.capability`.
"""
STAT = f"{PREFIX}stat"
"""The name of the attribute that holds the record."""
NO_ID = 0xFFFFFFFF
"""(uid_t) -1, which no user or group can have. As an argument, it leaves an ID unchanged."""
PERMISSION_BITS = 0o7777
EXECUTE_BITS = stat.S_IXUSR | stat.S_IXGRP | stat.S_IXOTH
NO_ATTRIBUTE_ERRNOS = (errno.ENODATA, errno.ENOTSUP, errno.EACCES)
"""The errors of getxattr(2) after which a file counts as not having the attribute."""
_OWNER_READ_WRITE = stat.S_IRUSR | stat.S_IWUSR

PathOrDescriptor = int | str | bytes | os.PathLike[str]


class Ownership(NamedTuple):
    """The owner and mode that a container sees on a file."""

    uid: int
    gid: int
    mode: int
    """The recorded mode. Like st_mode, it includes the file's type."""

    def format(self) -> bytes:
        """Return the value of the attribute STAT."""
        return b"%d:%d:%04o" % (self.uid, self.gid, stat.S_IMODE(self.mode))


def can_have_record(st_mode: int) -> bool:
    """Return whether Linux allows `user.` attributes on a file with this st_mode."""
    return stat.S_ISREG(st_mode) or stat.S_ISDIR(st_mode)


def host_mode_for(recorded_mode: int) -> int:
    """Return the st_mode that a file with this recorded mode has on the host."""
    if stat.S_ISDIR(recorded_mode):
        host_mode = recorded_mode | stat.S_IRWXU
        if not recorded_mode & stat.S_IXUSR:
            # Path lookups save time: if the host mode lets the group and the others search a
            # directory, they assume that everyone may, and do not read the record. This directory's
            # owner may not search it, so clear those bits to make lookups read the record.
            host_mode &= ~(stat.S_IRWXG | stat.S_IRWXO)
        return host_mode
    if recorded_mode & EXECUTE_BITS:
        return recorded_mode | stat.S_IRWXU
    return recorded_mode | _OWNER_READ_WRITE


def parse(value: bytes, host_mode: int) -> Ownership | None:
    """Parse a file's record; None if it is malformed."""
    try:
        uid_text, gid_text, permissions_text = value.split(b":")[:3]
        uid = int(uid_text)
        gid = int(gid_text)
        permissions = int(permissions_text, 8) & PERMISSION_BITS
    except ValueError:
        return None
    if not (0 <= uid < NO_ID and 0 <= gid < NO_ID):
        return None
    recorded_mode = stat.S_IFMT(host_mode) | permissions
    if host_mode_for(recorded_mode) != host_mode:
        # A program that is unaware of records has called chmod, so the recorded mode is stale.
        return Ownership(uid, gid, host_mode)
    return Ownership(uid, gid, recorded_mode)


def read(file: PathOrDescriptor, host_mode: int) -> Ownership | None:
    """Return a file's record, if it has one. Raises OSError."""
    if not can_have_record(host_mode):
        return None
    try:
        return parse(os.getxattr(file, STAT), host_mode)
    except OSError as error:
        if error.errno not in NO_ATTRIBUTE_ERRNOS:
            raise
        return None


def write(
    file: PathOrDescriptor, ownership: Ownership, *, current_host_mode: int | None = None
) -> bool:
    """Record an owner and a mode. Raises OSError.

    Passing `current_host_mode` may save a chmod.

    Return False if the file or its file system cannot have a record. In that case, `ownership.mode`
    becomes the host mode, except on a symbolic link.
    """
    if can_have_record(ownership.mode):
        new_host_mode = host_mode_for(ownership.mode)
        # The chmod comes first, because setting an attribute needs write permission.
        if current_host_mode != new_host_mode:
            os.chmod(file, new_host_mode)
        try:
            os.setxattr(file, STAT, ownership.format())
        except OSError as error:
            if error.errno != errno.ENOTSUP:
                raise
        else:
            return True
    if not stat.S_ISLNK(ownership.mode):
        os.chmod(file, ownership.mode)
    return False
