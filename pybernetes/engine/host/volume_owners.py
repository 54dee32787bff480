"""Marks how the files of a PersistentVolume are owned, and converts them between two forms.

With *real IDs*, each file belongs to the container's user that wrote it. With *one owner*, that
user's files belong to root of the user namespace instead. That is the form in a rootless cluster
that cannot give containers their own user IDs, and in every rootless PV of version 0.2.0 or older.

The mark is an extended attribute of the volume's directory, so clones and snapshots have it too. A
PV without a mark has one owner in a rootless cluster, and real IDs in a cluster that root runs.
"""

import errno
import os
from contextlib import suppress
from pathlib import Path
from typing import Final

from pybernetes.linux import mounting
from pybernetes.linux.users import Ids

ATTRIBUTE: Final = "user.pybernetes.real-ids"
REAL_IDS: Final = b""
"""The value that marks a PV whose files belong to the users that wrote them."""
ONE_OWNER: Final = b"no"
"""The value that marks a root cluster's PV whose files came from a cluster without real IDs."""


def has_real_ids(volume: Path) -> bool | None:
    """Return whether a rootless cluster's PV has real IDs. Raises OSError.

    Return None if its file system cannot store the mark.
    """
    try:
        return os.getxattr(volume, ATTRIBUTE) != ONE_OWNER
    except PermissionError:  # it belongs to a container's user, which only real IDs allow
        return True
    except OSError as error:
        if error.errno == errno.ENODATA:
            return False
        if error.errno == errno.ENOTSUP:
            return None
        raise


def has_one_owner(volume: Path) -> bool:
    """Return whether a root cluster's PV still needs to be converted."""
    with suppress(OSError):  # usually it has no mark
        return os.getxattr(volume, ATTRIBUTE) == ONE_OWNER
    return False


def mark_if_empty(volume: Path) -> None:
    """Mark a new volume, before a container with real IDs writes to it. Raises OSError."""
    with os.scandir(volume) as entries:
        is_empty = next(entries, None) is None
    if is_empty and has_real_ids(volume) is False:
        os.setxattr(volume, ATTRIBUTE, REAL_IDS)


def convert(volume: Path, old: Ids, new: Ids) -> None:
    """Give the files of one user and group to another, and then update the mark. Raises OSError.

    An interrupted conversion is repeated. Symlinks are never followed, and what is mounted in the
    volume keeps its owners.
    """
    top = volume.parent.resolve() / volume.name  # as the mount table has it
    mount_points = {mount.path for mount in mounting.below(top)}
    for path, subdirectories, files, directory_fd in os.fwalk(top):
        for names in (subdirectories, files):
            names[:] = [name for name in names if f"{path}/{name}" not in mount_points]
        for name in (".", *files, *subdirectories):  # these include symlinks to directories
            with suppress(FileNotFoundError):  # a running container has removed it
                info = os.stat(name, dir_fd=directory_fd, follow_symlinks=False)
                if info.st_uid == old.uid:
                    gid = new.gid if info.st_gid == old.gid else -1  # -1 keeps the group
                    os.chown(name, new.uid, gid, dir_fd=directory_fd, follow_symlinks=False)
    if new.uid != 0:
        os.setxattr(volume, ATTRIBUTE, REAL_IDS)
    elif has_real_ids(volume):  # the files went to root, so the volume has one owner
        os.removexattr(volume, ATTRIBUTE)
