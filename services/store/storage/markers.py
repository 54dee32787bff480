"""Detects that a member has lost its log or its snapshot, or the newest file of either.

Such a member must not start: it would forget its votes and the entries that it has acknowledged.
The files in `wal/` and `snapshots/` have increasing numbers. Beside each directory, an empty marker
such as `wal-7.newest` has the number of the newest file. A marker is updated only after that file
is durable, so after a crash it may lag, but is never ahead. Older releases wrote no markers.

`pybernetes up` uses this module too, so it imports nothing slow.
"""

from collections.abc import Iterable
from contextlib import suppress
from pathlib import Path
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from .disk import Disk

SUFFIX = ".newest"
FILE_PATTERNS = {"wal": "[0-9]*.wal", "snapshots": "[0-9]*.snap"}
GUIDE = 'docs/backup.md, "Lost store data"'


class DataLost(Exception):
    """Files of the member are missing. The message names them, and the fix."""


def check(disk: "Disk", directory: Path, newest: int) -> None:
    """Raise DataLost if a directory has had a file after number `newest`, which is 0 for none."""
    marked = _marked_number(disk.files(directory.parent, SUFFIX), directory)
    if newest < marked:
        loss = f"the files after number {newest}, up to {marked}," if newest else "its files"
        raise DataLost(
            f"{directory}: {loss} are missing, so this member has lost data that it has"
            f" acknowledged. Put them back, replace the member, or restore a backup ({GUIDE})"
        )


def update(disk: "Disk", directory: Path, newest: int) -> None:
    """Record the number of a directory's newest file, which must be durable."""
    marked = _marked_number(disk.files(directory.parent, SUFFIX), directory)
    if newest <= marked:
        return
    with suppress(OSError):  # a full disk must not stop the member; the marker then stays behind
        if marked:
            disk.replace(_marker(directory, marked), _marker(directory, newest))
        else:
            disk.create(_marker(directory, newest)).close()
        disk.sync_directory(directory.parent)


def has_lost_files(member_directory: Path) -> bool:
    """Return whether files are missing from the directory of a member, which may be running."""
    markers = list(member_directory.glob(f"*{SUFFIX}"))  # first, as the files only get newer
    for name, pattern in FILE_PATTERNS.items():
        directory = member_directory / name
        numbers = [file.stem.partition("-")[0] for file in directory.glob(pattern)]
        if _highest(numbers) < _marked_number(markers, directory):
            return True
    return False


def _marker(directory: Path, number: int) -> Path:
    return directory.with_name(f"{directory.name}-{number}{SUFFIX}")


def _marked_number(markers: Iterable[Path], directory: Path) -> int:
    """Return the number in a directory's marker; 0 if it has none."""
    parts = [marker.stem.rpartition("-") for marker in markers]
    return _highest(number for name, _, number in parts if name == directory.name)


def _highest(numbers: Iterable[str]) -> int:
    """Return the highest number, or 0. A stray file, such as `wal-7 copy.newest`, has none."""
    return max(map(int, filter(str.isdecimal, numbers)), default=0)
