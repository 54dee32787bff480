"""Hides the host's secrets from containers that run on the host's files.

There are two means: a "mask" covers a directory with an empty tmpfs, and a "public" view shows only
the world-readable files.
"""

import os
from collections.abc import Sequence
from contextlib import suppress
from functools import cache

from pybernetes.linux import namespaces, users
from pybernetes.linux.mounting import MS, change, mount, mount_overlay, opened

from ...spec import Spec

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
    for name in ("empty", "public"):
        os.makedirs(f"{directory}/{name}")
    # The directories are passed as open descriptors, since that user could not traverse their
    # paths. The empty one is there because a read-only overlay needs two layers.
    with opened(source) as top, opened(f"{directory}/empty") as bottom, opened(directory) as parent:
        with suppress(PermissionError):  # this user namespace has no groups
            os.setgroups([])
        users.set_owner(UNUSED_UID)
        try:
            mount_overlay([top, bottom], f"{parent}/public", MS.RDONLY)
        finally:
            users.set_owner(0)
    return f"{directory}/public"


def mask(directories: Sequence[str]) -> list[str]:
    """Cover each path that is a real directory with an empty tmpfs, and return these paths."""
    visible = [path for path in directories if os.path.isdir(path) and not os.path.islink(path)]
    for path in visible:
        try:
            mount("tmpfs", path, "tmpfs", MS.NOSUID | MS.NODEV, TEMPORARY_OPTIONS)
        except OSError:
            if os.path.exists(path):  # otherwise it was just removed, or is below an earlier mask
                raise
    return visible


def is_masked_only(spec: Spec) -> bool:
    """Return whether a container has masks, but otherwise the host's files and processes."""
    return not spec.mode.has_namespaces and bool(spec.masked) and can_mask()


def mask_in_new_namespace(directories: Sequence[str]) -> None:
    """Mask directories in a new mount namespace, for a container that `is_masked_only`."""
    if os.geteuid() != 0:
        # Without root, mounting needs a new user namespace. That also keeps the container from
        # inspecting the processes outside.
        users.enter(os.geteuid(), os.getegid())
    namespaces.unshare(namespaces.MOUNT)
    change("/", MS.REC | MS.SLAVE)  # so that the masks do not propagate to the host
    mask(directories)


@cache
def can_mask() -> bool:
    """Return whether the kernel allows `mask_in_new_namespace`, by trying it in a fork."""
    return namespaces.succeeds(lambda: mask_in_new_namespace(["/tmp"]))
