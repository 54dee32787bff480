"""Turns the files that a Dockerfile's RUN step has left in its container into an image layer.

If the container ran in namespaces, these files are the overlay's upper directory, which has only
the changes. A traced container's files are a full copy of the image, so they are compared with the
image.

In both cases the engine has created mount points, which do not belong in the layer.
"""

import filecmp
import os
import stat
from collections.abc import Iterable
from pathlib import Path

from pybernetes.linux import ownership_records
from pybernetes.linux.xattrs import xattr_names

from ..host import container_files
from ..images.file_trees import FileTree
from ..images.symlinks import parent_of
from ..images.whiteouts import hide_with_marker
from .path_limits import check_name, check_path_depth

KERNEL_DIRECTORIES = ("dev", "proc", "sys")


def new_mount_points(targets: Iterable[str], image: FileTree) -> set[str]:
    """Return the mount points and their directories that an image lacks. Raises ValueError."""
    missing = set()
    for target in targets:
        path = image.resolve(target)
        while image.get(path) is None:
            missing.add(path)
            path = parent_of(path)
    return missing


def reduce_to_layer(
    root: Path, image: FileTree, *, mount_points: set[str], is_full_copy: bool
) -> None:
    """Leave in `root` only what the command has changed. Raises ValueError and OSError."""
    real_root = os.path.realpath(root)
    _check_paths(real_root, directory="")
    for path in sorted(mount_points, reverse=True):  # a directory after its files
        _remove_mount_point(real_root + path)
    if is_full_copy:
        _remove_unchanged(real_root, image, directory="")
    for name in KERNEL_DIRECTORIES:
        if os.path.lexists(root / name):
            container_files.remove(root / name)


def _check_paths(root: str, directory: str) -> None:
    """Raise ValueError if a layer could not hold the files below a directory."""
    check_path_depth(directory)
    with os.scandir(root + directory) as entries:
        for entry in entries:
            path = f"{directory}/{entry.name}"
            check_name(path)
            if entry.is_dir(follow_symlinks=False):
                _check_paths(root, path)


def _remove_mount_point(host_path: str) -> None:
    # The command may have replaced a directory by a symlink, which could lead to the host's files.
    has_symlink = os.path.realpath(host_path) != host_path
    if has_symlink or not os.path.lexists(host_path):
        return
    if not os.path.isdir(host_path):
        os.unlink(host_path)
    elif not os.listdir(host_path):  # otherwise the command has put files there
        os.rmdir(host_path)


def _remove_unchanged(root: str, image: FileTree, directory: str) -> None:
    """Remove the files below a directory that equal the image's, and mark the deleted ones."""
    host_directory = root + directory
    directory_status = os.stat(host_directory)
    originals = image.children(directory)
    names = set(os.listdir(host_directory))
    for name in names & originals.keys():
        copy_path = f"{host_directory}/{name}"
        original = originals[name]
        copy_status = os.lstat(copy_path)
        if stat.S_ISDIR(copy_status.st_mode) != original.is_directory:
            continue
        if original.is_directory:
            _remove_unchanged(root, image, f"{directory}/{name}")
            is_empty = not os.listdir(copy_path)
            if is_empty and _is_same_directory(copy_path, copy_status, original.host_path):
                os.rmdir(copy_path)
        elif _is_same_file(copy_path, copy_status, original.host_path):
            os.unlink(copy_path)
    for name in originals.keys() - names:
        hide_with_marker(f"{host_directory}/{name}")
    # The removals above have changed the directory's modification time, so restore it.
    os.utime(host_directory, ns=(directory_status.st_atime_ns, directory_status.st_mtime_ns))


def _is_same_directory(copy_path: str, copy_status: os.stat_result, original_path: str) -> bool:
    """Return whether a directory still has the owner and mode of the image's original.

    The tracer copies no xattr of a directory but its ownership record. It always adds the owner's
    rwx bits to the copy.
    """
    original_mode = os.lstat(original_path).st_mode
    record = ownership_records.read(copy_path, copy_status.st_mode)
    original_record = ownership_records.read(original_path, original_mode)
    return record == original_record and copy_status.st_mode == original_mode | stat.S_IRWXU


def _is_same_file(copy_path: str, copy_status: os.stat_result, original_path: str) -> bool:
    original_status = os.lstat(original_path)
    if os.path.samestat(copy_status, original_status):
        # It is still a hard link to the image's file. Any change would have made a private copy.
        return True
    if copy_status.st_mode != original_status.st_mode:
        return False
    if stat.S_ISLNK(copy_status.st_mode):
        return os.readlink(copy_path) == os.readlink(original_path)
    if not stat.S_ISREG(copy_status.st_mode):
        return True
    if copy_status.st_nlink > 1:
        return False  # a new hard link needs its file in the same layer
    return (
        copy_status.st_mtime_ns == original_status.st_mtime_ns
        and _read_xattrs(copy_path) == _read_xattrs(original_path)
        and filecmp.cmp(copy_path, original_path, shallow=False)
    )


def _read_xattrs(path: str) -> dict[str, bytes]:
    return {name: os.getxattr(path, name) for name in xattr_names(path)}
