"""Chooses the directory in which a user's clusters share the layers of their images.

That directory is the store. It is in $PYBERNETES_IMAGE_STORE if that is set, and otherwise
~/.local/share/pybernetes/images, provided that its file system is suitable. A cluster decides once:
it either names the store in its file `shared`, or keeps its layers in its own `layers/`.
"""

import errno
import os
import pwd
import shutil
from contextlib import suppress
from pathlib import Path

from pybernetes.linux import file_systems

from ..host import user_namespace

VARIABLE = "PYBERNETES_IMAGE_STORE"
PRIVATE = "private"
"""The value of VARIABLE that keeps a new cluster's layers in its data directory."""
LAYER_FILE_SYSTEMS = (
    file_systems.EXT4,
    file_systems.XFS,
    file_systems.BTRFS,
    file_systems.ZFS,
    file_systems.F2FS,
    file_systems.BCACHEFS,
    file_systems.TMPFS,
)
"""The types that can hold layers, and that only this machine mounts."""
FREE_BYTES_MIN = 10 * 10**9
"""The free space that a store needs on another disk than its cluster's.

The user may have put the cluster elsewhere because that disk is full.
"""


def configured() -> Path | None:
    """Return the store that the environment selects, which may not exist yet; None for no sharing.

    Under VARIABLE's directory, each user gets a subdirectory, named after the UID. That is because
    sudo may pass VARIABLE on to root, whose layers record whiteouts and owners differently.
    Raises OSError if VARIABLE is invalid.
    """
    value = os.path.expanduser(os.environ.get(VARIABLE, ""))
    if not value:
        return _default_directory()
    if value == PRIVATE:
        return None
    if not os.path.isabs(value):
        raise OSError(errno.EINVAL, f"must be an absolute path or `{PRIVATE}`", VARIABLE)
    return Path(os.path.realpath(value), str(user_namespace.host_ids().uid))


def chosen(cluster_directory: Path) -> Path | None:
    """Return where a cluster keeps its layers; None if it has not decided yet."""
    with suppress(FileNotFoundError):
        shared = Path(os.fsdecode((cluster_directory / "shared").read_bytes()))
        if shared.is_absolute():
            return shared
    return cluster_directory if (cluster_directory / "layers").exists() else None


def for_new_cluster(cluster_directory: Path) -> Path | None:
    """Return where a new cluster shares its layers; None if it keeps them in its own directory."""
    store_directory = configured()
    if store_directory is None or os.environ.get(VARIABLE):  # an explicit choice is always followed
        return store_directory
    existing_parent = nearest_existing(store_directory)
    store_device = existing_parent.stat().st_dev
    is_on_same_disk = store_device == nearest_existing(cluster_directory).stat().st_dev
    if is_on_same_disk:
        return store_directory if is_local(existing_parent) else None
    if file_systems.type_of(existing_parent) not in LAYER_FILE_SYSTEMS:
        return None
    has_room = shutil.disk_usage(existing_parent).free >= FREE_BYTES_MIN
    return store_directory if has_room else None


def for_builds() -> Path | None:
    """Return where builds keep their layers, unless their cluster has a store."""
    directory = configured()
    # Apply the same checks as for a new cluster on the store's own disk.
    return for_new_cluster(directory) if directory else None


def _default_directory() -> Path | None:
    """Return the directory in the user's data home, if this user owns that and may write there."""
    data_home = os.environ.get("XDG_DATA_HOME", "")
    if not os.path.isabs(data_home):
        home = _home()
        if not os.path.isdir(home):
            return None
        data_home = os.path.join(home, ".local", "share")
    directory = Path(os.path.realpath(f"{data_home}/pybernetes/images"))
    parent = nearest_existing(directory)  # under `sudo -E` it belongs to another user
    is_own = parent.is_dir() and parent.stat().st_uid == os.geteuid()
    return directory if is_own and os.access(parent, os.W_OK) else None


def _home() -> str:
    with suppress(KeyError):
        return os.environ.get("HOME") or pwd.getpwuid(user_namespace.host_ids().uid).pw_dir
    return ""


def nearest_existing(path: Path) -> Path:
    """Return the path if it exists, and otherwise its nearest parent that does."""
    return next(candidate for candidate in (path, *path.parents) if os.path.exists(candidate))


def is_local(path: Path) -> bool:
    """Return whether a path is on one of the usual file systems that no other machine serves."""
    return file_systems.type_of(path) in (*LAYER_FILE_SYSTEMS, file_systems.OVERLAYFS)
