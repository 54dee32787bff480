"""Hides the host's secrets from containers that run on the host's file system."""

import ctypes
import os
import stat
import struct
from collections.abc import Sequence
from contextlib import suppress
from functools import cache

from pybernetes.linux import namespaces, users
from pybernetes.linux.libc import call, libc
from pybernetes.linux.mounting import MS, change, mount, mount_overlay, opened

from ..spec import Spec

NOBODY = 65535
"""A UID that belongs to no user."""
SYS_LANDLOCK_CREATE_RULESET, SYS_LANDLOCK_ADD_RULE, SYS_LANDLOCK_RESTRICT_SELF = 444, 445, 446
LANDLOCK_VERSION, LANDLOCK_RULE_PATH_BENEATH, LANDLOCK_ACCESS_REFER = 1, 1, 1 << 13
LANDLOCK_ABI_MIN = 2
"""The minimum Landlock ABI version; version 1 forbids moving files between directories."""


def mount_public(source: str, work_dir: str) -> str:
    """Mount a read-only view of a directory's world-readable files; return its path.

    An overlay reads its layers with the mounting user's credentials. This one is mounted as a user
    who owns nothing, so root of a container cannot read private files through it, including those
    created later. Raises OSError. `work_dir` is a new directory on a tmpfs.
    """
    for name in ("empty", "public"):
        os.makedirs(f"{work_dir}/{name}")
    with opened(source) as top, opened(f"{work_dir}/empty") as bottom, opened(work_dir) as work_fd:
        with suppress(PermissionError):  # this user namespace has no groups
            os.setgroups([])
        users.set_owner(NOBODY)
        try:
            mount_overlay([top, bottom], f"{work_fd}/public", MS.RDONLY)
        finally:
            users.set_owner(0)
    return f"{work_dir}/public"


def mount_writable(
    source: str, work_dir: str, flags: int, options: str, *, public_only: bool
) -> str:
    """Mount a writable overlay of `source` in `work_dir`; return its path. Raises OSError."""
    for name in ("upper", "root"):
        os.makedirs(f"{work_dir}/{name}", 0o755, exist_ok=True)

    def mount_on(lower: str, work: str) -> None:
        # a failed mount attempt leaves its work directory unusable
        os.makedirs(f"{work_dir}/{work}", exist_ok=True)
        upper = {"upperdir": f"{work_dir}/upper", "workdir": f"{work_dir}/{work}"}
        mount_overlay([lower], f"{work_dir}/root", flags, options, **upper)

    if public_only:
        # Overlays stack two deep: if the host's files are on one, only the masks protect them.
        with suppress(OSError):
            mount_on(mount_public(source, work_dir), "public-work")
            return f"{work_dir}/root"
    mount_on(source, "work")
    return f"{work_dir}/root"


def mask(paths: Sequence[str]) -> list[str]:
    """Mount an empty tmpfs over each visible directory; return the masked paths."""
    covered = []
    for path in paths:
        with suppress(OSError):  # out of the container's reach, or just removed
            if stat.S_ISDIR(os.lstat(path).st_mode):
                covered.append(path)
    for path in covered:
        try:
            mount("tmpfs", path, "tmpfs", MS.NOSUID | MS.NODEV, "mode=1777,size=64m")
        except OSError:
            if os.path.exists(path):
                raise
    return covered


def isolate(masked: Sequence[str]) -> None:
    """Mask directories for a container that otherwise shares the host's files and processes."""
    if os.geteuid() != 0:  # a process in a user namespace cannot inspect those outside it
        users.enter(os.geteuid(), os.getegid())
    namespaces.unshare(namespaces.MOUNT)
    change("/", MS.REC | MS.SLAVE)
    mask(masked)


@cache
def can_isolate() -> bool:
    """Return whether the kernel allows `isolate`."""
    return namespaces.succeeds(lambda: isolate(["/tmp"]))


def is_isolated(spec: Spec) -> bool:
    """Return whether `isolate` applies to a container."""
    return not spec.mode.has_namespaces and bool(spec.masked) and can_isolate()


def forbid_inspecting_others() -> None:
    """With Landlock, deny root access to other processes' /proc/PID/root, environ and mem.

    A process in a Landlock domain can trace only those in the same one. This domain allows all
    access to files.
    """
    if libc.syscall(SYS_LANDLOCK_CREATE_RULESET, None, 0, LANDLOCK_VERSION) < LANDLOCK_ABI_MIN:
        return
    handled = struct.pack("=Q", LANDLOCK_ACCESS_REFER)
    size = ctypes.c_size_t(len(handled))
    ruleset = call("syscall", SYS_LANDLOCK_CREATE_RULESET, handled, size, 0)
    root = os.open("/", os.O_PATH)
    rule = struct.pack("=Qi", LANDLOCK_ACCESS_REFER, root)
    call("syscall", SYS_LANDLOCK_ADD_RULE, ruleset, LANDLOCK_RULE_PATH_BENEATH, rule, 0)
    call("syscall", SYS_LANDLOCK_RESTRICT_SELF, ruleset, 0)
    os.close(root)
    os.close(ruleset)
