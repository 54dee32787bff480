"""The type of a file's file system, as the magic number of statfs(2)."""

import ctypes
import os

from .libc import call, checked, libc

PROCFS = 0x9FA0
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
