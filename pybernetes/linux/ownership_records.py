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
"""Precedes the name of a `security.` attribute that only root could set, such as capabilities."""
STAT = f"{PREFIX}stat"
File = int | str | bytes | os.PathLike[str]


class Record(NamedTuple):
    """What a container sees of a file."""

    uid: int
    gid: int
    mode: int
    """As st_mode, with the file's type."""

    def format(self) -> bytes:
        """Return the value of STAT."""
        return b"%d:%d:%04o" % (self.uid, self.gid, stat.S_IMODE(self.mode))


def can_have_record(mode: int) -> bool:
    """Return whether a file of this type can have one."""
    return stat.S_ISREG(mode) or stat.S_ISDIR(mode)


def real_mode(mode: int) -> int:
    """Return the st_mode of a file with this recorded one.

    A directory whose owner may not search it loses the bits of the others too. So all users may
    search a directory whose real mode says so, and a path's check can skip its record.
    """
    if not stat.S_ISDIR(mode):
        return mode | 0o600 | (stat.S_IXUSR if mode & 0o111 else 0)
    return (mode if mode & stat.S_IXUSR else mode & ~0o077) | stat.S_IRWXU


def parse(value: bytes, mode: int) -> Record | None:
    """Return the record of a file with this real st_mode; None if the value is malformed.

    The real mode counts if another program has changed it since.
    """
    try:
        uid, gid, bits = value.split(b":")[:3]
        recorded = stat.S_IFMT(mode) | int(bits, 8) & 0o7777
        ids = int(uid), int(gid)
    except ValueError:
        return None
    is_valid = min(ids) >= 0 and max(ids) < 0xFFFFFFFF
    return Record(*ids, recorded if real_mode(recorded) == mode else mode) if is_valid else None


def read(file: File, mode: int) -> Record | None:
    """Return the record of a file with this real st_mode, if it has one. Raises OSError."""
    if can_have_record(mode):
        try:
            return parse(os.getxattr(file, STAT), mode)
        except OSError as error:
            if error.errno not in (errno.ENODATA, errno.ENOTSUP, errno.EACCES):
                raise
    return None


def write(file: File, record: Record, mode: int = 0) -> bool:
    """Record an owner and a mode; `mode` is the real st_mode, if it is known. Raises OSError.

    Return False if the file or its file system cannot have a record. It then only gets the mode.
    """
    if can_have_record(record.mode):
        if mode != real_mode(record.mode):
            os.chmod(file, real_mode(record.mode))
        try:
            os.setxattr(file, STAT, record.format())
        except OSError as error:
            if error.errno != errno.ENOTSUP:
                raise
        else:
            return True
    if not stat.S_ISLNK(record.mode):
        os.chmod(file, record.mode)
    return False
