"""Finds out which features that containers need are missing from a directory's file system.

Some features are tested by trying them on a temporary file, which is always removed.
"""

import errno
import os
import stat
from enum import Enum, auto
from pathlib import Path
from tempfile import NamedTemporaryFile
from typing import Final

from pybernetes.engine.host import privileges
from pybernetes.engine.images import location
from pybernetes.linux import namespaces, ownership_records, users
from pybernetes.linux.mounting import MS

TRIAL_PREFIX: Final = ".pybernetes-trial-"
OTHER_ID: Final = 1
"""A user and group that every namespace with more than one ID has."""
CHOWN_REFUSALS: Final = (errno.EPERM, errno.EACCES, errno.EINVAL, errno.ENOTSUP, errno.ENOSYS)
"""NFS 4 returns EINVAL for an ID that its server cannot map."""


class Fault(Enum):
    """What a file system denies. Whether that matters depends on how containers run."""

    NOEXEC = auto()
    NO_CHOWN = auto()
    """Files cannot be given to another user.

    An NFS server ignores the capabilities of a user namespace, and may squash the real root.
    """
    NO_RECORDS = auto()
    """Extended attributes are missing. Containers without namespaces store file owners in them."""


def find_faults(directory: Path) -> list[Fault]:
    """Return the faults of a directory, which need not exist yet."""
    existing = location.nearest_existing(directory)
    faults = []
    if os.statvfs(existing).f_flag & MS.NOEXEC:
        faults.append(Fault.NOEXEC)
    # Trying a chown starts three processes, so it is skipped on an ordinary local disk.
    if not location.is_local(existing) and _refuses_chown(existing):
        faults.append(Fault.NO_CHOWN)
    if _refuses_records(existing):
        faults.append(Fault.NO_RECORDS)
    return faults


def _refuses_chown(directory: Path) -> bool:
    """Try a chown as root, in a fork. A trial that cannot be made counts as no refusal."""

    def is_refused() -> bool:
        if not privileges.is_root():
            users.enter_own()  # become root of a new user namespace
        highest_uid_and_gid = users.last_ids()
        has_other_user = min(highest_uid_and_gid) >= OTHER_ID
        return has_other_user and not _can_give_file_away(directory)

    return namespaces.is_true_in_fork(is_refused)


def _can_give_file_away(directory: Path) -> bool:
    """Return whether a chown works. With NFS root_squash, even creating the file may be refused."""
    try:
        with NamedTemporaryFile(dir=directory, prefix=TRIAL_PREFIX) as file:
            os.chown(file.name, OTHER_ID, OTHER_ID)
            return os.stat(file.name).st_uid == OTHER_ID  # a VM's shared folder may only pretend
    except OSError as error:
        if error.errno not in CHOWN_REFUSALS:
            raise
        return False


def _refuses_records(directory: Path) -> bool:
    record = ownership_records.Ownership(uid=OTHER_ID, gid=OTHER_ID, mode=stat.S_IFREG)
    try:
        with NamedTemporaryFile(dir=directory, prefix=TRIAL_PREFIX) as file:
            return not ownership_records.write(file.name, record)
    except OSError:
        return False  # a full or read-only directory is reported by the command that writes to it
