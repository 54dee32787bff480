"""Converts the entries of a tree between recorded owners and what a container sees."""

import os
from collections.abc import Collection, Iterable, Iterator
from typing import Final

from pybernetes.linux import ownership_records
from pybernetes.linux.ownership_records import can_have_record
from pybernetes.linux.users import Ids
from pybernetes.linux.xattrs import CAPABILITY

from . import tree_stream

PREFIX: Final = ownership_records.PREFIX.encode()
STAT: Final = ownership_records.STAT.encode()
REAL_CAPABILITY: Final = CAPABILITY.encode()
RECORDED_CAPABILITY: Final = PREFIX + REAL_CAPABILITY
ROOT: Final = Ids(uid=0, gid=0)


def as_seen(
    records: Iterable[tree_stream.Record], names: Collection[str]
) -> Iterator[tree_stream.Record]:
    """Apply and drop the records in the trees with these names, which only a tracer has used.

    This user's other files are root's, or their directory's if they cannot have a record.
    """
    owner_by_depth = [ROOT]  # of the directory that the entries of each depth are in
    is_recorded = False
    for item in records:
        if isinstance(item, tree_stream.Entry) and item.depth == 0:
            is_recorded = os.fsdecode(item.name) in names
        if isinstance(item, tree_stream.Entry) and is_recorded:
            del owner_by_depth[item.depth + 1 :]
            if item.uid == os.geteuid():
                item.uid, item.gid = ROOT if can_have_record(item.mode) else owner_by_depth[-1]
            apply_record(item)
            owner_by_depth.append(Ids(item.uid, item.gid))
        yield item


def apply_record(entry: tree_stream.Entry) -> None:
    """Give an entry its recorded owner, mode and capabilities, if any, and drop the record."""
    if ownership := ownership_records.parse(dict(entry.xattrs).get(STAT, b""), entry.mode):
        entry.uid, entry.gid, entry.mode = ownership
    _rename_xattr(entry, old=RECORDED_CAPABILITY, new=REAL_CAPABILITY)
    drop_record(entry)


def drop_record(entry: tree_stream.Entry) -> None:
    entry.xattrs = [(name, value) for name, value in entry.xattrs if not name.startswith(PREFIX)]


def _rename_xattr(entry: tree_stream.Entry, *, old: bytes, new: bytes) -> None:
    entry.xattrs = [(new if name == old else name, value) for name, value in entry.xattrs]


def record(entry: tree_stream.Entry, *, has_owner: bool) -> None:
    """Move an entry's owner, mode and capabilities to a record, in place of any that it has."""
    drop_record(entry)
    _rename_xattr(entry, old=REAL_CAPABILITY, new=RECORDED_CAPABILITY)
    if has_owner and can_have_record(entry.mode):
        value = ownership_records.Ownership(entry.uid, entry.gid, entry.mode).format()
        entry.xattrs.append((STAT, value))
        entry.mode = ownership_records.real_mode(entry.mode)
