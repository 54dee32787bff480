"""Lists, creates and removes mounts. A failure is an OSError whose text names the mount."""

import ctypes
import errno
import os
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, contextmanager

from pybernetes.formats import mountinfo
from pybernetes.formats.mountinfo import Mounted

from . import IS_LINUX
from .libc import call, checked, libc

# Flags of umount2
MNT_DETACH = 2
UMOUNT_NOFOLLOW = 8

SYS_PIVOT_ROOT = {"x86_64": 155, "aarch64": 41, "riscv64": 41, "ppc64le": 203, "s390x": 217}
# These numbers are the same on all architectures. mount_setattr needs Linux 5.12.
SYS_OPEN_TREE = 428
SYS_MOVE_MOUNT = 429
SYS_MOUNT_SETATTR = 442

# Flags and arguments of open_tree, move_mount and mount_setattr
OPEN_TREE_CLONE = 1
AT_RECURSIVE = 0x8000
AT_EMPTY_PATH = 0x1000
AT_FDCWD = -100
MOVE_MOUNT_F_EMPTY_PATH = 4
MOVE_MOUNT_T_EMPTY_PATH = 0x40
MOUNT_ATTR_IDMAP = 1 << 20

ST_RELATIME = 4096
"""A flag of statvfs(3). Those for noatime and nodiratime equal the flags of mount(2)."""

AnyPath = str | os.PathLike[str]


class MS:
    """The flags of mount(2)."""

    RDONLY = 1
    NOSUID = 2
    NODEV = 4
    NOEXEC = 8
    INERT = NOSUID | NODEV | NOEXEC
    """For file systems that hold neither programs nor devices."""
    REMOUNT = 32
    NOATIME = 1024
    NODIRATIME = 2048
    BIND = 4096
    REC = 16384
    PRIVATE = 1 << 18
    SLAVE = 1 << 19
    SHARED = 1 << 20
    STRICTATIME = 1 << 24


class _MountAttributes(ctypes.Structure):
    """The changes that mount_setattr(2) makes (struct mount_attr)."""

    _fields_ = (
        ("attr_set", ctypes.c_uint64),
        ("attr_clr", ctypes.c_uint64),
        ("propagation", ctypes.c_uint64),
        ("userns_fd", ctypes.c_uint64),
    )


def mount(source: str, target: AnyPath, kind: str = "", flags: int = 0, options: str = "") -> None:
    """Wrap the mount system call."""
    result = libc.mount(
        os.fsencode(source),
        os.fsencode(target),
        kind.encode() or None,
        ctypes.c_ulong(flags),
        os.fsencode(options) or None,
    )
    checked(result, f"mounting {kind or source} on {target}")


def change(target: AnyPath, flags: int) -> None:
    """Change a mount's propagation, or with MS.REMOUNT its flags."""
    mount("none", target, flags=flags)


def atime_flags(path: AnyPath) -> int:
    """Return the flags that give a new mount the access time settings of the one at `path`."""
    current = os.statvfs(path).f_flag
    flags = current & (MS.NOATIME | MS.NODIRATIME)
    is_strict = not current & (MS.NOATIME | ST_RELATIME)  # relatime is the default of mount(2)
    return flags | MS.STRICTATIME if is_strict else flags


def mount_kernel_files(kind: str, target: str, flags: int, *, host_atime: int) -> None:
    """Mount a new proc or sysfs. `host_atime` are the `atime_flags` of the host's mount of it.

    In a user namespace, the kernel refuses other access time settings than the host's.
    Source: Linux fs/namespace.c, mnt_already_visible.
    """
    try:
        mount(kind, target, kind, flags)
    except PermissionError:
        if not host_atime:
            raise
        mount(kind, target, kind, flags | host_atime)


