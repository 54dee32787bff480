"""The atomic writer: updates all files of a ConfigMap or Secret volume at once.

Each version of the files has a directory of its own. An update switches the symlink `..data` to the
new one with a single rename, so that a reader never sees half of an update:

    password -> ..data/password
    ..data -> ..0123456789abcdef
    ..0123456789abcdef/password

Source: Kubernetes, pkg/volume/util (atomic_writer.go).
"""

import hashlib
import os
import stat
from collections.abc import Iterable, Set
from pathlib import Path

from pybernetes.engine.host import user_namespace
from pybernetes.engine.host.owner_keeping import OwnerKeeping
from pybernetes.engine.host.privileges import is_host_root, is_root
from pybernetes.linux.removal import remove_tree

from ..core.volumes.kinds import File
from ..host.public_paths import DIRECTORY_MODE, set_mode
from .ownership import set_group

DATA = "..data"


def write(directory: Path, files: Iterable[File], group: int | None, owners: OwnerKeeping) -> None:
    """Update a directory to hold exactly these files; do nothing if it is up to date.

    Each version's directory is named after a hash of its files. `group` is the pod's fsGroup.
    """
    ordered = sorted(files, key=lambda file: file.path)
    digest = hashlib.sha256(repr(group).encode())
    for file in ordered:
        digest.update(
            repr((file.path, file.mode, file.user)).encode() + b"\0" + file.content + b"\0"
        )
    version_dir = directory / f"..{digest.hexdigest()[:16]}"
    data_link = directory / DATA
    is_linked = data_link.is_symlink() and os.readlink(data_link) == version_dir.name
    if not (is_linked and _is_complete(version_dir, ordered)):
        remove_tree(version_dir)
        _write_version(version_dir, ordered, owners)
        set_group(version_dir, group, owners, read_only=True)
        temporary = directory / f"{DATA}.new"
        temporary.unlink(missing_ok=True)
        temporary.symlink_to(version_dir.name)
        temporary.rename(data_link)
    _link_and_prune(directory, version_dir, {file.path.split("/", 1)[0] for file in ordered})


def _is_complete(version_dir: Path, files: Iterable[File]) -> bool:
    """Return whether a version is complete: a power loss leaves unsynced files empty."""
    sizes = {version_dir / file.path: len(file.content) for file in files}  # a path may repeat
    try:
        return version_dir.is_dir() and all(
            path.stat().st_size == size for path, size in sizes.items()
        )
    except FileNotFoundError:
        return False


def _write_version(version_dir: Path, files: Iterable[File], owners: OwnerKeeping) -> None:
    version_dir.mkdir()
    set_mode(version_dir, DIRECTORY_MODE, owners)
    for file in files:
        path = version_dir / file.path
        # Create the missing directories from the top down: "a" and "a/b" for the file "a/b/c".
        for parent in reversed(path.relative_to(version_dir).parents[:-1]):
            if not (version_dir / parent).exists():
                (version_dir / parent).mkdir()
                set_mode(version_dir / parent, DIRECTORY_MODE, owners)
        path.write_bytes(file.content)
        set_mode(path, file.mode, owners, user=file.user or 0)
        if file.user is not None and is_root():
            os.chown(path, user_namespace.nearest_uid(file.user), -1)
            # Differs: a rootless container may not run as that UID, so everyone may read the file.
            if user_namespace.is_inside():
                path.chmod(file.mode | stat.S_IRGRP | stat.S_IROTH)


def _link_and_prune(directory: Path, version_dir: Path, top_names: Set[str]) -> None:
    """Create the top-level symlinks, and remove old and unfinished versions."""
    for name in sorted(top_names):
        # The name may be taken by a mount point, which then hides this file, as in the kubelet.
        if not os.path.lexists(directory / name):
            (directory / name).symlink_to(Path(DATA) / name)
            # The link gets its file's owner, because of the sysctl fs.protected_symlinks.
            owner = (version_dir / name).stat().st_uid if is_host_root() else 0
            if owner:
                os.lchown(directory / name, owner, -1)
    for path in directory.iterdir():
        if path.name in top_names or path.name in (DATA, version_dir.name):
            continue
        if path.is_symlink():
            path.unlink()
        elif path.name.startswith(".."):
            remove_tree(path)
