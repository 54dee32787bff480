"""The program that packs and unpacks a cluster's local PVs; see `parts`.

The part `volumes-N` has the trees of node N, and `volume-bytes` the size of all their data. Owners
that a tracer has recorded are packed as if they were real.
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
    tree_stream,
    tree_writer,
    volume_owners,
)
from pybernetes.engine.host.owner_keeping import OwnerKeeping, detect_owner_keeping
from pybernetes.linux import users
from pybernetes.linux.files import stop_inheritance, sync_file_system

from . import parts

SIZE: Final = "volume-bytes"
REAL_IDS: Final = (volume_owners.ATTRIBUTE.encode(), b"")
IS_HOST_ROOT: Final = privileges.is_host_root()
"""Known before this program enters a user namespace."""
FREE_BYTES_MIN: Final = 64 << 20
"""What unpacking must leave for the store."""
NAMED_MAX: Final = 3


def pack(data_dir: Path) -> None:
    """Pack all PVs, except those that are being copied or removed.

    Raises OSError if a file changes meanwhile: any process of the host can write to a PV.
    """
    size_bytes = 0

    def marked(
        records: Iterable[tree_stream.TreeItem], marks: dict[str, bytes]
    ) -> Iterator[tree_stream.TreeItem]:
        nonlocal size_bytes
        for each in records:
            if isinstance(each, tree_stream.FileChunk):
                size_bytes += len(each.content)
            elif each.depth == 0 and not stat.S_ISDIR(each.mode):
                raise OSError(f"the PV {os.fsdecode(each.name)} is not a directory")
            elif each.depth == 0 and REAL_IDS[0] not in dict(each.xattrs):
                mark = marks.get(os.fsdecode(each.name), REAL_IDS[1] if IS_HOST_ROOT else None)
                each.xattrs += [] if mark is None else [(REAL_IDS[0], mark)]
            yield each

    roots = {each: os.listdir(each) for each in sorted(data_dir.glob("nodes/node-*/local-volumes"))}
    now_ns = time.time_ns()
    for root, listed in roots.items():
        names = [name for name in listed if not name.startswith(".")]
        part = f"volumes-{root.parent.name.removeprefix('node-')}"
        recorded = [name for name in names if recorded_volumes.marker(root / name).exists()]
        marks = {name: recorded_volumes.owners_mark(root / name) for name in recorded}
        records = recorded_stream.as_seen(tree_reader.read_trees(root, names, now_ns), marks)
        parts.emit_values(part, marked(records, marks))
    parts.emit_values(SIZE, [size_bytes])


def unpack(data_dir: Path, source: parts.Source) -> None:
    """Create the PVs in a new data directory, and flush them to disk."""
    needed = sum(source.values(SIZE, int))
    if needed and needed + FREE_BYTES_MIN > (free := shutil.disk_usage(data_dir).free):
        text = f"they need {needed / 1e6:.0f} MB, and {data_dir} has {free / 1e6:.0f} MB"
        raise OSError(errno.ENOSPC, f"{os.strerror(errno.ENOSPC)}: {text}")
    refused: list[str] = []

    def note(path: str, error: OSError) -> None:
        if len(refused) < NAMED_MAX:
            refused.append(f"{path!r} ({error.strerror})")

    owners = detect_owner_keeping()
    record: Any = tree_stream.TreeItem
    for part in filter(re.compile(r"volumes-\d+").fullmatch, source.places):
        root = data_dir / "nodes" / part.replace("volumes", "node") / "local-volumes"
        root.mkdir(parents=True, mode=0o700)
        stop_inheritance(root)
        tree_writer.write_trees(root, _for_this_user(source.values(part, record), owners), note)
        if owners.are_recorded:
            for volume in root.iterdir():
                recorded_volumes.mark(volume)
        sync_file_system(root)
    if refused:
        print(f"Devices or extended attributes are left out, such as of {', '.join(refused)}.")


def _for_this_user(
    records: Iterable[tree_stream.TreeItem], owners: OwnerKeeping
) -> Iterator[tree_stream.TreeItem]:
    """Give files the nearest IDs that this process has, or records, and mark the PVs."""
    last_uid, last_gid = users.last_ids()
    may_chown = os.geteuid() == 0 and privileges.can_switch_users() and not owners.are_recorded
    mark = None
    for each in records:
        if isinstance(each, tree_stream.FileHeader):
            mark = dict(each.xattrs).get(REAL_IDS[0]) if each.depth == 0 else mark
            if owners.are_recorded:  # with ONE_OWNER, root's files belong to the container's user
                has_owner = mark == REAL_IDS[1] or bool(mark and each.uid)
                recorded_stream.record(each, has_owner=has_owner)
            each.uid = min(each.uid, last_uid) if may_chown else os.geteuid()
            each.gid = min(each.gid, last_gid) if may_chown else os.getegid()
            if each.depth == 0:
                _mark(each, has_ids=may_chown and last_uid > 0)
        yield each


def _mark(volume: tree_stream.FileHeader, *, has_ids: bool) -> None:
    if not stat.S_ISDIR(volume.mode):
        raise ValueError(f"the PV {os.fsdecode(volume.name)!r} is not a directory")
    had_ids = REAL_IDS in volume.xattrs
    volume.xattrs = [each for each in volume.xattrs if each[0] != REAL_IDS[0]]
    if IS_HOST_ROOT and not had_ids:
        volume.xattrs.append((REAL_IDS[0], volume_owners.ONE_OWNER))
    elif had_ids and has_ids and not IS_HOST_ROOT:
        volume.xattrs.append(REAL_IDS)


if __name__ == "__main__":
    parts.main(pack, unpack)
