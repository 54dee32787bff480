"""A member's data directory: its identity, and an exclusive lock on it."""

import fcntl
import os
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import msgspec

from .disk import Disk

FORMAT = 2
"""The data directory's format version. Increment when an older store could not read the data."""

FILE = "member.json"


ETCD_WAL = Path("member", "wal")
"""etcd's WAL directory. A directory with etcd's data is refused, as the store would start empty."""


class WrongDirectory(Exception):
    """The data directory cannot be used by this member. The message gives the reason."""


class Owner(msgspec.Struct, frozen=True):
    """The contents of member.json, which say which store member the directory belongs to."""

    format: int
    cluster: str
    id: str
    name: str
    is_removed: bool = False


@contextmanager
def locked_directory(path: Path) -> Iterator[Path]:
    """Create the directory if absent, lock it and yield it; raise WrongDirectory if in use."""
    if (path / ETCD_WAL).is_dir():
        raise WrongDirectory(f"{path} holds the data of etcd, which this store cannot read")
    path.mkdir(mode=0o700, parents=True, exist_ok=True)
    fd = os.open(path / "lock", os.O_RDWR | os.O_CREAT | os.O_CLOEXEC, 0o600)
    try:
        try:
            fcntl.flock(fd, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            raise WrongDirectory(f"{path} is in use by another process") from None
        yield path
    finally:
        os.close(fd)


def read_owner(disk: Disk, path: Path, name: str) -> Owner | None:
    """Read member.json; return None if absent, raise WrongDirectory for another member's."""
    file = path / FILE
    if file not in disk.files(path, FILE):
        return None
    disk.sync_directory(path)  # a killed process may not have synced it
    try:
        tree = msgspec.json.decode(disk.read(file))
        if isinstance(tree, dict) and tree.get("format") != FORMAT:
            raise WrongDirectory(
                f"{file}: written in format {tree.get('format')}; this version of the store reads"
                f" {FORMAT}"
            )
        owner = msgspec.convert(tree, Owner)
    except (msgspec.DecodeError, msgspec.ValidationError) as error:
        raise WrongDirectory(f"{file} cannot be read: {error}") from None
    if owner.name != name:
        raise WrongDirectory(
            f"{file}: the data belongs to member {owner.name}, not {name}: --name cannot change"
            " after the first start"
        )
    if owner.is_removed:
        raise WrongDirectory(
            f"{file}: member {owner.name} was removed from its cluster permanently. To rejoin,"
            " delete the directory and add it as a new member"
        )
    return owner


def write_owner(disk: Disk, path: Path, owner: Owner) -> None:
    """Write member.json atomically and durably."""
    scratch = path / f"{FILE}.new"
    file = disk.create(scratch)
    try:
        file.write(msgspec.json.encode(owner))
        file.sync()
    finally:
        file.close()
    disk.replace(scratch, path / FILE)
    disk.sync_directory(path)
