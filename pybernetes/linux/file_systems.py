"""The type of a file's file system, as the magic number of statfs(2)."""

import ctypes
import os

from .libc import call, checked, libc

BCACHEFS = 0xCA451A4E
BTRFS = 0x9123683E
EXT4 = 0xEF53
F2FS = 0xF2F52010
OVERLAYFS = 0x794C7630
PROCFS = 0x9FA0
TMPFS = 0x01021994
XFS = 0x58465342
ZFS = 0x2FC12FC1

STATFS_WORDS = 64
"""Room for a struct statfs. On all supported machines, its first 32-bit word is the type."""


def type_of(file: os.PathLike[str] | int) -> int:
    """Return the type for a path or a descriptor. Raises OSError."""
    words = (ctypes.c_uint32 * STATFS_WORDS)()
    if isinstance(file, int):
        call("fstatfs", file, words)
    else:
        checked(libc.statfs(os.fsencode(file), words), path=file)
    return int(words[0])


def is_procfs(descriptor: int) -> bool:
    return type_of(descriptor) == PROCFS
