"""Chooses the directory in which a user's clusters share the layers of their images."""

import ctypes
import errno
import os
import pwd
import shutil
from contextlib import suppress
from pathlib import Path

from pybernetes.linux.libc import checked, libc

from ..host import user_namespace

VARIABLE = "PYBERNETES_IMAGE_STORE"
PRIVATE = "private"
"""The value of VARIABLE that keeps a new cluster's layers in its data directory."""
OVERLAY = 0x794C7630
LOCAL = (0xEF53, 0x58465342, 0x9123683E, 0x2FC12FC1, 0xF2F52010, 0xCA451A4E, 0x01021994)
"""ext4, XFS, Btrfs, ZFS, F2FS, bcachefs and tmpfs: they can hold layers, and only this machine
mounts them. Source: statfs(2).
"""
STATFS_WORDS = 32
FREE_BYTES_MIN = 10 * 10**9
"""What another file system must have free: the user may have moved the cluster for lack of it."""


def configured() -> Path | None:
    """Return the directory that the environment selects, which may not exist yet.

    Each user has a subdirectory of VARIABLE, which sudo may pass on: layers record whiteouts and
    owners differently for root. Raises OSError if VARIABLE is invalid.
    """
    if (value := os.path.expanduser(os.environ.get(VARIABLE, ""))) == PRIVATE:
        return None
    if os.path.isabs(value):
        return Path(os.path.realpath(value), str(user_namespace.host_ids().uid))
    if value:
        raise OSError(errno.EINVAL, f"must be an absolute path or `{PRIVATE}`", VARIABLE)
    data = os.environ.get("XDG_DATA_HOME", "")
    if not os.path.isabs(data):
        if not os.path.isdir(home := _home()):
            return None
        data = os.path.join(home, ".local", "share")
    directory = Path(os.path.realpath(f"{data}/pybernetes/images"))
    parent = nearest_existing(directory)  # under `sudo -E` it belongs to another user
    is_own = parent.is_dir() and parent.stat().st_uid == os.geteuid()
    return directory if is_own and os.access(parent, os.W_OK) else None


def chosen(own: Path) -> Path | None:
    """Return where the cluster with the directory `own` keeps its layers, if it has decided."""
    with suppress(FileNotFoundError):
        shared = Path(os.fsdecode((own / "shared").read_bytes()))
        if shared.is_absolute():
            return shared
    return own if (own / "layers").exists() else None


def for_new_cluster(own: Path) -> Path | None:
    """Return where a cluster shares its layers; None if it keeps them in its directory `own`."""
    if (directory := configured()) is None or os.environ.get(VARIABLE):
        return directory
    kind = _file_system(parent := nearest_existing(directory))
    if parent.stat().st_dev == nearest_existing(own).stat().st_dev:
        return directory if is_local(parent) else None
    return directory if kind in LOCAL and shutil.disk_usage(parent).free >= FREE_BYTES_MIN else None


def for_builds() -> Path | None:
    """Return where builds keep their layers, unless their cluster has a store."""
    directory = configured()
    return directory and for_new_cluster(directory)


def _home() -> str:
    with suppress(KeyError):
        return os.environ.get("HOME") or pwd.getpwuid(user_namespace.host_ids().uid).pw_dir
    return ""


def nearest_existing(path: Path) -> Path:
    """Return the path if it exists, and otherwise its nearest parent that does."""
    return next(each for each in (path, *path.parents) if os.path.exists(each))


def is_local(path: Path) -> bool:
    """Return whether a path is on one of the usual file systems that no other machine serves."""
    return _file_system(path) in (*LOCAL, OVERLAY)


def _file_system(path: Path) -> int:
    fields = (ctypes.c_ulong * STATFS_WORDS)()
    checked(libc.statfs(os.fsencode(path), fields), path=path)
    return int(fields[0])
