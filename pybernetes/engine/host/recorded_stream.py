"""Converts the entries of a tree between recorded owners and what a container sees."""

import os
from collections.abc import Collection, Iterable, Iterator
from typing import Final

from pybernetes.linux import ownership_records
from pybernetes.linux.ownership_records import can_have_record

from . import tree_stream

PREFIX: Final = ownership_records.PREFIX.encode()
STAT: Final = ownership_records.STAT.encode()
CAPABILITY: Final = b"security.capability"


def as_seen(
    records: Iterable[tree_stream.Record], names: Collection[str]
) -> Iterator[tree_stream.Record]:
    """Apply and drop the records in the trees with these names, which only a tracer has used.

    This user's other files are root's, or their directory's if they cannot have a record.
    """
    owners, is_recorded = [(0, 0)], False
    for each in records:
        if isinstance(each, tree_stream.Entry) and each.depth == 0:
            is_recorded = os.fsdecode(each.name) in names
        if isinstance(each, tree_stream.Entry) and is_recorded:
            if record := ownership_records.parse(dict(each.xattrs).get(STAT, b""), each.mode):
                each.uid, each.gid, each.mode = record
            elif each.uid == os.geteuid():
                each.uid, each.gid = owners[0 if can_have_record(each.mode) else each.depth]
            owners[each.depth + 1 :] = [(each.uid, each.gid)]
            xattrs = [(CAPABILITY if k == PREFIX + CAPABILITY else k, v) for k, v in each.xattrs]
            each.xattrs = [(k, v) for k, v in xattrs if not k.startswith(PREFIX)]
        yield each


def record(entry: tree_stream.Entry, *, has_owner: bool) -> None:
    """Move an entry's owner, mode and capabilities to a record, in place of any that it has."""
    xattrs = [each for each in entry.xattrs if not each[0].startswith(PREFIX)]
    entry.xattrs = [(PREFIX + k if k == CAPABILITY else k, v) for k, v in xattrs]
    if has_owner and can_have_record(entry.mode):
        value = ownership_records.Ownership(entry.uid, entry.gid, entry.mode).format()
        entry.xattrs.append((STAT, value))
        entry.mode = ownership_records.real_mode(entry.mode)
