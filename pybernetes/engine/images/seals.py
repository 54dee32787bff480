"""Seals: digests of the names, modes, sizes and modification times of a layer's files.

They reveal files that were deleted, added, truncated or rewritten, without reading any content.
A seal is the same for every user who can compute it, inside or outside a user namespace.
"""

import errno
import hashlib
import os
import stat
from collections.abc import Iterator
from typing import NamedTuple

from pybernetes.linux.files import DIRECTORY_FLAGS
from pybernetes.linux.xattrs import xattr_names

OVERLAY_XATTRS = ("trusted.overlay.", "user.overlay.")
"""Root's overlays read the first; other overlays and the tracer read the second."""
OPAQUE = "user.overlay.opaque"
"""A copy without xattrs loses it, and the files that the image has deleted would come back."""
LISTABLE = stat.S_IRUSR | stat.S_IXUSR


class Seal(NamedTuple):
    """What a layer had when it was unpacked."""

    digest: str
    entries: int
    is_mirrored: bool
    """Whether its opaque directories and whiteouts are marked with both OVERLAY_XATTRS."""
    opaque: int
    """The number of its directories that have OPAQUE, which only `mirror` may raise."""

    def matches(self, found: "Seal") -> bool:
        """Return whether a layer is still as it was sealed."""
        return found.digest == self.digest and found.opaque >= self.opaque


def compute(layer: int, *, mirror: bool = False) -> Seal:
    """Return the seal of an open directory; this may be slow. Raises OSError.

    `mirror` needs CAP_SYS_ADMIN.
    """
    digest, entries, opaque = hashlib.sha256(), 0, 0
    pending = ["./"]  # entries, and directories that stand for theirs, in reverse order
    while pending:
        if not (path := pending.pop()).endswith("/"):
            digest.update(os.fsencode(path))
            entries += 1
            continue
        try:
            directory = os.open(path[:-1], DIRECTORY_FLAGS, dir_fd=layer)
        except OSError as error:
            if error.errno != errno.ENAMETOOLONG:
                raise
            continue
        try:
            pending += sorted((path + each for each in _entries(directory, mirror)), reverse=True)
            opaque += OPAQUE in xattr_names(directory)
        finally:
            os.close(directory)
    return Seal(digest.hexdigest(), entries, mirror, opaque)


def _entries(directory: int, mirror: bool) -> Iterator[str]:
    """Yield the entries of a directory, and `NAME/` for each one in it that its owner can list."""
    has_xattr_whiteouts = mirror and _mirror(directory, "opaque") == b"x"
    with os.scandir(directory) as listing:
        for name, each in ((x.name, x.stat(follow_symlinks=False)) for x in listing):
            if has_xattr_whiteouts and stat.S_ISREG(each.st_mode):
                _mirror(f"/proc/self/fd/{directory}/{name}", "whiteout")
            has_data = stat.S_ISREG(each.st_mode) and each.st_size
            data = f"{each.st_size} {each.st_mtime_ns // 10**9}" if has_data else ""
            # the tracer makes files readable for their owner
            yield f"{name}\0{each.st_mode | stat.S_IRUSR} {data}\0"
            if stat.S_ISDIR(each.st_mode) and each.st_mode & LISTABLE == LISTABLE:
                yield f"{name}/"


def _mirror(file: int | str, name: str) -> bytes:
    """Give a file both variants of an overlay xattr if it has one; return the value."""
    present = xattr_names(file)
    for source, target in (OVERLAY_XATTRS, OVERLAY_XATTRS[::-1]):
        if source + name in present:
            value = os.getxattr(file, source + name)
            try:
                os.setxattr(file, target + name, value)
            except OSError as error:
                if error.errno != errno.ENOTSUP:  # as for `user` xattrs on an older tmpfs
                    raise
            return value
    return b""
