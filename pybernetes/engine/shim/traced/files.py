"""Emulates the owner and the permission checks of a file in a traced container.

A file of the node's user that has no record, such as one in a `hostPath`, appears to belong to
whoever looks at it.
"""

import errno
import os
import stat
from contextlib import suppress
from typing import NamedTuple

from pybernetes.linux import ownership_records, xattrs
from pybernetes.linux.capabilities import DAC_OVERRIDE
from pybernetes.linux.ownership_records import Ownership

from .actions import failure
from .credentials import Credentials

NODE_UID = os.geteuid()
"""The user that the tracer and all its threads really are."""
RECORDED_CAPABILITY = ownership_records.PREFIX + xattrs.CAPABILITY
"""The attribute in which the host stores a program's file capabilities."""
DELETED_SUFFIX = b" (deleted)"
"""What the kernel appends to the target of a link in /proc once the file has lost that name."""


class ResolvedFile(NamedTuple):
    """The result of resolving a path. The path's last component need not exist."""

    path: bytes
    """The path in the container."""
    host_path: bytes
    status_if_exists: os.stat_result | None
    is_descriptor: bool = False
    """Whether both paths name a link such as /proc/PID/fd/3, which only the kernel can follow."""

    @property
    def exists(self) -> bool:
        return self.status_if_exists is not None

    @property
    def status(self) -> os.stat_result:
        """The file's real status on the host. Raises OSError if the file does not exist."""
        if self.status_if_exists is None:
            raise failure(errno.ENOENT)
        return self.status_if_exists

    def parent(self) -> ResolvedFile:
        """Return the directory of a file that is not a mount point. Raises OSError."""
        path = self.path.rpartition(b"/")[0]
        host_path = self.host_path.rpartition(b"/")[0] or b"/"
        return ResolvedFile(path, host_path, os.stat(host_path))

    def is_foreign(self) -> bool:
        """Return whether the file is another real user's, for which the tracer emulates nothing."""
        owner_uid = self.status.st_uid
        is_node_root = NODE_UID == 0
        return owner_uid != NODE_UID and not is_node_root

    def read_record(self) -> Ownership | None:
        """Return the recorded owner and mode, if the file has a record."""
        if self.is_foreign():
            return None
        return ownership_records.read(self.host_path, self.status.st_mode)

    def ownership_for(self, viewer: Credentials) -> Ownership:
        """Return the owner and mode that a thread sees."""
        if record := self.read_record():
            return record
        status = self.status
        if status.st_uid == NODE_UID:
            return Ownership(viewer.uids.file_system, viewer.gids.file_system, status.st_mode)
        return Ownership(status.st_uid, status.st_gid, status.st_mode)

    def grants_owner_rights_to(self, user: Credentials) -> bool:
        """Return whether a thread has the rights of the file's owner."""
        return user.acts_as_owner(self.ownership_for(user))

    def require_access(self, user: Credentials, access: int) -> None:
        """Raise OSError unless a thread may use the file; `access` combines R_OK, W_OK and X_OK."""
        if self.is_foreign():  # the kernel decides, by the node's user
            return
        if user.has(DAC_OVERRIDE) and not access & os.X_OK:  # this saves reading the record
            return
        if user.may_access(self.ownership_for(user), access):
            return
        # ACLs are not evaluated: a file that has one is assumed to admit every user.
        if not self.read_attribute(xattrs.ACCESS_ACL):
            raise failure(errno.EACCES)

    def read_attribute(self, name: str) -> bytes:
        """Return an extended attribute; empty if it is missing."""
        try:
            return os.getxattr(self.host_path, name)
        except OSError as error:
            if error.errno not in ownership_records.NO_ATTRIBUTE_ERRNOS:
                raise
            return b""


def record_creator(host_path: bytes, creator: Credentials, directory: ResolvedFile) -> None:
    """Record the owner of a file that a thread has just created in a directory."""
    if directory.status.st_mode & stat.S_ISGID:
        gid = directory.ownership_for(creator).gid
    else:
        gid = creator.gids.file_system
    # Another process may have removed the file, or its file system gives every file to one owner.
    with suppress(FileNotFoundError, PermissionError):
        mode = os.stat(host_path).st_mode
        ownership = Ownership(uid=creator.uids.file_system, gid=gid, mode=mode)
        ownership_records.write(host_path, ownership, current_host_mode=mode)
