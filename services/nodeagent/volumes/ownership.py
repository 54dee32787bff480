"""Applies a pod's `fsGroup` to the files of a volume.

Where owners are recorded, only a file's record is changed. A file without a record stays as it is,
because it belongs to every user.

Running containers may modify a volume during the walk, so symlinks are never followed. Source:
Kubernetes pkg/volume/volume_linux.go.
"""

import os
import stat
from pathlib import Path

from pybernetes.engine.host.owner_keeping import OwnerKeeping
from pybernetes.engine.host.privileges import is_root
from pybernetes.engine.host.user_namespace import nearest_gid
from pybernetes.linux import ownership_records
from pybernetes.linux.files import O_PATH, path_of
from pybernetes.linux.ownership_records import Ownership

READ_BITS = 0o440
WRITE_BITS = 0o660
ON_ROOT_MISMATCH = "OnRootMismatch"
DIRECTORY_BITS = stat.S_ISGID | 0o110
"""Extra mode bits for directories; setgid makes new files inherit the group."""


def record_of(path: Path | str, owners: OwnerKeeping) -> Ownership | None:
    """Return a file's record, if it has one and containers see it."""
    return ownership_records.read(path, os.stat(path).st_mode) if owners.are_recorded else None


def set_group(
    path: Path,
    group: int | None,
    owners: OwnerKeeping,
    *,
    read_only: bool = False,
    deep: bool = True,
) -> None:
    """Give the files under `path` the group, and access for that group.

    Without `deep`, only `path` itself is changed. It always comes last, because the policy
    OnRootMismatch takes a matching root to mean that the whole tree is done.
    """
    if group is None or not (is_root() or owners.are_recorded):
        return
    group = nearest_gid(group)
    added_bits = READ_BITS if read_only else WRITE_BITS
    if deep and path.is_dir():
        for _, subdirectories, files, dir_fd in os.fwalk(path, topdown=False):
            for name in (*files, *subdirectories):
                _set_entry_group(name, dir_fd, group, added_bits, owners)
    _set_entry_group(str(path), None, group, added_bits, owners)


def ensure(path: Path, group: int | None, owners: OwnerKeeping, *, policy: str) -> None:
    """Set the group of a volume; OnRootMismatch skips one whose root already matches."""
    if group is None:
        return
    if policy == ON_ROOT_MISMATCH and _root_matches(path, group, owners):
        return
    set_group(path, group, owners)


def _root_matches(path: Path, group: int, owners: OwnerKeeping) -> bool:
    """Return whether a volume's root directory already has the group and mode."""
    info = path.stat()
    required = WRITE_BITS | DIRECTORY_BITS
    if owners.are_recorded:
        record = record_of(path, owners)
        if record is None:
            return True
        return record.gid == group and record.mode & required == required
    has_group = info.st_gid == nearest_gid(group)
    return has_group and info.st_mode & required == required and path.is_dir()


def _set_entry_group(
    name: str, dir_fd: int | None, group: int, added_bits: int, owners: OwnerKeeping
) -> None:
    """Set the group of one file, and add `added_bits` to its mode.

    `name` is relative to `dir_fd`, or is a path if that is None.
    """
    try:
        descriptor = os.open(name, O_PATH | os.O_NOFOLLOW, dir_fd=dir_fd)
    except FileNotFoundError:  # a running container has removed it
        return
    try:
        entry_stat = os.fstat(descriptor)
        fd_path = path_of(descriptor)  # a rename cannot redirect this path
        bits = added_bits | DIRECTORY_BITS if stat.S_ISDIR(entry_stat.st_mode) else added_bits
        if owners.are_recorded:
            if record := ownership_records.read(fd_path, entry_stat.st_mode):
                ownership_records.write(fd_path, Ownership(record.uid, group, record.mode | bits))
        elif stat.S_ISLNK(entry_stat.st_mode):
            os.chown(name, -1, group, dir_fd=dir_fd, follow_symlinks=False)
        else:
            os.chown(fd_path, -1, group)
            os.chmod(fd_path, stat.S_IMODE(entry_stat.st_mode) | bits)
    finally:
        os.close(descriptor)
