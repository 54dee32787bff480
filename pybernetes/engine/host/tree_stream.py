"""Directory trees as a stream of items: a header for each file, followed by its content.

A directory's content is the items of its entries, and a regular file's is its chunks. So the order
is depth first, and a header of depth 0 starts a tree. For example, "a/b.txt" arrives as the name
"a" at depth 0, then "b.txt" at depth 1.

Saved clusters store the items as MessagePack arrays, so their tags and the order of their fields
must not change.
"""

import errno
import os
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Annotated, Final

import msgspec

DEPTH_MAX: Final = 256
"""The deepest directory; each level costs a descriptor and stack frames."""

Natural = Annotated[int, msgspec.Meta(ge=0)]


class FileHeader(msgspec.Struct, array_like=True, tag=0):
    """The metadata of a file of any type, including a directory.

    Its parent is the most recent directory in the stream whose `depth` is one less.
    """

    depth: Natural
    name: bytes
    mode: Natural
    uid: Natural
    gid: Natural
    times_ns: tuple[int, int]
    """The access and modification times."""
    size: Natural = 0
    device: Natural = 0
    target: bytes = b""
    """The target of a symlink."""
    inode: Natural = 0
    """A number that all hard links to one file share; 0 for a file without other links.

    Only the first of these links in the stream is followed by the file's chunks.
    """
    xattrs: list[tuple[bytes, bytes]] = []


class FileChunk(msgspec.Struct, array_like=True, tag=1):
    """A part of the most recent regular file. Ranges without a chunk are sparse holes."""

    offset: Natural
    content: bytes


TreeItem = FileHeader | FileChunk


def check_depth(depth: int) -> None:
    if depth > DEPTH_MAX:
        raise OSError(errno.ELOOP, f"directories are nested more than {DEPTH_MAX} deep")


@contextmanager
def closing_descriptor(descriptor: int) -> Iterator[int]:
    try:
        yield descriptor
    finally:
        os.close(descriptor)
