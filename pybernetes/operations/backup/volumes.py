"""The child process that packs a cluster's local PVs into an archive, and unpacks them.

Each part is a sequence of values. The part `volumes-N` has the directory trees of node N; each
top-level directory (depth 0) is a PV. The part `volume-bytes` has the size of all their data.

An archive may be unpacked by a user with other privileges. So a PV's directory has a *mark*, an
extended attribute: REAL_IDS if its files belong to the users that wrote them, or ONE_OWNER if they
belong to root instead. Without a mark, root's PVs have real IDs, and those of other users do not.

Unpacking sets the mark that is right for the new user:

    in the archive   root        a user with subordinate IDs   any other user
    real IDs         none        REAL_IDS                      none
    no real IDs      ONE_OWNER   none                          none

A tree is a stream of items: a `FileHeader` for each file, and `FileChunk`s with its content.

The tracer cannot chown, and only *records* the owners in extended attributes. Those owners are
packed as if they were real. A PV with such records has a separate *marker file*
(`recorded_volumes.marker`), which is unrelated to the mark above.
"""

import errno
import os
import re
import shutil
import stat
import time
from collections.abc import Iterable, Iterator
from pathlib import Path
from typing import Any, Final

from pybernetes.engine.host import (
    privileges,
    recorded_stream,
    recorded_volumes,
    tree_reader,
    tree_writer,
    volume_owners,
)
from pybernetes.engine.host.owner_keeping import OwnerKeeping, detect_owner_keeping
from pybernetes.engine.host.tree_stream import FileChunk, FileHeader, TreeItem
from pybernetes.linux import users
from pybernetes.linux.files import stop_inheritance, sync_file_system

from . import parts

SIZE_PART: Final = "volume-bytes"
MARK_XATTR: Final = volume_owners.ATTRIBUTE.encode()
"""The attribute of a PV's directory that says whether its files have their real owners."""
IS_HOST_ROOT: Final = privileges.is_host_root()
"""Whether the user is the host's root. It is read before this program enters a user namespace."""
FREE_BYTES_MIN: Final = 64 << 20
"""The disk space that unpacking must leave free for the store."""
REFUSED_FILES_SHOWN_MAX: Final = 3
"""How many of the files that could not be restored are named in the warning."""


def pack(data_dir: Path) -> None:
    """Pack all PVs, except those that are being copied or removed.

    Raises OSError if a file changes meanwhile: any process of the host can write to a PV.
    """
    size_bytes = 0

    def mark_and_count(
        items: Iterable[TreeItem], marks_of_recorded: dict[str, bytes]
    ) -> Iterator[TreeItem]:
        nonlocal size_bytes
        for item in items:
            if isinstance(item, FileChunk):
                size_bytes += len(item.content)
            elif item.depth == 0:
                _mark_for_archive(item, marks_of_recorded)
            yield item

    entries_by_root = {
        root: os.listdir(root) for root in sorted(data_dir.glob("nodes/node-*/local-volumes"))
    }
    now_ns = time.time_ns()
    for root, entries in entries_by_root.items():
        pv_names = [name for name in entries if not name.startswith(".")]
        part = f"volumes-{root.parent.name.removeprefix('node-')}"
        recorded_pv_names = [
            name for name in pv_names if recorded_volumes.marker(root / name).exists()
        ]
        marks_of_recorded = {
            name: recorded_volumes.owners_mark(root / name) for name in recorded_pv_names
        }
        items = recorded_stream.apply_records(
            tree_reader.read_trees(root, pv_names, now_ns), marks_of_recorded
        )
        parts.emit_values(part, mark_and_count(items, marks_of_recorded))
    parts.emit_values(SIZE_PART, [size_bytes])


def _mark_for_archive(volume: FileHeader, marks_of_recorded: dict[str, bytes]) -> None:
    """Make a PV's default mark explicit, since the unpacker cannot know which user packed it."""
    name = os.fsdecode(volume.name)
    if not stat.S_ISDIR(volume.mode):
        raise OSError(f"the PV {name} is not a directory")
    if _mark_of(volume) is not None:
        return
    if name in marks_of_recorded:
        volume.xattrs.append((MARK_XATTR, marks_of_recorded[name]))
    elif IS_HOST_ROOT:
        volume.xattrs.append((MARK_XATTR, volume_owners.REAL_IDS))


