"""Reads a directory of several layers, as overlayfs shows it.

Source: kernel, Documentation/filesystems/overlayfs.rst; OCI image specification, layer.md.
"""

import errno
import os
import stat
from collections.abc import Sequence

WHITEOUT, OPAQUE = ".wh.", ".wh..wh..opq"


def visible(sources: Sequence[str]) -> dict[str, list[os.DirEntry[str]]]:
    """Return the entries of a directory in all layers: one file, or the directories to merge."""
    found: dict[str, list[os.DirEntry[str]]] = {}
    hidden: set[str] = set()
    for source in sources:
        with os.scandir(source) as listing:
            entries = list(listing)
        for each in entries:
            if each.name in hidden or each.name.startswith(WHITEOUT):
                continue
            if each.is_dir(follow_symlinks=False):
                found.setdefault(each.name, []).append(each)
            else:
                hidden.add(each.name)
                if not _is_whiteout(each):
                    found.setdefault(each.name, [each])
        marks = {each.name for each in entries if each.name.startswith(WHITEOUT)}
        if OPAQUE in marks or _attribute(source, "opaque") == b"y":
            break
        hidden.update(each.removeprefix(WHITEOUT) for each in marks)
    return found


def _is_whiteout(entry: os.DirEntry[str]) -> bool:
    found = entry.stat(follow_symlinks=False)
    if stat.S_ISREG(found.st_mode) and found.st_mode & stat.S_IRUSR and not found.st_size:
        return bool(_attribute(entry.path, "whiteout"))
    return stat.S_ISCHR(found.st_mode) and not found.st_rdev


def _attribute(path: str, name: str) -> bytes:
    try:
        return os.getxattr(path, f"user.overlay.{name}")
    except OSError as error:
        if error.errno not in (errno.ENODATA, errno.ENOTSUP):
            raise
        return b""
