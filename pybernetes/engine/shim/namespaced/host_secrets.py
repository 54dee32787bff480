"""Hides the host's secrets from containers that run on the host's files.

There are two means: a "public" view shows only world-readable files, and a "mask" covers a path.
"""

import errno
import os
from collections.abc import Iterable
from contextlib import suppress

from pybernetes.linux import users
from pybernetes.linux.mounting import MS, copy_mount, mount, mount_overlay, opened, put_mount

UNUSED_UID = 65535
"""A UID that no user has, unlike that of `nobody`."""
TEMPORARY_OPTIONS = "mode=1777,size=64m"
"""The options of a tmpfs to which every user may write."""


def mount_public(source: str, directory: str) -> str:
    """Mount a read-only view of the world-readable files in `source`; return its path.

    An overlay reads its layers with the mounting user's credentials. This one is mounted as a user
    who owns nothing, so root of a container cannot read private files through it, including those
    created later. `directory` is a new one on a tmpfs. Raises OSError.
    """
    unused_uid = min(UNUSED_UID, *users.last_ids())
    if unused_uid == 0:
        raise OSError(errno.EINVAL, "this user namespace has only one user")
    for name in ("empty", "public"):
        os.makedirs(f"{directory}/{name}")
    # The directories are passed as open descriptors, since that user could not traverse their
    # paths. The empty one is there because a read-only overlay needs two layers.
    with opened(source) as top, opened(f"{directory}/empty") as bottom, opened(directory) as parent:
        with suppress(PermissionError):  # this user namespace has no groups
            os.setgroups([])
        users.set_owner(unused_uid)
        try:
            mount_overlay([top, bottom], f"{parent}/public", MS.RDONLY)
        finally:
            users.set_owner(0)
    return f"{directory}/public"


def mask(directories: Iterable[str]) -> list[str]:
    """Cover each path that is a real directory with an empty tmpfs, and return these paths."""
    visible = [path for path in directories if os.path.isdir(path) and not os.path.islink(path)]
    for path in visible:
        try:
            mount("tmpfs", path, "tmpfs", MS.NOSUID | MS.NODEV, TEMPORARY_OPTIONS)
        except OSError:
            if os.path.exists(path):  # otherwise it was just removed, or is below an earlier mask
                raise
    return visible


def mask_files(paths: Iterable[str]) -> None:
    """Cover each file with a disabled device, which not even root can open."""
    for path in paths:
        with suppress(FileNotFoundError):  # it was just removed, or is below a directory's mask
            put_mount(copy_mount(os.devnull, MS.RDONLY | MS.NODEV), path)
