"""The kinds of unpacked layers, which differ in how they keep owners and whiteouts.

A layer's *kind* depends on who has unpacked it, and is the first letter of its name. Layers of
different kinds cannot be mixed in one image.
"""

from pathlib import Path

from pybernetes.linux import ownership_records, users
from pybernetes.linux.xattrs import xattr_names

from ..host import privileges
from ..host.owner_keeping import OwnerKeeping

ROOT_KIND = "r"
USER_KIND = "u"
TRACED_KIND = "t"  # for traced containers; owners are recorded in xattrs
KINDS = (ROOT_KIND, USER_KIND, TRACED_KIND)


def kind(owners: OwnerKeeping) -> str:
    """Return the first letter of the layers that this process unpacks."""
    if is_machine_root():
        return ROOT_KIND
    return TRACED_KIND if owners.are_recorded else USER_KIND


def is_machine_root() -> bool:
    """Return whether this process can give layers every owner, devices and `trusted` xattrs."""
    return privileges.is_host_root() and users.last_ids().uid == users.ID_MAX


def is_recorded(layer_directory: Path) -> bool:
    """Return whether a layer's owners are recorded in xattrs; some file systems have no xattrs."""
    is_traced = layer_directory.name.startswith(TRACED_KIND)
    return is_traced and ownership_records.STAT in xattr_names(str(layer_directory))
