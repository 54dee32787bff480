"""Recognises and opens the archives that ADD unpacks: tar, plain or in gzip, bzip2, xz or zstd."""

import bz2
import lzma
import tarfile
import zlib
from compression.zstd import ZstdError
from typing import IO, Any, cast

from isal import isal_zlib

from ..images.tar_format import ENCODING, ENCODING_ERRORS, StrictHeader, decompress

BZIP2_MAGIC = b"BZh"
XZ_MAGIC = b"\xfd7zXZ\0"
DAMAGE_ERRORS = (
    tarfile.TarError,
    EOFError,
    lzma.LZMAError,
    zlib.error,
    cast("type[Exception]", isal_zlib.error),  # the stub declares an instance
    ZstdError,
)
"""What reading a damaged archive may raise, besides OSError."""


def is_archive(file: IO[bytes]) -> bool:
    """Return whether a file starts with a tar member. As in Docker, its name does not count."""
    try:
        with open_archive(file) as tar:
            return tar.next() is not None
    except (*DAMAGE_ERRORS, OSError):
        return False


def open_archive(file: IO[bytes]) -> tarfile.TarFile:
    """Open a file for one pass over its members."""
    stream = _decompress_from_start(file)
    return tarfile.open(
        fileobj=stream, mode="r|", tarinfo=StrictHeader, encoding=ENCODING, errors=ENCODING_ERRORS
    )


def _decompress_from_start(file: IO[bytes]) -> Any:
    file.seek(0)
    magic = file.read(len(XZ_MAGIC))  # the longest
    file.seek(0)
    if magic.startswith(BZIP2_MAGIC):
        return bz2.open(file)
    if magic.startswith(XZ_MAGIC):
        return lzma.open(file)
    return decompress(file, magic)