def mount_memory(target: AnyPath, options: str) -> None:
    """Mount a tmpfs, with `noswap` if the kernel supports it.

    It needs `nodev` of its own, because a mount that propagates into a container keeps its flags.
    """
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

    The kernel limits the options to one memory page, so each directory is passed by its short
    alias in /proc/self/fd.
    """
    with ExitStack() as stack:
        layer_paths = [stack.enter_context(opened(layer)) for layer in layers]
        all_options = [*options, "lowerdir=" + ":".join(layer_paths)]
        for option, directory in directories.items():
            short_path = stack.enter_context(opened(directory))
            all_options.append(f"{option}={short_path}")
        mount("overlay", target, kind="overlay", flags=flags, options=",".join(all_options))


@contextmanager
def opened(path: AnyPath, flags: int = 0) -> Iterator[str]:
    """Open a path and yield its alias in /proc/self/fd.

    The alias is short, needs no escaping, and works without access to the directories above the
    path.
    """
    descriptor = os.open(path, os.O_PATH | flags)
    try:
        yield f"/proc/self/fd/{descriptor}"
    finally:
        os.close(descriptor)


def copy_mount(
    path: str,
    attributes: int = 0,
    *,
    top_attributes: int = 0,
    recursive: bool = True,
    propagation: int = MS.PRIVATE,
    userns: str = "",
) -> int:
    """Clone a path as a detached mount, and return its descriptor for `put_mount`.

    The attributes are combinations of MS.RDONLY, NOSUID, NODEV and NOEXEC. `attributes` apply to
    the whole tree, and `top_attributes` only to its top mount.

    `userns` is the path of a user namespace. The mount is then ID-mapped, so that files keep their
    IDs in that namespace.
    """
    error_prefix = f"mounting {path}"
    recursion = AT_RECURSIVE if recursive else 0
    flags = OPEN_TREE_CLONE | os.O_CLOEXEC | recursion
    tree_fd = checked(libc.syscall(SYS_OPEN_TREE, AT_FDCWD, os.fsencode(path), flags), error_prefix)
    changes = _MountAttributes(attr_set=attributes, propagation=propagation)
    with ExitStack() as stack:
        if userns:
            namespace = stack.enter_context(open(userns, "rb"))
            changes.userns_fd = namespace.fileno()
            changes.attr_set |= MOUNT_ATTR_IDMAP
            error_prefix += " with ID mapping, which each file system in it must support"
        _set_attributes(
            changes,
            directory_fd=tree_fd,
            flags=AT_EMPTY_PATH | recursion,
            error_prefix=error_prefix,
        )
    if top_attributes:
        _set_attributes(
            _MountAttributes(attr_set=top_attributes),
            directory_fd=tree_fd,
            flags=AT_EMPTY_PATH,
            error_prefix=error_prefix,
        )
    return tree_fd


@contextmanager
def opened_mount_point(target: str) -> Iterator[int]:
    """Yield a descriptor of a mount point, so that no later symlink can redirect the mount."""
    mount_point = os.open(target, os.O_PATH | os.O_NOFOLLOW)
    try:
        yield mount_point
    finally:
        os.close(mount_point)


def put_mount(tree_fd: int, target: str) -> None:
    """Attach a mount returned by `copy_mount`, and close its descriptor."""
    with opened_mount_point(target) as mount_point_fd:
        put_mount_at(tree_fd, mount_point_fd, target)


def put_mount_at(tree_fd: int, mount_point_fd: int, target: str) -> None:
    """Like `put_mount`, on an opened mount point. `target` names it in an error."""
    flags = MOVE_MOUNT_F_EMPTY_PATH | MOVE_MOUNT_T_EMPTY_PATH
    result = libc.syscall(SYS_MOVE_MOUNT, tree_fd, b"", mount_point_fd, b"", flags)
    checked(result, f"mounting on {target}")
    os.close(tree_fd)


def make_read_only(target: AnyPath) -> None:
    """Make a mount and its submounts read-only."""
    changes = _MountAttributes(attr_set=MS.RDONLY)
    _set_attributes(changes, path=target, flags=AT_RECURSIVE, error_prefix=f"remounting {target}")


def _set_attributes(
    changes: _MountAttributes,
    *,
    directory_fd: int = AT_FDCWD,
    path: AnyPath = "",
    flags: int,
    error_prefix: str,
) -> None:
    """Call mount_setattr."""
    pointer = ctypes.byref(changes)
    size = ctypes.sizeof(changes)
    result = libc.syscall(SYS_MOUNT_SETATTR, directory_fd, os.fsencode(path), flags, pointer, size)
    checked(result, error_prefix)


@contextmanager
def pivoted(root: str) -> Iterator[str]:
    """Make the mount at `root` the root file system, and yield a path to the old root.

    The old root is unmounted after the block.
    """
    machine = os.uname().machine
    if machine not in SYS_PIVOT_ROOT:
        raise OSError(errno.ENOSYS, f"the process runtime does not support architecture {machine}")
    old_root = os.open("/", os.O_PATH | os.O_DIRECTORY)
    os.chdir(root)
    # pivot_root(".", ".") stacks the old root on top of the new one, so the new root needs no
    # directory to hold the old one.
    call("syscall", SYS_PIVOT_ROOT[machine], b".", b".")
    os.chdir("/")
    yield f"/proc/self/fd/{old_root}"
    os.fchdir(old_root)
    unmount(".")
    os.close(old_root)
    os.chdir("/")


def unmount(target: AnyPath) -> None:
    """Lazily unmount `target`, without following a symlink."""
    checked(libc.umount2(os.fsencode(target), MNT_DETACH | UMOUNT_NOFOLLOW), f"unmounting {target}")


def unmount_below(directory: AnyPath) -> None:
    """Unmount everything at or below a directory."""
    while mounts := below(directory):  # a pass removes one of the mounts that cover each other
        ids = {mounted.id for mounted in mounts}
        for mounted in reversed(mounts):
            if mounted.parent_id not in ids:
                unmount_tree(mounted.path)


def unmount_tree(target: AnyPath) -> None:
    """Unmount `target` with all that is mounted below it, but nothing elsewhere.

    A recursive bind mount has copies of its source's mounts. Unmounting a shared copy would unmount
    the original too.
    """
    change(target, MS.REC | MS.PRIVATE)
    unmount(target)


def below(directory: AnyPath) -> list[Mounted]:
    """Return the mounts at or below a directory, in mount order; none on macOS."""
    if not IS_LINUX:
        return []
    top = os.path.realpath(directory)
    with open("/proc/self/mountinfo", "rb") as file:
        mounts = mountinfo.parse(file.read(), containing=top)
    return [mounted for mounted in mounts if is_below(mounted.path, top)]


def mount_of(path: AnyPath) -> Mounted:
    """Return the innermost mount that contains a path.

    If several are stacked on the same mount point, return the one that was mounted last.
    """
    real_path = os.path.realpath(path)
    enclosing = [mounted for mounted in reversed(below("/")) if is_below(real_path, mounted.path)]
    # In a chroot, the kernel lists no mount for the root directory. Assume that it is shared.
    unknown = Mounted("/", type="", tags=("shared:0",))
    return max(enclosing, key=lambda mounted: len(mounted.path), default=unknown)


def is_below(path: str, *tops: str) -> bool:
    """Return whether a path equals or is below one of `tops`."""
    return any(f"{path}/".startswith(f"{top.rstrip('/')}/") for top in tops)
