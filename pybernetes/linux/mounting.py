"""Lists, creates and removes mounts. A failure is an OSError whose text names the mount."""

import ctypes
import errno
import os
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, contextmanager
from typing import NamedTuple

from . import IS_LINUX
from .libc import call, checked, libc

MNT_DETACH, UMOUNT_NOFOLLOW = 2, 8
SYS_PIVOT_ROOT = {"x86_64": 155, "aarch64": 41, "riscv64": 41, "ppc64le": 203, "s390x": 217}
SYS_OPEN_TREE, SYS_MOVE_MOUNT, SYS_MOUNT_SETATTR = 428, 429, 442
"""Syscall numbers, the same on all architectures; mount_setattr needs Linux 5.12."""
OPEN_TREE_CLONE, AT_RECURSIVE, AT_EMPTY_PATH, AT_FDCWD = 1, 0x8000, 0x1000, -100
MOVE_MOUNT_F_EMPTY_PATH, MOUNT_ATTR_IDMAP = 4, 1 << 20

AnyPath = str | os.PathLike[str]


class MS:
    """The flags of mount(2)."""

    RDONLY, NOSUID, NODEV, NOEXEC = 1, 2, 4, 8
    INERT = NOSUID | NODEV | NOEXEC
    """For file systems that hold neither programs nor devices."""
    REMOUNT, BIND, REC = 32, 4096, 16384
    PRIVATE, SLAVE, SHARED = 1 << 18, 1 << 19, 1 << 20


class Mounted(NamedTuple):
    """A line of /proc/self/mountinfo."""

    path: str
    type: str
    options: str = ""
    """Those of the file system."""
    is_shared: bool = True
    """Whether the mount has shared propagation."""
    is_slave: bool = False
    """Whether it receives the mounts of another one."""


def mount(source: str, target: AnyPath, kind: str = "", flags: int = 0, options: str = "") -> None:
    """Wrap the mount system call."""
    paths, data = (os.fsencode(source), os.fsencode(target)), os.fsencode(options) or None
    result = libc.mount(*paths, kind.encode() or None, ctypes.c_ulong(flags), data)
    checked(result, f"mounting {kind or source} on {target}")


def change(target: AnyPath, flags: int) -> None:
    """Change a mount's propagation, or with MS.REMOUNT its flags."""
    mount("none", target, flags=flags)


def mount_memory(target: AnyPath, options: str) -> None:
    """Mount a tmpfs, with `noswap` if the kernel supports it."""
    try:
        mount("tmpfs", target, "tmpfs", MS.NODEV, f"{options},noswap")
    except OSError as error:
        if error.errno != errno.EINVAL:
            raise
        mount("tmpfs", target, "tmpfs", MS.NODEV, options)


def mount_overlay(
    layers: Sequence[AnyPath], target: AnyPath, flags: int, *options: str, **directories: str
) -> None:
    """Mount layers, topmost first. `directories` are `upperdir` and `workdir`.

    Each directory is named by a descriptor, because all options must fit into one page.
    """
    with ExitStack() as stack:
        lower = ":".join(stack.enter_context(opened(each)) for each in layers)
        named = [f"{key}={stack.enter_context(opened(x))}" for key, x in directories.items()]
        mount(
            "overlay", target, "overlay", flags, ",".join([*options, f"lowerdir={lower}", *named])
        )


@contextmanager
def opened(path: AnyPath, flags: int = 0) -> Iterator[str]:
    """Yield a name for a path that needs no escaping, and no access to the directories above."""
    descriptor = os.open(path, os.O_PATH | flags)
    try:
        yield f"/proc/self/fd/{descriptor}"
    finally:
        os.close(descriptor)


