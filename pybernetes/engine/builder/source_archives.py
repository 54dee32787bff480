"""Recognises and opens the archives that ADD unpacks: tar, plain or in gzip, bzip2, xz or zstd."""

import tarfile
import zlib
from typing import IO, Any, cast

from isal import isal_zlib

from pybernetes.primitives.compression import BZIP2, XZ, ZSTD, MissingCompression

from ..images.tar_format import ENCODING, ENCODING_ERRORS, StrictHeader, decompress

BZIP2_MAGIC = b"BZh"
XZ_MAGIC = b"\xfd7zXZ\0"


def damage_errors() -> tuple[type[Exception], ...]:
    """Return what reading a damaged archive may raise, besides OSError."""
    isal_error = cast("type[Exception]", isal_zlib.error)  # the stub declares an instance
    errors: list[type[Exception]] = [tarfile.TarError, EOFError, zlib.error, isal_error]
    if XZ.is_available():
        errors.append(XZ.load().LZMAError)
    if ZSTD.is_available():
        errors.append(ZSTD.load().ZstdError)
    return tuple(errors)


def is_archive(file: IO[bytes]) -> bool:
    """Return whether a file starts with a tar member. As in Docker, its name does not count.

    Raises ValueError if this Python cannot decompress the file, and so cannot tell.
    """
    try:
        with open_archive(file) as tar:
            return tar.next() is not None
    except MissingCompression as error:
        raise ValueError(str(error)) from error
    except OSError:
        return False
    except damage_errors():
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
        return BZIP2.load().open(file)
    if magic.startswith(XZ_MAGIC):
        return XZ.load().open(file)
    return decompress(file, magic)
