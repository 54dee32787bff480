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

import msgspec

from pybernetes.linux import IS_LINUX
from pybernetes.linux.files import sync_directory, sync_file_system
from pybernetes.linux.removal import remove_tree
from pybernetes.linux.users import Ids

from . import container_files, recorded_volumes, tree_stream, usage, volume_owners


def copy(source: Path, partial: Path, target: Path) -> None:
    """Copy a tree to `partial`, and rename it to `target` when complete. Raises OSError."""
    container_files.remove(partial)
    _require_space(source, target.parent)
    is_recorded = recorded_volumes.marker(source).exists()
    try:
        if IS_LINUX:
            records = tree_stream.read(source.parent, [source.name])
            tree_stream.write(partial.parent, _changed(records, 0, name=os.fsencode(partial.name)))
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
    records = tree_stream.read(source, os.listdir(source))
    tree_stream.write(target, _changed(records, sys.maxsize, uid=owner.uid, gid=owner.gid))


def _require_space(source: Path, directory: Path) -> None:
    """Do not fill the disk on every attempt."""
    if (needed := usage.of_directory(source).bytes) > shutil.disk_usage(directory).free:
        raise OSError(errno.ENOSPC, f"{os.strerror(errno.ENOSPC)}: the copy needs {needed} bytes")


def _changed(
    records: Iterable[tree_stream.Record], depth: int, **fields: object
) -> Iterator[tree_stream.Record]:
    """Set fields of the entries down to this depth."""
    for each in records:
        is_changed = isinstance(each, tree_stream.Entry) and each.depth <= depth
        yield msgspec.structs.replace(each, **fields) if is_changed else each


def _exit_with_agent() -> None:
    """Exit when standard input is closed, so that a restarted agent finds no copy running."""
    os.read(sys.stdin.fileno(), 1)
    os._exit(1)


def main(*arguments: str) -> None:
    """Run a command; exit with the cause of a failure."""
    if IS_LINUX and os.geteuid() != 0:
        from pybernetes.linux import users

        from .restrictions import restriction

        if not restriction(network=False):  # without user namespaces, this user owns every file
            users.enter_own()
    threading.Thread(target=_exit_with_agent, daemon=True).start()
    try:
        match arguments:
            case ("copy", source, partial, target):
                copy(Path(source), Path(partial), Path(target))
            case ("copy-for", source, target, *ids):
                copy_for(Path(source), Path(target), Ids(*map(int, ids)))
            case ("convert", path, *ids):
                old, new = (Ids(*map(int, each)) for each in (ids[:2], ids[2:]))
                volume_owners.convert(Path(path), old, new)
            case ("realize", path, *ids):
                recorded_volumes.realize(Path(path), Ids(*map(int, ids)))
            case ("remove", path):
                remove_tree(path)
    except OSError as error:
        sys.exit(error.strerror or str(error))


if __name__ == "__main__":
    main(*sys.argv[1:])
