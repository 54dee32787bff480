"""Converts the file headers of a `tree_stream` between recorded owners and real ones.

Archives get a file's recorded owner and mode as if they were real, and unpacking turns them into
records again.
"""

import os
from collections.abc import Collection, Iterable, Iterator
from typing import Final

from pybernetes.linux import ownership_records
from pybernetes.linux.ownership_records import can_have_record
from pybernetes.linux.users import Ids
from pybernetes.linux.xattrs import CAPABILITY

from .tree_stream import FileHeader, TreeItem

PREFIX: Final = ownership_records.PREFIX.encode()
"""The start of the names of all extended attributes that belong to a record."""
STAT: Final = ownership_records.STAT.encode()
"""The attribute that holds the recorded owner and mode."""
REAL_CAPABILITY: Final = CAPABILITY.encode()
"""The kernel's attribute for file capabilities, which only root can set."""
RECORDED_CAPABILITY: Final = PREFIX + REAL_CAPABILITY
ROOT: Final = Ids(uid=0, gid=0)


def apply_records(items: Iterable[TreeItem], names: Collection[str]) -> Iterator[TreeItem]:
    """Yield the items with the owners that a container sees, and without their records.

    Only the trees with these `names` are converted. A file of this user that has no record becomes
    root's. One that cannot have a record, such as a symlink, gets the owner of its directory.
    """
    # A stack with the owners of the current file's parent directories, outermost first.
    owner_by_depth = [ROOT]
    is_converted_tree = False
    for item in items:
        if isinstance(item, FileHeader) and item.depth == 0:
            is_converted_tree = os.fsdecode(item.name) in names
        if isinstance(item, FileHeader) and is_converted_tree:
            del owner_by_depth[item.depth + 1 :]  # the file's own directory is then the last
            if item.uid == os.geteuid():
                item.uid, item.gid = ROOT if can_have_record(item.mode) else owner_by_depth[-1]
            apply_record(item)
            owner_by_depth.append(Ids(item.uid, item.gid))
        yield item


def apply_record(header: FileHeader) -> None:
    """Give a file its recorded owner, mode and capabilities, if any, and drop the record."""
    stored = dict(header.xattrs).get(STAT, b"")
    if ownership := ownership_records.parse(stored, header.mode):
        header.uid, header.gid, header.mode = ownership
    _rename_xattr(header, old=RECORDED_CAPABILITY, new=REAL_CAPABILITY)
    drop_record(header)


def drop_record(header: FileHeader) -> None:
    header.xattrs = [(name, value) for name, value in header.xattrs if not name.startswith(PREFIX)]


def _rename_xattr(header: FileHeader, *, old: bytes, new: bytes) -> None:
    header.xattrs = [(new if name == old else name, value) for name, value in header.xattrs]


def record(header: FileHeader, *, has_owner: bool) -> None:
    """Move a file's owner, mode and capabilities to a record, in place of any that it has.

    Without `has_owner`, only the capabilities are recorded.
    """
    drop_record(header)
    _rename_xattr(header, old=REAL_CAPABILITY, new=RECORDED_CAPABILITY)
    if has_owner and can_have_record(header.mode):
        value = ownership_records.Ownership(header.uid, header.gid, header.mode).format()
        header.xattrs.append((STAT, value))
        # The host mode keeps access for the real owner.
        header.mode = ownership_records.host_mode_for(header.mode)
