"""Opens the files of an image archive: a directory, or a tar file that may be compressed."""

import tarfile
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from functools import partial
from pathlib import Path
from tempfile import TemporaryFile
from typing import IO

from pybernetes.primitives.compression import MissingCompression

from ..core.manifests import ImageError
from .tar_format import CHUNK_BYTES, MAGIC_BYTES, StrictHeader, decompress

OpenFile = Callable[[str], IO[bytes]]
"""Opens a file of an archive by name. Raises MissingFile, or another ImageError."""


class DamagedArchive(ImageError):
    def __init__(self, cause: str) -> None:
        super().__init__(f"the archive is truncated or damaged: {cause}")


class MissingFile(ImageError):
    def __init__(self, name: str) -> None:
        super().__init__(f"{name} is missing from the archive")


@contextmanager
def open_files(path: Path) -> Iterator[OpenFile]:
    """Yield the function that opens an archive's files. Raises ImageError or OSError."""
    if path.is_dir():
        yield partial(_open_in_directory, path)
        return
    with ExitStack() as stack:
        source = stack.enter_context(path.open("rb"))
        try:
            file = decompress(source, source.peek(MAGIC_BYTES))
        except MissingCompression as error:
            raise ImageError(str(error)) from error
        is_compressed = file is not source
        # Members are read in any order, which needs an uncompressed file that can seek.
        if is_compressed or not source.seekable():
            copy = stack.enter_context(TemporaryFile())
            _copy_stream(file, copy)
            file = copy
        try:
            tar = stack.enter_context(tarfile.open(fileobj=file, mode="r:", tarinfo=StrictHeader))
        except (tarfile.TarError, ValueError) as error:
            raise ImageError(f"{path} is not an image archive: {error}") from error
        with _reporting_damage():
            tar.getmembers()  # so that no member turns out to be cut off later
        yield partial(_open_in_tar, tar)


@contextmanager
def _reporting_damage() -> Iterator[None]:
    try:
        yield
    except Exception as error:  # tarfile and each decompressor have errors of their own
        raise DamagedArchive(str(error) or type(error).__name__) from error


def _copy_stream(stream: IO[bytes], copy: IO[bytes]) -> None:
    """Fill and rewind `copy`. A failed read raises DamagedArchive, and a failed write OSError."""
    while True:
        with _reporting_damage():
            chunk = stream.read(CHUNK_BYTES)
        if not chunk:
            break
        copy.write(chunk)
    copy.seek(0)


def _open_in_directory(root: Path, name: str) -> IO[bytes]:
    try:
        path = (root / name).resolve()
        if not path.is_relative_to(root.resolve()):
            raise ImageError(f"{name} points outside {root}")
        return path.open("rb")
    except (FileNotFoundError, IsADirectoryError, NotADirectoryError) as error:
        raise MissingFile(name) from error
    except (RuntimeError, ValueError) as error:  # a loop of symlinks, or a NUL in the name
        raise DamagedArchive(f"{name!r}: {error}") from error


def _open_in_tar(tar: tarfile.TarFile, name: str) -> IO[bytes]:
    """Open a member, or the target of a link, which is how Docker stores a duplicate layer."""
    for member_name in (name, f"./{name}"):  # the second is in a tar of a whole directory
        try:
            file = tar.extractfile(member_name)
        except KeyError:
            continue
        except RecursionError:
            raise DamagedArchive(f"{name} is a loop of links") from None
        if file is not None:
            return file
    raise MissingFile(name)
