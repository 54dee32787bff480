"""A program that copies, converts or removes the directory of a volume or an image layer.

It is a process of its own so that the agent can stop it, and so that in a rootless cluster it can
enter a user namespace, where it may read and own the files of every container user.
"""

import errno
import os
import shutil
import sys
import threading
from collections.abc import Iterable, Iterator
from pathlib import Path

from pybernetes.linux import IS_LINUX
from pybernetes.linux.files import sync_directory, sync_file_system
from pybernetes.linux.removal import remove_tree
from pybernetes.linux.users import Ids

from . import (
    container_files,
    recorded_volumes,
    tree_reader,
    tree_writer,
    usage,
    volume_owners,
)
from .owner_keeping import gain_access_to_container_files
from .tree_stream import FileHeader, TreeItem


def copy(source: Path, partial: Path, target: Path) -> None:
    """Copy a tree to `partial`, and rename it to `target` when complete. Raises OSError."""
    container_files.remove(partial)
    _require_space(source, target.parent)
    # A volume may keep its files' owners in xattrs. Its copy then needs the same marker file.
    is_recorded = recorded_volumes.marker(source).exists()
    try:
        if IS_LINUX:
            items = tree_reader.read_trees(source.parent, [source.name])
            tree_writer.write_trees(partial.parent, _with_top_name(items, partial.name))
            sync_file_system(partial)
        else:  # without containers, nothing changes files during the copy or owns any
            shutil.copytree(source, partial, symlinks=True)
            os.sync()
        if is_recorded != recorded_volumes.marker(source).exists():
            raise OSError(errno.EBUSY, "the owners of its files were converted meanwhile")
        if is_recorded:
            recorded_volumes.mark(target)
    except OSError:
        container_files.remove(partial)
        raise
    partial.rename(target)
    sync_directory(target.parent)


def copy_for(source: Path, target: Path, owner: Ids) -> None:
    """Fill `target` with copies of the entries of `source`, all with one owner. Raises OSError."""
    _require_space(source, target)
    items = tree_reader.read_trees(source, os.listdir(source))
    tree_writer.write_trees(target, _with_owner(items, owner))


def _require_space(source: Path, directory: Path) -> None:
    """Fail early if a copy cannot fit, or every attempt would fill the disk."""
    needed = usage.of_directory(source).bytes
    if needed > shutil.disk_usage(directory).free:
        raise OSError(errno.ENOSPC, f"{os.strerror(errno.ENOSPC)}: the copy needs {needed} bytes")


def _with_top_name(items: Iterable[TreeItem], name: str) -> Iterator[TreeItem]:
    """Rename the top directory in a stream of file headers and contents."""
    for item in items:
        if isinstance(item, FileHeader) and item.depth == 0:
            item.name = os.fsencode(name)
        yield item


def _with_owner(items: Iterable[TreeItem], owner: Ids) -> Iterator[TreeItem]:
    for item in items:
        if isinstance(item, FileHeader):
            item.uid, item.gid = owner
        yield item


def _exit_with_agent() -> None:
    """Exit when standard input is closed, so that a restarted agent finds no copy running."""
    os.read(sys.stdin.fileno(), 1)
    os._exit(1)


def main(*arguments: str) -> None:
    """Run the command in `arguments`. On failure, print the cause and exit with status 1."""
    if IS_LINUX:
        gain_access_to_container_files()
    threading.Thread(target=_exit_with_agent, daemon=True).start()
    try:
        match arguments:
            case ("copy", source, partial, target):
                copy(Path(source), Path(partial), Path(target))
            case ("copy-for", source, target, uid, gid):
                copy_for(Path(source), Path(target), Ids(int(uid), int(gid)))
            case ("convert", path, old_uid, old_gid, new_uid, new_gid):
                old_owner = Ids(int(old_uid), int(old_gid))
                new_owner = Ids(int(new_uid), int(new_gid))
                volume_owners.convert(Path(path), old_owner, new_owner)
            case ("realize", path, uid, gid):
                recorded_volumes.realize(Path(path), Ids(int(uid), int(gid)))
            case ("remove", path):
                remove_tree(path)
    except OSError as error:
        sys.exit(error.strerror or str(error))


if __name__ == "__main__":
    main(*sys.argv[1:])
