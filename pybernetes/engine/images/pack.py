"""Packs an unpacked layer into an OCI layer. Source: OCI image specification, layer.md.

The layer is read as a `tree_stream`. The `whiteouts` of overlayfs become OCI's marker files, and
recorded owners go into the tar headers.
"""

import os
import stat
import tarfile
from collections.abc import Generator, Iterator
from pathlib import Path
from tarfile import TarInfo
from typing import Final

from pybernetes.linux.files import NS_PER_S
from pybernetes.linux.xattrs import OVERLAY_XATTRS

from ..host import recorded_stream, tree_reader, tree_stream
from ..host.owner_keeping import OwnerKeeping
from ..layer_stack import OPAQUE_MARKER, is_whiteout_device
from .layer_kinds import is_recorded
from .tar_format import (
    CHUNK_BYTES,
    ENCODING,
    ENCODING_ERRORS,
    END_OF_ARCHIVE,
    PAX_XATTR,
    encode_header,
    padding,
)
from .whiteouts import marker_path

TAR_TYPES: Final = {
    stat.S_IFREG: tarfile.REGTYPE,
    stat.S_IFDIR: tarfile.DIRTYPE,
    stat.S_IFLNK: tarfile.SYMTYPE,
    stat.S_IFIFO: tarfile.FIFOTYPE,
    stat.S_IFCHR: tarfile.CHRTYPE,
    stat.S_IFBLK: tarfile.BLKTYPE,
}


def pack_layer(layer: Path, owners: OwnerKeeping) -> Generator[bytes]:
    """Yield the tar archive of a layer, with the owners that its containers see."""
    names = os.listdir(layer)
    stream = tree_reader.read_trees(layer, names)
    if owners.are_recorded or is_recorded(layer):
        stream = recorded_stream.apply_records(stream, names)
    encoder = _TarEncoder()
    for item in stream:
        if isinstance(item, tree_stream.FileChunk):
            yield from encoder.add_chunk(item)
        else:
            yield from encoder.end_member()
            yield from encoder.start_member(item)
    yield from encoder.end_member()
    yield END_OF_ARCHIVE


def tar_header(entry: tree_stream.FileHeader, path: str) -> TarInfo:
    """Return the header of a file that is not a socket, without the xattrs of overlayfs."""
    header = TarInfo(path)
    header.type = TAR_TYPES[stat.S_IFMT(entry.mode)]
    header.mode = stat.S_IMODE(entry.mode)
    header.uid = entry.uid
    header.gid = entry.gid
    _, mtime_ns = entry.times_ns
    header.mtime = mtime_ns // NS_PER_S
    header.size = entry.size
    header.linkname = _decode(entry.target)
    header.devmajor = os.major(entry.device)
    header.devminor = os.minor(entry.device)
    header.pax_headers = {
        PAX_XATTR + _decode(name): _decode(value)
        for name, value in entry.xattrs
        if not _decode(name).startswith(OVERLAY_XATTRS)
    }
    return header


def make_hard_link(header: TarInfo, first_path: str) -> None:
    """Turn a header into that of a hard link to an earlier member."""
    header.type = tarfile.LNKTYPE
    header.linkname = first_path
    header.size = 0


class _TarEncoder:
    """Turns a tree stream into tar blocks, and the whiteouts of overlayfs into those of OCI."""

    def __init__(self) -> None:
        self._path_names: list[str] = []
        """The components of the current member's path."""
        self._size = 0
        """The current member's size, of which `_position` bytes have been yielded."""
        self._position = 0
        self._first_path_by_inode: dict[int, str] = {}

    def start_member(self, entry: tree_stream.FileHeader) -> Iterator[bytes]:
        del self._path_names[entry.depth :]
        self._path_names.append(_decode(entry.name))
        for header in self._tar_headers(entry, "/".join(self._path_names)):
            self._size = header.size
            yield encode_header(header)

    def add_chunk(self, chunk: tree_stream.FileChunk) -> Iterator[bytes]:
        yield from self._fill_hole(end=chunk.offset)
        yield chunk.content
        self._position += len(chunk.content)

    def end_member(self) -> Iterator[bytes]:
        yield from self._fill_hole(end=self._size)
        yield padding(self._size)
        self._size = 0
        self._position = 0

    def _fill_hole(self, *, end: int) -> Iterator[bytes]:
        """Yield zeros up to the offset `end`.

        The stream has no chunks for a sparse file's holes.
        """
        while self._position < end:
            zeros = bytes(min(CHUNK_BYTES, end - self._position))
            self._position += len(zeros)
            yield zeros

    def _tar_headers(self, entry: tree_stream.FileHeader, path: str) -> list[TarInfo]:
        if _is_whiteout(entry):
            return [TarInfo(marker_path(path))]
        if stat.S_ISSOCK(entry.mode):  # tar has no type for a socket
            return []
        header = tar_header(entry, path)
        if entry.inode in self._first_path_by_inode:
            make_hard_link(header, self._first_path_by_inode[entry.inode])
            header.pax_headers = {}  # the first member has the xattrs
            return [header]
        if entry.inode:  # 0 for a file without other hard links
            self._first_path_by_inode[entry.inode] = path
        if _overlay_xattr(entry, "opaque") == b"y":
            return [header, TarInfo(f"{path}/{OPAQUE_MARKER}")]
        return [header]


def _is_whiteout(entry: tree_stream.FileHeader) -> bool:
    is_device = is_whiteout_device(entry.mode, entry.device)
    return is_device or _overlay_xattr(entry, "whiteout") is not None


def _overlay_xattr(entry: tree_stream.FileHeader, last_word: str) -> bytes | None:
    """Return the value of an overlayfs attribute, such as `trusted.overlay.opaque` for "opaque"."""
    for raw_name, value in entry.xattrs:
        name = _decode(raw_name)
        if name.startswith(OVERLAY_XATTRS) and name.endswith(f".{last_word}"):
            return value
    return None


def _decode(text: bytes) -> str:
    return text.decode(ENCODING, ENCODING_ERRORS)
