"""Finds what a traced container has changed in its root, which is a full copy of its image."""

import filecmp
import os
import stat

from pybernetes.linux import ownership_records
from pybernetes.linux.xattrs import xattr_names

from ..images.unpack import mark
from ..layer_stack import WHITEOUT
from .files import Tree


def keep_changes(directory: str, image: Tree, path: str = "") -> bool:
    """Turn a root into a layer: remove what is unchanged, and mark what was deleted.

    Return whether anything is left.
    """
    before, times, is_changed = image.children(path), os.stat(directory), False
    names = os.listdir(directory)
    for name in names:
        host, old = f"{directory}/{name}", before.get(name)
        is_directory = stat.S_ISDIR((found := os.lstat(host)).st_mode)
        if (
            old is not None
            and old.is_directory == is_directory
            and not (is_directory and keep_changes(host, image, f"{path}/{name}"))
            and _is_same(host, found, old.hosts[0])
        ):
            (os.rmdir if is_directory else os.unlink)(host)
        else:
            is_changed = True
    for name in before.keys() - names:
        mark(f"{directory}/{WHITEOUT}{name}")
        is_changed = True
    os.utime(directory, ns=(times.st_atime_ns, times.st_mtime_ns))
    return is_changed


def _is_same(host: str, found: os.stat_result, original: str) -> bool:
    if os.path.samestat(found, old := os.lstat(original)):  # the tracer copies before any change
        return True
    if stat.S_ISLNK(found.st_mode):
        return stat.S_ISLNK(old.st_mode) and os.readlink(host) == os.readlink(original)
    if stat.S_ISDIR(found.st_mode):  # its copy has no other xattrs, and the owner may write to it
        records = {
            ownership_records.read(x, y.st_mode) for x, y in ((host, found), (original, old))
        }
        return len(records) == 1 and found.st_mode == old.st_mode | stat.S_IRWXU
    if found.st_mode != old.st_mode or not stat.S_ISREG(found.st_mode):
        return found.st_mode == old.st_mode
    return (
        found.st_nlink == 1  # or its new name would not be a link to it
        and found.st_mtime_ns == old.st_mtime_ns
        and _xattrs(host) == _xattrs(original)
        and filecmp.cmp(host, original, shallow=False)
    )


def _xattrs(path: str) -> dict[str, bytes]:
    return {name: os.getxattr(path, name) for name in xattr_names(path)}