def unpack(data_dir: Path, source: parts.Source) -> None:
    """Create the PVs in a new data directory, and flush them to disk."""
    _check_free_space(data_dir, needed_bytes=sum(source.values(SIZE_PART, int)))
    refused: list[str] = []

    def note_refused(path: str, error: OSError) -> None:
        if len(refused) < REFUSED_FILES_SHOWN_MAX:
            refused.append(f"{path!r} ({error.strerror})")

    owner_keeping = detect_owner_keeping()
    item_type: Any = TreeItem
    for part in filter(re.compile(r"volumes-\d+").fullmatch, source.places):
        root = data_dir / "nodes" / part.replace("volumes", "node") / "local-volumes"
        root.mkdir(parents=True, mode=0o700)
        stop_inheritance(root)  # of ACLs and the setgid bit, which would alter the new files
        items = _adapt_owners(source.values(part, item_type), owner_keeping)
        tree_writer.write_trees(root, items, note_refused)
        if owner_keeping.are_recorded:
            for volume in root.iterdir():
                recorded_volumes.mark(volume)  # creates the marker file
        sync_file_system(root)
    if refused:
        print(f"Devices or extended attributes are left out, such as of {', '.join(refused)}.")


def _check_free_space(data_dir: Path, needed_bytes: int) -> None:
    """Raise OSError if the PVs would leave less than FREE_BYTES_MIN of the disk."""
    if not needed_bytes:
        return
    free_bytes = shutil.disk_usage(data_dir).free
    if needed_bytes + FREE_BYTES_MIN > free_bytes:
        text = (
            f"they need {needed_bytes / 1e6:.0f} MB, and {data_dir} has {free_bytes / 1e6:.0f} MB"
        )
        raise OSError(errno.ENOSPC, f"{os.strerror(errno.ENOSPC)}: {text}")


def _adapt_owners(items: Iterable[TreeItem], owner_keeping: OwnerKeeping) -> Iterator[TreeItem]:
    """Yield the items with owners that this process can set, and with the PVs' new marks.

    An ID above the range of this process's user namespace becomes the highest ID in that range. If
    the process cannot chown, it becomes the owner of all files.
    """
    last_uid, last_gid = users.last_ids()
    may_chown = (
        os.geteuid() == 0 and privileges.can_switch_users() and not owner_keeping.are_recorded
    )
    saved_mark = None
    for item in items:
        if isinstance(item, FileHeader):
            if item.depth == 0:
                saved_mark = _mark_of(item)
                _mark_for_this_user(item, can_give_away_files=may_chown and last_uid > 0)
            if owner_keeping.are_recorded:
                recorded_stream.record(item, has_owner=_has_real_owner(item, saved_mark))
            item.uid = min(item.uid, last_uid) if may_chown else os.geteuid()
            item.gid = min(item.gid, last_gid) if may_chown else os.getegid()
        yield item


def _has_real_owner(file: FileHeader, mark: bytes | None) -> bool:
    """Return whether a file's IDs are those of the user that wrote it, given its PV's mark."""
    if mark == volume_owners.ONE_OWNER:  # here uid 0 only stands in for the container's user
        return file.uid != 0
    return mark == volume_owners.REAL_IDS


def _mark_for_this_user(volume: FileHeader, *, can_give_away_files: bool) -> None:
    """Replace a PV's mark; none is set if the result is this user's default."""
    if not stat.S_ISDIR(volume.mode):
        raise ValueError(f"the PV {os.fsdecode(volume.name)!r} is not a directory")
    had_real_ids = _mark_of(volume) == volume_owners.REAL_IDS
    volume.xattrs = [(name, value) for name, value in volume.xattrs if name != MARK_XATTR]
    if IS_HOST_ROOT and not had_real_ids:
        volume.xattrs.append((MARK_XATTR, volume_owners.ONE_OWNER))
    elif had_real_ids and can_give_away_files and not IS_HOST_ROOT:
        volume.xattrs.append((MARK_XATTR, volume_owners.REAL_IDS))


def _mark_of(volume: FileHeader) -> bytes | None:
    return dict(volume.xattrs).get(MARK_XATTR)


if __name__ == "__main__":
    parts.main(pack, unpack)
