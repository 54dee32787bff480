"""Lists the mounts under a host directory, and wraps the mount system calls."""

import ctypes
import errno
import os
from pathlib import Path
from typing import Final

from pybernetes.primitives.dataclass import dataclass

from .libc import checked, libc
from .machine import mountinfo

MS_RDONLY: Final = 1
MS_NOSUID, MS_NODEV, MS_NOEXEC = 2, 4, 8
NOSUID_NODEV_NOEXEC: Final = MS_NOSUID | MS_NODEV | MS_NOEXEC
"""The mount flags for file systems that hold no executables."""
MS_BIND, MS_REC, MS_PRIVATE, MS_SHARED = 4096, 16384, 1 << 18, 1 << 20
MNT_DETACH, UMOUNT_NOFOLLOW = 2, 8
CLONE_FS: Final = 0x200
AT_FDCWD, AT_RECURSIVE = -100, 0x8000
MOUNT_ATTR_RDONLY: Final = 1
SYS_MOUNT_SETATTR: Final = 442
"""The mount_setattr syscall number, the same on all architectures; needs Linux 5.12."""


class _Attributes(ctypes.Structure):
    """The argument of mount_setattr (struct mount_attr)."""

    _fields_ = (
        ("attr_set", ctypes.c_uint64),
        ("attr_clr", ctypes.c_uint64),
        ("propagation", ctypes.c_uint64),
        ("userns_fd", ctypes.c_uint64),
    )


@dataclass(frozen=True, slots=True)
class Mounted:
    """A line of /proc/self/mountinfo."""

    path: Path
    type: str
    is_shared: bool
    """Whether the mount has shared propagation."""
    is_slave: bool
    """Whether it receives the mounts of another one."""


def mount(source: str, target: Path, kind: str = "", flags: int = 0, options: str = "") -> None:
    """Wrap the mount system call. Raises OSError."""
    result = libc.mount(
        os.fsencode(source),
        os.fsencode(target),
        kind.encode() or None,
        ctypes.c_ulong(flags),
        options.encode() or None,
    )
    checked(result, path=target)


def mount_memory(target: Path, options: str) -> None:
    """Mount a tmpfs, with `noswap` if the kernel supports it. Raises OSError."""
    try:
        mount("tmpfs", target, "tmpfs", MS_NOSUID | MS_NODEV, f"{options},noswap")
    except OSError as error:
        if error.errno != errno.EINVAL:
            raise
        mount("tmpfs", target, "tmpfs", MS_NOSUID | MS_NODEV, options)


def make_read_only(target: Path) -> None:
    """Make a mount and its submounts read-only. Raises OSError."""
    change = _Attributes(attr_set=MOUNT_ATTR_RDONLY)
    path, size = os.fsencode(target), ctypes.sizeof(change)
    result = libc.syscall(
        SYS_MOUNT_SETATTR, AT_FDCWD, path, AT_RECURSIVE, ctypes.byref(change), size
    )
    checked(result, path=target)


def unshare_cwd() -> None:
    """Give this thread its own working directory. Raises OSError."""
    checked(libc.unshare(CLONE_FS), path=Path("."))


def unmount(target: Path) -> None:
    """Lazily unmount `target`, without following a symlink. Raises OSError."""
    checked(libc.umount2(os.fsencode(target), MNT_DETACH | UMOUNT_NOFOLLOW), path=target)


def below(directory: Path) -> list[Mounted]:
    """Return the mounts at or below a directory, in mount order."""
    real = Path(os.path.realpath(directory))
    return [each for each in _mounts(os.fsencode(real)) if each.path.is_relative_to(real)]


def mount_of(path: Path) -> Mounted:
    """Return the mount that contains a path."""
    real = Path(os.path.realpath(path))
    mounts = [each for each in _mounts(b"") if real.is_relative_to(each.path)]
    unlisted = Mounted(Path("/"), "", is_shared=True, is_slave=False)  # for fake pods on macOS
    return max(reversed(mounts), key=lambda each: len(each.path.parts), default=unlisted)


def unmount_below(directory: Path) -> None:
    """Unmount everything at or below a directory. Raises OSError if that fails."""
    for each in reversed(below(directory)):
        unmount(each.path)


def _mounts(mark: bytes) -> list[Mounted]:
    """Parse the mountinfo lines that contain `mark`; the result may include extra mounts."""
    mounts = []
    for line in mountinfo():
        if mark not in line and b"\\" not in line:
            continue
        left, _, right = line.partition(b" - ")
        fields = left.split(b" ")
        text = fields[4].decode("unicode_escape").encode("latin-1")
        is_shared = any(each.startswith(b"shared:") for each in fields[6:])
        is_slave = any(each.startswith(b"master:") for each in fields[6:])
        path, type_ = Path(os.fsdecode(text)), right.split()[0].decode()
        mounts.append(Mounted(path, type_, is_shared, is_slave))
    return mounts
