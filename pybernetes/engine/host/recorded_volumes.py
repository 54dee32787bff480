"""The PVs whose records of owners are true, and their conversion once the tracer is left.

An isolated container can write a record of any owner, as it can any `user` attribute. So records
count only in a PV that is marked outside its directory, and no such container gets a marked PV.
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

OPEN: Final = 0o777
"""The mode of a new PV. With it, recording root as the owner locks no user out of older data."""


def marker(volume: Path) -> Path:
    """Return the file whose existence marks a PV."""
    return volume.parent.with_name("recorded-volumes") / volume.name


def mark(volume: Path) -> None:
    """Mark a PV, durably. Raises OSError."""
    (directory := marker(volume).parent).mkdir(exist_ok=True)
    marker(volume).touch()
    sync_directory(directory)


def adapt(volume: Path, owners: OwnerKeeping) -> None:
    """Prepare a provisioned PV for this node's containers; this may be slow. Raises OSError."""
    if owners.are_recorded:
        if not marker(volume).exists() and not any(_may_have_record(*x) for x in _files(volume)):
            mark(volume)
        is_open = (info := volume.stat()).st_mode & OPEN == OPEN and info.st_uid == os.geteuid()
        if is_open and not ownership_records.read(volume, info.st_mode):
            ownership_records.write(volume, Ownership(0, 0, info.st_mode))
    elif marker(volume).exists():
        last = ID_MAX if privileges.is_root() else 0
        ids = user_namespace.nearest_uid(last), user_namespace.nearest_gid(last)
        container_files.run_as_root("realize", volume, *ids)


def owners_mark(volume: Path) -> bytes:
    """Return the `volume_owners` mark of a marked PV: files from before records have no owner."""
    modes = ((path, x.st_mode) for path, x in _files(volume) if can_have_record(x.st_mode))
    return b"" if all(ownership_records.read(*each) for each in modes) else volume_owners.ONE_OWNER


def realize(volume: Path, last: Ids) -> None:
    """Apply and remove a PV's records, with IDs up to `last`, and then its mark. Raises OSError.

    An interrupted conversion is repeated.
    """
    with directory_locks.locked(marker(volume).parent, directory_locks.EXCLUSIVE, wait=True):
        if not marker(volume).exists():  # another pod has converted it, and may be running
            return
        if last.uid and volume_owners.ATTRIBUTE not in xattr_names(str(volume)):
            with suppress(OSError):  # without attributes, it has no records either
                os.setxattr(volume, volume_owners.ATTRIBUTE, owners_mark(volume))
        for path, info in _files(volume) if os.geteuid() == 0 else ():  # or the records just lapse
            _realize(path, info, last)
        sync_file_system(volume)
        marker(volume).unlink()
        sync_directory(marker(volume).parent)


def _realize(path: str, info: os.stat_result, last: Ids) -> None:
    is_recordable = can_have_record(info.st_mode)
    is_own = info.st_uid == os.geteuid()
    source = os.path.dirname(path) if is_own and not is_recordable else None
    found = (source, os.stat(source).st_mode) if source else (path, info.st_mode)
    if record := ownership_records.read(*found):
        ids, mode = (min(record.uid, last.uid), min(record.gid, last.gid)), record.mode
        if ids != (info.st_uid, info.st_gid):
            os.chown(path, *ids, follow_symlinks=False)
        elif is_recordable and any(ids):  # an interrupted run's chown has cleared the setuid bit
            mode = int(os.getxattr(path, STAT).split(b":")[2], 8)
        if is_recordable:
            with suppress(OSError):  # most files have none
                os.setxattr(path, CAPABILITY, os.getxattr(path, PREFIX + CAPABILITY))
            os.chmod(path, stat.S_IMODE(mode))
    for name in _record_names(path, info):
        os.removexattr(path, name)


def _record_names(path: str, info: os.stat_result) -> list[str]:
    names = xattr_names(path) if can_have_record(info.st_mode) else ()
    return [each for each in names if each.startswith(PREFIX)]


def _may_have_record(path: str, info: os.stat_result) -> bool:
    is_closed = stat.S_ISDIR(info.st_mode) and not os.access(path, os.R_OK | os.X_OK)
    return is_closed or bool(_record_names(path, info))


def _files(volume: Path) -> Iterator[tuple[str, os.stat_result]]:
    """Yield the path and lstat of every entry, and of a directory after those in it."""
    for _, names, files, directory in os.fwalk(volume, topdown=False):
        for path in (f"/proc/self/fd/{directory}/{name}" for name in (*files, *names)):
            # A container has removed it, or its directory, which is yielded too, is closed.
            with suppress(FileNotFoundError, PermissionError):
                yield path, os.lstat(path)
    yield str(volume), volume.stat()
