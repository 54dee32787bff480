"""A private directory in a tmpfs of the host, for a node that cannot mount one of its own.

The node's data directory has a symlink to it. Its name starts with a hash of the directory that
holds the cluster's nodes, so that it can also be found once the data directory is gone.
"""

import errno
import hashlib
import os
import stat
from collections.abc import Iterator
from pathlib import Path
from typing import Final

from pybernetes.linux import file_systems, ownership_records, temporary

LINK: Final = "host-memory"
SHARED_MEMORY: Final = Path("/dev/shm")


def find(data_dir: Path) -> Path | None:
    """Return the directory of a node; None if it has none."""
    try:
        directory = (data_dir / LINK).readlink()
    except FileNotFoundError:
        return None
    # The link may have come with a copy of the cluster. After a reboot, another user may have
    # created its target.
    is_own = directory.name.startswith(_prefix_of(data_dir.parent)) and _is_private(directory)
    return directory if is_own else None


def ensure(data_dir: Path, *, needs_records: bool, needs_exec: bool) -> Path | None:
    """Return the directory of a node, creating it if necessary. Raises OSError.

    Return None if the host has no tmpfs in which a volume would behave as it does on disk: with
    records of its owners (since Linux 6.6), and with programs that may run.
    """
    directory = find(data_dir)
    for place in [directory] if directory else _places():
        if needs_exec and os.statvfs(place).f_flag & os.ST_NOEXEC:
            continue
        if needs_records and not _can_have_records(place):
            continue
        if directory is None:
            directory = temporary.create(prefix=_prefix_of(data_dir.parent), parent=place)
            (data_dir / LINK).unlink(missing_ok=True)
            (data_dir / LINK).symlink_to(directory)
        return directory
    return None


def of_cluster(nodes_dir: Path) -> list[Path]:
    """Return the directories of all nodes whose data directories are, or were, in `nodes_dir`."""
    pattern = f"{_prefix_of(nodes_dir)}*"
    return [path for place in _places() for path in place.glob(pattern) if _is_private(path)]


def _places() -> Iterator[Path]:
    """Yield the usable tmpfs directories. /dev/shm is last, because `hostIPC` pods see it."""
    runtime_dirs = [os.environ.get("XDG_RUNTIME_DIR", ""), f"/run/user/{os.geteuid()}"]
    absolute_dirs = dict.fromkeys(Path(path) for path in runtime_dirs if os.path.isabs(path))
    for place in (*filter(_is_private, absolute_dirs), SHARED_MEMORY):
        if os.access(place, os.W_OK) and file_systems.type_of(place) == file_systems.TMPFS:
            yield place


def _prefix_of(nodes_dir: Path) -> str:
    digest = hashlib.sha256(os.fsencode(os.path.realpath(nodes_dir))).hexdigest()
    return f"pybernetes-volumes-{digest[:16]}-"


def _is_private(path: Path) -> bool:
    try:
        info = path.lstat()
    except FileNotFoundError, NotADirectoryError, PermissionError:
        return False
    is_closed = not info.st_mode & (stat.S_IRWXG | stat.S_IRWXO)
    return stat.S_ISDIR(info.st_mode) and info.st_uid == os.geteuid() and is_closed


def _can_have_records(place: Path) -> bool:
    try:
        os.getxattr(place, ownership_records.STAT)
    except OSError as error:
        return error.errno == errno.ENODATA
    return True
