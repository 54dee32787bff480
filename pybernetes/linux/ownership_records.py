"""Records a file's owner and mode in an extended attribute, for users who cannot chown.

The format is that of containers/storage and fuse-overlayfs: `UID:GID:MODE`, with an octal mode.
The file's real mode then lets its real owner read and write it. Linux allows such attributes only
on regular files and directories.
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
ATTRIBUTE_UNAVAILABLE = (errno.ENODATA, errno.ENOTSUP, errno.EACCES)
"""The errors of getxattr(2) after which a file counts as not having the attribute."""
_OWNER_READ_WRITE = stat.S_IRUSR | stat.S_IWUSR

PathOrDescriptor = int | str | bytes | os.PathLike[str]


class Ownership(NamedTuple):
    """The owner and mode that a container sees on a file."""

    uid: int
    gid: int
    mode: int
    """As st_mode, with the file's type."""

    def format(self) -> bytes:
        """Return the value of the attribute STAT."""
        return b"%d:%d:%04o" % (self.uid, self.gid, stat.S_IMODE(self.mode))


def can_have_record(mode: int) -> bool:
    """Return whether Linux allows `user.` attributes on a file with this st_mode."""
    return stat.S_ISREG(mode) or stat.S_ISDIR(mode)


def real_mode(recorded_mode: int) -> int:
    """Return the st_mode that a file with this recorded mode has on the host.

    The real owner always gets full access. If the recorded owner may not search a directory, the
    bits of the group and the others are cleared. So a real mode that lets the group and the others
    search proves that everyone may, and a permission check need not read the record.
    """
    if stat.S_ISDIR(recorded_mode):
        if not recorded_mode & stat.S_IXUSR:
            recorded_mode &= ~(stat.S_IRWXG | stat.S_IRWXO)
        return recorded_mode | stat.S_IRWXU
    if recorded_mode & EXECUTE_BITS:
        return recorded_mode | stat.S_IRWXU
    return recorded_mode | _OWNER_READ_WRITE


def parse(value: bytes, mode: int) -> Ownership | None:
    """Parse the record of a file whose real st_mode is `mode`; None if it is malformed."""
    try:
        uid_text, gid_text, mode_text = value.split(b":")[:3]
        uid = int(uid_text)
        gid = int(gid_text)
        recorded_mode = stat.S_IFMT(mode) | (int(mode_text, 8) & PERMISSION_BITS)
    except ValueError:
        return None
    if not (0 <= uid < NO_ID and 0 <= gid < NO_ID):
        return None
    if real_mode(recorded_mode) != mode:
        # A program that is unaware of records has called chmod, so the recorded mode is stale.
        return Ownership(uid, gid, mode)
    return Ownership(uid, gid, recorded_mode)


def read(file: PathOrDescriptor, mode: int) -> Ownership | None:
    """Return the record, if any, of a file whose real st_mode is `mode`. Raises OSError."""
    if not can_have_record(mode):
        return None
    try:
        return parse(os.getxattr(file, STAT), mode)
    except OSError as error:
        if error.errno not in ATTRIBUTE_UNAVAILABLE:
            raise
        return None


def write(file: PathOrDescriptor, ownership: Ownership, mode: int = 0) -> bool:
    """Record an owner and a mode. Raises OSError.

    `mode` is the file's current real st_mode, or 0 if it is unknown. Passing it may save a chmod.

    Return False if the file or its file system cannot have a record. In that case, `ownership.mode`
    becomes the real mode, except on a symbolic link.
    """
    if can_have_record(ownership.mode):
        new_real_mode = real_mode(ownership.mode)
        if mode != new_real_mode:  # first, because setting an attribute needs write permission
            os.chmod(file, new_real_mode)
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
