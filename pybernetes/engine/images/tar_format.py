"""The tar format of layers, for all that read or write them. It runs on a bare interpreter.

Source: OCI image specification, layer.md; pax(1).
"""

import tarfile
from collections.abc import Iterator
from tarfile import TarInfo
from typing import IO, Any, Self

from pybernetes.primitives.compression import ZSTD

CHUNK_BYTES = 1 << 20
"""How much of a file is held in memory at once."""
ENCODING = "utf-8"
ENCODING_ERRORS = "surrogateescape"
"""Names and xattrs are any bytes, which this handler keeps unchanged."""
END_OF_ARCHIVE = bytes(2 * tarfile.BLOCKSIZE)
PAX_XATTR = "SCHILY.xattr."
"""The prefix of the PAX headers that hold extended attributes."""
MAGIC_BYTES = 4
GZIP_MAGIC = b"\x1f\x8b"
ZSTD_MAGIC = b"\x28\xb5\x2f\xfd"
ZSTD_SKIPPABLE_MAGIC = b"\x2a\x4d\x18"
"""Bytes 2 to 4 of a skippable frame, with which a zstd file may begin. The first byte varies."""


def decompress(file: IO[bytes], magic: bytes) -> Any:
    """Wrap a gzip or zstd file in a reader that decompresses it; return any other file as it is.

    `magic` holds the file's first `MAGIC_BYTES` bytes. Raises MissingCompression.
    """
    if magic.startswith(GZIP_MAGIC):
        from isal import igzip

        return igzip.open(file, "rb")  # type: ignore[no-untyped-call]
    if magic.startswith(ZSTD_MAGIC) or magic[1:].startswith(ZSTD_SKIPPABLE_MAGIC):
        return ZSTD.load().open(file, "rb")
    return file


class StrictHeader(TarInfo):
    """Makes a damaged header an error. By itself, tarfile takes one for the end of the archive."""

    @classmethod
    def fromtarfile(cls, tar: tarfile.TarFile) -> Self:
        try:
            return super().fromtarfile(tar)
        except (tarfile.InvalidHeaderError, tarfile.TruncatedHeaderError) as error:  # type: ignore[attr-defined]
            raise tarfile.ReadError(f"invalid tar header at byte {tar.offset}") from error


def read_members(tar: tarfile.TarFile) -> Iterator[TarInfo]:
    """Yield an archive's members in constant memory; tarfile's own iterator keeps them all."""
    while (member := tar.next()) is not None:
        tar.members.clear()  # type: ignore[attr-defined]
        yield member


def encode_header(header: TarInfo) -> bytes:
    return header.tobuf(tarfile.PAX_FORMAT, ENCODING, ENCODING_ERRORS)


def padding(size: int) -> bytes:
    """Return the zeros that fill the last block of a member with this size."""
    return bytes(-size % tarfile.BLOCKSIZE)
