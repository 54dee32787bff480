"""Marks the files of lower layers as deleted in an unpacked image layer.

This module runs on a bare interpreter.

A whiteout hides one path. It takes the first of these forms that is possible:

1. The character device 0:0, which overlayfs reads.
2. An empty file with an xattr, if images are stored on an overlayfs, which refuses that device.
3. OCI's marker file `.wh.NAME`, if no overlay will use the layer. `layer_stack.py` reads it.

An opaque directory hides all that lower layers have in it. It has an xattr, or OCI's marker file.
Source: kernel, Documentation/filesystems/overlayfs.rst; OCI image specification, layer.md.
"""

import os
import re
import stat

from pybernetes.linux.xattrs import TRUSTED_OVERLAY, USER_OVERLAY

from ..layer_stack import OPAQUE_MARKER, WHITEOUT, is_whiteout_device
from .layer_reader import LayerError

XATTR_WHITEOUTS_SINCE = (6, 8)
"""The Linux version that introduced the second form."""
MARKER_MODE = 0o644


class Whiteouts:
    """The whiteouts and opaque directories of one layer, while it is unpacked."""

    def __init__(self, *, is_for_overlay: bool, is_machine_root: bool) -> None:
        """`is_machine_root` means root of the host, who alone may set `trusted.*` xattrs."""
        self._is_for_overlay = is_for_overlay
        self._xattr_prefix = TRUSTED_OVERLAY if is_machine_root else USER_OVERLAY
        self._opaque_directories: set[str] = set()
        self._xattr_whiteouts: set[str] = set()

    def hide(self, path: str) -> None:
        """Hide a path of the lower layers. A file that this layer has there stays."""
        try:
            os.mknod(path, stat.S_IFCHR, device=0)
        except FileExistsError:
            if stat.S_ISDIR(os.lstat(path).st_mode):
                self.make_opaque(path)
        except PermissionError:
            if self._is_for_overlay:
                self._hide_with_xattr(path)
            else:
                hide_with_marker(path)

    def make_opaque(self, directory: str) -> None:
        try:
            os.setxattr(directory, f"{self._xattr_prefix}opaque", b"y")
        except OSError:
            if self._is_for_overlay:
                raise
            _create_marker(f"{directory}/{OPAQUE_MARKER}")
        self._opaque_directories.add(directory)
        # In an opaque directory, overlayfs would list an xattr whiteout as a file.
        needless = {path for path in self._xattr_whiteouts if os.path.dirname(path) == directory}
        for path in needless:
            os.unlink(path)
        self._xattr_whiteouts -= needless

    def is_whiteout(self, path: str, status: os.stat_result) -> bool:
        return is_whiteout_device(status.st_mode, status.st_rdev) or path in self._xattr_whiteouts

    def forget_file(self, path: str) -> None:
        """Take note that a file was removed."""
        self._xattr_whiteouts.discard(path)

    def forget_missing(self) -> None:
        """Forget the paths that no longer exist. Call this after removing a directory tree."""
        self._opaque_directories = set(filter(os.path.lexists, self._opaque_directories))
        self._xattr_whiteouts = set(filter(os.path.lexists, self._xattr_whiteouts))

    def _hide_with_xattr(self, path: str) -> None:
        if _kernel_version() < XATTR_WHITEOUTS_SINCE:
            raise LayerError("images cannot be stored on overlayfs; put --data-dir on a volume")
        directory = os.path.dirname(path)
        if directory in self._opaque_directories:
            return
        os.mknod(path)
        os.setxattr(path, f"{self._xattr_prefix}whiteout", b"y")
        # The value `x` does not make a directory opaque. It tells overlayfs to look for whiteouts.
        os.setxattr(directory, f"{self._xattr_prefix}opaque", b"x")
        self._xattr_whiteouts.add(path)


def hide_with_marker(path: str) -> None:
    """Create the marker file that hides a path."""
    _create_marker(marker_path(path))


def marker_path(path: str) -> str:
    """Return the path of the marker file that hides a path."""
    directory, name = os.path.split(path)
    return os.path.join(directory, WHITEOUT + name)


def _create_marker(path: str) -> None:
    descriptor = os.open(path, os.O_CREAT | os.O_NOFOLLOW, MARKER_MODE)
    try:
        os.fchmod(descriptor, MARKER_MODE)  # the mode ends up in archives, so undo the umask
    finally:
        os.close(descriptor)


def _kernel_version() -> tuple[int, int]:
    major, minor = re.findall(r"\d+", os.uname().release)[:2]
    return int(major), int(minor)
