"""Lists a directory of a stack of layers as overlayfs would show it, without mounting anything.

An upper layer hides one name of the lower layers with a whiteout, and all names of a directory by
making that directory opaque. Both the marker files of OCI and the marks of overlayfs count.
Source: kernel, Documentation/filesystems/overlayfs.rst; OCI image specification, layer.md.
"""

import errno
import os
import stat
from collections.abc import Sequence

from pybernetes.linux.xattrs import USER_OVERLAY

WHITEOUT = ".wh."
"""The prefix of a marker file: `.wh.foo` hides `foo` in the lower layers."""
OPAQUE_MARKER = ".wh..wh..opq"
"""The name of the marker file that makes its directory opaque."""


def visible_entries(directories: Sequence[str]) -> dict[str, list[os.DirEntry[str]]]:
    """List one directory, given its path in each layer that has it, topmost first.

    Each name maps to a single file, or to all the subdirectories that merge, topmost first.
    """
    visible: dict[str, list[os.DirEntry[str]]] = {}
    hidden_names: set[str] = set()
    for directory in directories:
        with os.scandir(directory) as listing:
            entries = list(listing)
        markers = {entry.name for entry in entries if entry.name.startswith(WHITEOUT)}
        for entry in entries:
            if entry.name in hidden_names or entry.name in markers:
                continue
            if entry.is_dir(follow_symlinks=False):
                visible.setdefault(entry.name, []).append(entry)
                continue
            hidden_names.add(entry.name)  # anything but a directory hides the lower layers' entries
            if not _is_overlay_whiteout(entry):
                visible.setdefault(entry.name, [entry])  # an upper directory wins
        if OPAQUE_MARKER in markers or _overlay_attribute(directory, "opaque") == b"y":
            break
        # Markers take effect after the loop, because they do not hide files of their own layer.
        hidden_names.update(marker.removeprefix(WHITEOUT) for marker in markers)
    return visible


def _is_overlay_whiteout(entry: os.DirEntry[str]) -> bool:
    """Return whether an entry is the device 0:0, or an empty file that is marked as a whiteout."""
    status = entry.stat(follow_symlinks=False)
    is_empty_file = stat.S_ISREG(status.st_mode) and status.st_size == 0
    if is_empty_file and status.st_mode & stat.S_IRUSR:  # reading an xattr needs read permission
        return bool(_overlay_attribute(entry.path, "whiteout"))
    return is_whiteout_device(status.st_mode, status.st_rdev)


def is_whiteout_device(mode: int, device: int) -> bool:
    """Return whether a file is the character device 0:0, with which overlayfs hides a name."""
    return stat.S_ISCHR(mode) and device == 0


def _overlay_attribute(path: str, name: str) -> bytes:
    try:
        return os.getxattr(path, USER_OVERLAY + name)
    except OSError as error:
        if error.errno not in (errno.ENODATA, errno.ENOTSUP):
            raise
        return b""
