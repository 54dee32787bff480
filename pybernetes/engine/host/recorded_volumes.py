"""Tracks the PVs whose files have recorded owners, and converts those to real owners.

If a traced node later gets namespaces, the records (see `owner_keeping`) are *realized*: applied
with chown and chmod, and removed.

A container with namespaces could forge a record, as it can write any `user` attribute. So records
are trusted only in a "marked" PV, which has a marker file outside its directory. A PV is realized
and unmarked before a container with namespaces gets it.
"""

import os
import stat
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path
from typing import Final

from pybernetes.linux import ownership_records
from pybernetes.linux.files import sync_directory, sync_file_system
from pybernetes.linux.ownership_records import PREFIX, STAT, Ownership, can_have_record
from pybernetes.linux.users import ID_MAX, Ids
from pybernetes.linux.xattrs import CAPABILITY, xattr_names

from . import container_files, directory_locks, privileges, user_namespace, volume_owners
from .owner_keeping import OwnerKeeping

NEW_VOLUME_MODE: Final = 0o777
"""The mode of a new PV's directory.

It lets every user in, so recording root as the owner locks nobody out of existing data.
"""


def marker(volume: Path) -> Path:
    """Return the file whose existence marks a PV."""
    return volume.parent.with_name("recorded-volumes") / volume.name


def mark(volume: Path) -> None:
    """Mark a PV, durably. Raises OSError."""
    path = marker(volume)
    path.parent.mkdir(exist_ok=True)
    path.touch()
    sync_directory(path.parent)


def adapt(volume: Path, owners: OwnerKeeping) -> None:
    """Prepare a provisioned PV for this node's containers; this may be slow. Raises OSError."""
    if owners.are_recorded:
        _prepare_for_tracer(volume)
    elif marker(volume).exists():
        # Run `realize` as root, with the highest IDs that this node can give to a file.
        highest_id = ID_MAX if privileges.is_root() else 0
        last_uid = user_namespace.nearest_uid(highest_id)
        last_gid = user_namespace.nearest_gid(highest_id)
        container_files.run_as_root("realize", volume, last_uid, last_gid)


def _prepare_for_tracer(volume: Path) -> None:
    """Mark a PV unless it may have forged records, and record root as the owner of a new one."""
    if not marker(volume).exists() and not _may_have_records(volume):
        mark(volume)
    info = volume.stat()
    is_open_to_all = info.st_mode & NEW_VOLUME_MODE == NEW_VOLUME_MODE
    is_own = info.st_uid == os.geteuid()
    if is_open_to_all and is_own and not ownership_records.read(volume, info.st_mode):
        ownership_records.write(volume, Ownership(uid=0, gid=0, mode=info.st_mode))


def owners_mark(volume: Path) -> bytes:
    """Return the value that `realize` stores in `volume_owners.ATTRIBUTE` of the PV's directory.

    The value is REAL_IDS if every file has a record, and so will belong to the user who wrote it.
    It is ONE_OWNER if some file has none, because it was written before owners were recorded. The
    attribute is unrelated to the marker file.
    """
    for path, info in _walk_bottom_up(volume):
        if can_have_record(info.st_mode) and not ownership_records.read(path, info.st_mode):
            return volume_owners.ONE_OWNER
    return volume_owners.REAL_IDS


def realize(volume: Path, highest_ids: Ids) -> None:
    """Apply and remove a PV's records, and then remove its marker file. Raises OSError.

    `highest_ids` replace any higher UID or GID. An interrupted conversion leaves the marker, and so
    is repeated.
    """
    with directory_locks.locked(marker(volume).parent, directory_locks.EXCLUSIVE, wait=True):
        if not marker(volume).exists():  # another pod has converted it, and may be running
            return
        has_several_users = highest_ids.uid != 0
        if has_several_users and volume_owners.ATTRIBUTE not in xattr_names(str(volume)):
            with suppress(OSError):  # without attributes, it has no records either
                os.setxattr(volume, volume_owners.ATTRIBUTE, owners_mark(volume))
        # Only root can apply the records. Otherwise they stay, and are ignored without the marker.
        if os.geteuid() == 0:
            for path, info in _walk_bottom_up(volume):
                _realize_file(path, info, highest_ids)
        sync_file_system(volume)
        marker(volume).unlink()
        sync_directory(marker(volume).parent)


def _realize_file(path: str, info: os.stat_result, highest_ids: Ids) -> None:
    if ownership := _recorded_ownership(path, info):
        _apply_ownership(path, info, ownership, highest_ids)
    for name in _record_names(path, info):
        os.removexattr(path, name)


def _recorded_ownership(path: str, info: os.stat_result) -> Ownership | None:
    """Return the ownership that is recorded for a file, or None.

    Symlinks, FIFOs and sockets cannot have records. If such a file belongs to this process's user,
    the record of its directory applies.
    """
    if info.st_uid == os.geteuid() and not can_have_record(info.st_mode):
        directory = os.path.dirname(path)
        return ownership_records.read(directory, os.stat(directory).st_mode)
    return ownership_records.read(path, info.st_mode)


def _apply_ownership(
    path: str, info: os.stat_result, ownership: Ownership, highest_ids: Ids
) -> None:
    owner = Ids(uid=min(ownership.uid, highest_ids.uid), gid=min(ownership.gid, highest_ids.gid))
    was_owner_right = owner == Ids(info.st_uid, info.st_gid)
    if not was_owner_right:
        os.chown(path, owner.uid, owner.gid, follow_symlinks=False)
    if not can_have_record(info.st_mode):
        return
    mode = ownership.mode
    if was_owner_right and owner != Ids(uid=0, gid=0):
        # The owner was already right, so an interrupted conversion has run chown, which clears the
        # setuid bit. Take the mode from the record's raw text, which still has that bit.
        _uid, _gid, octal_mode, *_ = os.getxattr(path, STAT).split(b":")
        mode = int(octal_mode, 8)
    with suppress(OSError):  # most files have no capabilities
        os.setxattr(path, CAPABILITY, os.getxattr(path, PREFIX + CAPABILITY))
    os.chmod(path, stat.S_IMODE(mode))


def _record_names(path: str, info: os.stat_result) -> list[str]:
    """Return the names of the xattrs that make up a file's record."""
    if not can_have_record(info.st_mode):
        return []
    return [name for name in xattr_names(path) if name.startswith(PREFIX)]


def _may_have_records(volume: Path) -> bool:
    """Return whether a file has a record, or an unreadable directory could hide such a file."""
    for path, info in _walk_bottom_up(volume):
        hides_entries = stat.S_ISDIR(info.st_mode) and not os.access(path, os.R_OK | os.X_OK)
        if hides_entries or _record_names(path, info):
            return True
    return False


def _walk_bottom_up(volume: Path) -> Iterator[tuple[str, os.stat_result]]:
    """Yield the path and lstat of everything in a PV; a directory comes after its entries."""
    for _, subdirectories, files, descriptor in os.fwalk(volume, topdown=False):
        for name in (*files, *subdirectories):
            path = f"/proc/self/fd/{descriptor}/{name}"
            # A container may have removed the entry, or have made its directory unsearchable.
            with suppress(FileNotFoundError, PermissionError):
                yield path, os.lstat(path)
    yield str(volume), volume.stat()
