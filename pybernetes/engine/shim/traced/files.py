"""A file that a call names: whose it is for the container, and who may use it.

Its owner and mode are those of its record (`pybernetes.linux.ownership_records`). A file of the
node's user that has no record, such as one of a `hostPath`, belongs to whoever looks at it.
"""

import errno
import os
import stat
from contextlib import suppress
from typing import NamedTuple

from pybernetes.linux import ownership_records
from pybernetes.linux.capabilities import DAC_OVERRIDE
from pybernetes.linux.ownership_records import Ownership

from .credentials import Credentials
from .thread import failure

OWN_UID = os.geteuid()
ACL = "system.posix_acl_access"


class File(NamedTuple):
    """A resolved path, whose last name need not exist."""

    path: bytes
    host: bytes
    found: os.stat_result | None
    is_descriptor: bool = False
    """The paths are a link in /proc, which only the kernel can follow."""

    @property
    def exists(self) -> bool:
        """Whether the last name exists."""
        return self.found is not None

    @property
    def info(self) -> os.stat_result:
        """Its status on the host. Raises OSError if it does not exist."""
        if self.found is None:
            raise failure(errno.ENOENT)
        return self.found

    def parent(self) -> "File":
        """Return its directory, unless it is a mount point. Raises OSError."""
        host = self.host.rpartition(b"/")[0] or b"/"
        return File(self.path.rpartition(b"/")[0], host, os.stat(host))

    def record(self) -> Ownership | None:
        """Return its record, if it has one."""
        is_own = OWN_UID in (0, self.info.st_uid)
        return ownership_records.read(self.host, self.info.st_mode) if is_own else None

    def seen_by(self, user: Credentials) -> Ownership:
        """Return its owner and mode."""
        if record := self.record():
            return record
        if (info := self.info).st_uid == OWN_UID:
            return Ownership(user.uids.files, user.gids.files, info.st_mode)
        return Ownership(info.st_uid, info.st_gid, info.st_mode)

    def require(self, user: Credentials, wanted: int) -> None:
        """Raise OSError unless a user may use it; `wanted` has the bits of access(2)."""
        if OWN_UID not in (0, self.info.st_uid):  # the kernel decides by the node's user
            return
        if user.has(DAC_OVERRIDE) and not wanted & os.X_OK:
            return
        if not (user.allows(self.seen_by(user), wanted) or self.attribute(ACL)):
            raise failure(errno.EACCES)

    def attribute(self, name: str) -> bytes:
        """Return an extended attribute; empty if it is missing."""
        try:
            return os.getxattr(self.host, name)
        except OSError as error:
            if error.errno not in (errno.ENODATA, errno.ENOTSUP, errno.EACCES):
                raise
            return b""


def claim(host: bytes, user: Credentials, directory: File) -> None:
    """Record who has created a file in a directory."""
    is_inherited = directory.info.st_mode & stat.S_ISGID
    gid = directory.seen_by(user).gid if is_inherited else user.gids.files
    # Another process has removed it, or its file system gives every file to one owner.
    with suppress(FileNotFoundError, PermissionError):
        mode = os.stat(host).st_mode
        ownership_records.write(host, Ownership(user.uids.files, gid, mode), mode)
