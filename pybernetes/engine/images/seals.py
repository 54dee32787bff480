"""Seals: digests of the names, modes, sizes and modification times of an image layer's files.

They reveal files that were deleted, added, truncated or rewritten, without reading any content.
A seal is the same for every user who can compute it, inside or outside a user namespace.

Root also *mirrors* a layer while sealing it. Overlayfs marks deleted files (whiteouts) and replaced
directories (opaque ones) with xattrs: `trusted.overlay.*` for root, and `user.overlay.*` in a user
namespace. Mirroring sets both, so that every kind of container sees the same files as deleted.
"""

import errno
import hashlib
import os
import stat
from collections.abc import Iterator
from typing import NamedTuple

from pybernetes.linux.files import DIRECTORY_FLAGS, NS_PER_S
from pybernetes.linux.xattrs import TRUSTED_OVERLAY, USER_OVERLAY, xattr_names

USER_OPAQUE_XATTR = f"{USER_OVERLAY}opaque"
"""The mark of an opaque directory. If copying the layer loses it, deleted files come back."""
LISTABLE = stat.S_IRUSR | stat.S_IXUSR


class Seal(NamedTuple):
    """What a layer had when it was unpacked. It is stored as a JSON array, in this order."""

    digest: str
    entries: int
    is_mirrored: bool
    """Whether the opaque directories and whiteouts are marked for root and for other users."""
    opaque: int
    """The number of directories with USER_OPAQUE_XATTR.

    Mirroring can raise this number after sealing, so only a lower number indicates damage.
    """

    def matches(self, current: Seal) -> bool:
        """Return whether a layer is still as it was sealed."""
        return current.digest == self.digest and current.opaque >= self.opaque


def compute(layer_fd: int, *, mirror: bool = False) -> Seal:
    """Return the seal of an open directory; this may be slow. Raises OSError.

    `mirror` needs CAP_SYS_ADMIN.
    """
    digest = hashlib.sha256()
    entry_count = 0
    opaque_count = 0
    # A stack of descriptions to hash, and of directories to list, which end with a slash.
    # Stored seals depend on its order. Recursion would fail on a deep layer.
    pending = ["./"]
    while pending:
        item = pending.pop()
        is_description = not item.endswith("/")
        if is_description:
            digest.update(os.fsencode(item))
            entry_count += 1
            continue
        try:
            directory_fd = os.open(item.removesuffix("/"), DIRECTORY_FLAGS, dir_fd=layer_fd)
        except OSError as error:
            if error.errno != errno.ENAMETOOLONG:
                raise
            continue  # the seal leaves out the contents of a directory whose path is too long
        try:
            children = [item + child for child in _scan_directory(directory_fd, mirror=mirror)]
            pending += sorted(children, reverse=True)
            if USER_OPAQUE_XATTR in xattr_names(directory_fd):
                opaque_count += 1
        finally:
            os.close(directory_fd)
    return Seal(
        digest=digest.hexdigest(), entries=entry_count, is_mirrored=mirror, opaque=opaque_count
    )


def _scan_directory(directory_fd: int, *, mirror: bool) -> Iterator[str]:
    """Yield each entry's description, and `NAME/` for a subdirectory that its owner can list."""
    has_xattr_whiteouts = False
    if mirror:
        # The value "x" does not make a directory opaque. It tells overlayfs that some regular files
        # in the directory are whiteouts, marked by an xattr.
        has_xattr_whiteouts = _mirror_xattr(directory_fd, "opaque") == b"x"
    with os.scandir(directory_fd) as entries:
        for entry in entries:
            info = entry.stat(follow_symlinks=False)
            if has_xattr_whiteouts and stat.S_ISREG(info.st_mode):
                _mirror_xattr(f"/proc/self/fd/{directory_fd}/{entry.name}", "whiteout")
            yield _describe(entry.name, info)
            if stat.S_ISDIR(info.st_mode) and info.st_mode & LISTABLE == LISTABLE:
                yield f"{entry.name}/"


def _describe(name: str, info: os.stat_result) -> str:
    """Return the text that is hashed for one directory entry."""
    # Always count the owner's read bit as set, because the tracer sets it after sealing.
    mode = info.st_mode | stat.S_IRUSR
    size_and_time = ""
    if stat.S_ISREG(info.st_mode) and info.st_size:
        size_and_time = f"{info.st_size} {info.st_mtime_ns // NS_PER_S}"
    return f"{name}\0{mode} {size_and_time}\0"


def _mirror_xattr(file: int | str, name: str) -> bytes:
    """If a file has the `trusted` or the `user` variant of an overlay xattr, set the other too.

    Return the value of the xattr, or b"" if the file has neither variant.
    """
    present = xattr_names(file)
    trusted = TRUSTED_OVERLAY + name
    user = USER_OVERLAY + name
    for source, target in ((trusted, user), (user, trusted)):
        if source in present:
            value = os.getxattr(file, source)
            try:
                os.setxattr(file, target, value)
            except OSError as error:
                if error.errno != errno.ENOTSUP:  # as for `user` xattrs on an older tmpfs
                    raise
            return value
    return b""
