"""Builds tar headers for the files that a Dockerfile's COPY, ADD or WORKDIR puts into a layer.

The headers have no path; the caller sets it.
"""

import os
import stat
import tarfile
import time
from tarfile import TarInfo

from pybernetes.linux import ownership_records
from pybernetes.linux.files import NS_PER_S
from pybernetes.linux.xattrs import CAPABILITY, xattr_names

from ..host import recorded_stream, tree_stream
from ..host.owner_keeping import OwnerKeeping
from ..images.file_trees import TreeNode
from ..images.pack import tar_header
from ..images.tar_format import PAX_XATTR


def header_of_file(node: TreeNode, status: os.stat_result, owners: OwnerKeeping | None) -> TarInfo:
    """Return the header of a file, given its lstat.

    `owners` says how the file's tree keeps owners: in records, or as real IDs. With None, the file
    belongs to root.
    """
    # `entry` is only the input of `tar_header`. Its depth and name are placeholders.
    entry = tree_stream.FileHeader(
        depth=0,
        name=b"",
        mode=status.st_mode,
        uid=0,
        gid=0,
        times_ns=(status.st_atime_ns, status.st_mtime_ns),
        size=status.st_size if stat.S_ISREG(status.st_mode) else 0,
        device=status.st_rdev,
        target=os.fsencode(node.link_target),
        xattrs=_read_portable_xattrs(node.host_path, status.st_mode),
    )
    if owners is not None and owners.are_recorded:
        recorded_stream.apply_record(entry)
    else:
        recorded_stream.drop_record(entry)
        if owners is not None:
            entry.uid = status.st_uid
            entry.gid = status.st_gid
    return tar_header(entry, path="")


def header_of_member(member: TarInfo) -> TarInfo:
    """Return the header of a member of ADD's archive, without its user names and sparse maps."""
    header = new_header(member.type, member.mode & ownership_records.PERMISSION_BITS)
    if member.isreg():
        header.type = tarfile.REGTYPE
        header.size = member.size
    elif member.issym():
        header.linkname = member.linkname
    header.uid = member.uid
    header.gid = member.gid
    header.mtime = int(member.mtime)
    header.devmajor = member.devmajor
    header.devminor = member.devminor
    header.pax_headers = {
        key: value for key, value in member.pax_headers.items() if key.startswith(PAX_XATTR)
    }
    return header


def new_header(tar_type: bytes, mode: int) -> TarInfo:
    """Return the header of a file that root creates now."""
    header = TarInfo()
    header.type = tar_type
    header.mode = mode
    header.mtime = time.time_ns() // NS_PER_S
    return header


def _read_portable_xattrs(path: str, mode: int) -> list[tuple[bytes, bytes]]:
    """Return a file's xattrs, without those that belong to the host, such as ACLs and labels."""
    if not (stat.S_ISREG(mode) or stat.S_ISDIR(mode)):
        return []
    return [
        (os.fsencode(name), os.getxattr(path, name))
        for name in sorted(xattr_names(path))
        if name == CAPABILITY or name.startswith("user.")
    ]
