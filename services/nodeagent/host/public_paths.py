"""Creates directories and files that containers see, with the same modes under any umask."""

import stat
from itertools import chain, takewhile
from pathlib import Path

from pybernetes.engine.host.owner_keeping import OwnerKeeping
from pybernetes.linux import ownership_records
from pybernetes.linux.ownership_records import Ownership

DIRECTORY_MODE = 0o755
FILE_MODE = 0o644


def create_directory(path: Path) -> None:
    """Create a directory and its parents, unless it exists. Raises OSError."""
    missing = takewhile(lambda directory: not directory.is_dir(), chain([path], path.parents))
    for directory in reversed(list(missing)):
        directory.mkdir(exist_ok=True)
        inherited_bit = directory.stat().st_mode & stat.S_ISGID
        directory.chmod(DIRECTORY_MODE | inherited_bit)


def create_file(path: Path) -> None:
    """Create an empty file, unless it exists. Raises OSError."""
    if not path.exists():
        path.touch()
        path.chmod(FILE_MODE)


def create_mount_point(path: Path, *, source: Path) -> None:
    """Create a directory or a file, whichever `source` is, with its parents. Raises OSError."""
    if source.is_dir():
        create_directory(path)
    else:
        create_directory(path.parent)
        create_file(path)


def record_root_unless_owned(path: Path) -> None:
    """Record root as the owner of a file without a record, which the agent must have created."""
    mode = path.stat().st_mode
    if ownership_records.read(path, mode) is None:
        ownership_records.write(path, Ownership(0, 0, mode))


def set_mode(path: Path, mode: int, owners: OwnerKeeping, *, user: int = 0) -> None:
    """Set the mode of a file that the agent has created.

    Where owners are recorded, the file's record is written instead, with `user` as the owner.
    """
    if owners.are_recorded:
        ownership_records.write(path, Ownership(user, 0, stat.S_IFMT(path.stat().st_mode) | mode))
    else:
        path.chmod(mode)