def copy_mount(
    path: str,
    attributes: int = 0,
    *,
    top: int = 0,
    deep: bool = True,
    propagation: int = MS.PRIVATE,
    userns: str = "",
) -> int:
    """Clone a path as a detached mount, including submounts if `deep`.

    `attributes` (MS.RDONLY to MS.NOEXEC) apply to the whole tree, `top` only to its top mount. With
    `userns`, the mount is ID-mapped so that files keep their IDs in that user namespace.
    """
    depth, what = AT_RECURSIVE if deep else 0, f"mounting {path}"
    flags = OPEN_TREE_CLONE | os.O_CLOEXEC | depth
    tree = checked(libc.syscall(SYS_OPEN_TREE, AT_FDCWD, os.fsencode(path), flags), what)
    with ExitStack() as stack:
        users = stack.enter_context(open(userns, "rb")).fileno() if userns else 0
        attributes |= MOUNT_ATTR_IDMAP if userns else 0
        checked(_set(tree, b"", AT_EMPTY_PATH | depth, attributes, propagation, users), what)
    if top:
        checked(_set(tree, b"", AT_EMPTY_PATH, top), what)
    return tree


def put_mount(tree: int, target: str) -> None:
    """Attach a mount returned by `copy_mount`, and close its descriptor."""
    path, flags = os.fsencode(target), MOVE_MOUNT_F_EMPTY_PATH
    checked(libc.syscall(SYS_MOVE_MOUNT, tree, b"", AT_FDCWD, path, flags), f"mounting on {target}")
    os.close(tree)


def make_read_only(target: AnyPath) -> None:
    """Make a mount and its submounts read-only."""
    checked(_set(AT_FDCWD, os.fsencode(target), AT_RECURSIVE, MS.RDONLY), f"remounting {target}")


def _set(at: int, path: bytes, flags: int, added: int, propagation: int = 0, users: int = 0) -> int:
    attributes = (ctypes.c_uint64 * 4)(added, 0, propagation, users)  # struct mount_attr
    size = ctypes.sizeof(attributes)
    return int(libc.syscall(SYS_MOUNT_SETATTR, at, path, flags, attributes, size))


@contextmanager
def pivoted(root: str) -> Iterator[str]:
    """Make a mount the root. The old one is unmounted after the block, which gets its path."""
    if (number := SYS_PIVOT_ROOT.get(machine := os.uname().machine)) is None:
        raise OSError(errno.ENOSYS, f"the process runtime does not support architecture {machine}")
    old = os.open("/", os.O_PATH | os.O_DIRECTORY)
    os.chdir(root)
    call("syscall", number, b".", b".")
    os.chdir("/")
    yield f"/proc/self/fd/{old}"
    os.fchdir(old)
    unmount(".")
    os.close(old)
    os.chdir("/")


def unmount(target: AnyPath) -> None:
    """Lazily unmount `target`, without following a symlink."""
    checked(libc.umount2(os.fsencode(target), MNT_DETACH | UMOUNT_NOFOLLOW), f"unmounting {target}")


def unmount_below(directory: AnyPath) -> None:
    """Unmount everything at or below a directory."""
    for each in reversed(below(directory)):
        unmount(each.path)


def below(directory: AnyPath) -> list[Mounted]:
    """Return the mounts at or below a directory, in mount order; none on macOS."""
    if not IS_LINUX:
        return []
    top, mounts = os.path.realpath(directory), []
    with open("/proc/self/mountinfo", "rb") as file:
        mark = os.fsencode(top)
        for line in (each for each in file if mark in each or b"\\" in each):
            left, _, right = line.partition(b" - ")
            fields, (kind, _, options) = left.split(b" "), os.fsdecode(right).rstrip().split(" ")
            if b"\\" in (path := fields[4]):  # separator characters are escaped as octal
                path = path.decode("unicode_escape").encode("latin-1")
            tags = {each.partition(b":")[0] for each in fields[6:]}
            mounts.append(
                Mounted(os.fsdecode(path), kind, options, b"shared" in tags, b"master" in tags)
            )
    return [each for each in mounts if is_below(each.path, top)]


def mount_of(path: AnyPath) -> Mounted:
    """Return the mount that contains a path."""
    real = os.path.realpath(path)
    mounts = [each for each in below("/") if is_below(real, each.path)]
    return max(reversed(mounts), key=lambda each: len(each.path), default=Mounted("/", ""))


def is_below(path: str, *tops: str) -> bool:
    """Return whether a path equals or is below one of `tops`."""
    return any(f"{path}/".startswith(f"{top.rstrip('/')}/") for top in tops)
