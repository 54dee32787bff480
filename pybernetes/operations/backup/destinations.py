"""Archive storage: a directory, or a prefix in an S3 bucket."""

import fcntl
import glob
import os
import stat
import tempfile
from collections.abc import Iterator
from contextlib import AbstractContextManager, contextmanager, suppress
from pathlib import Path
from typing import IO, Protocol

from pybernetes.cluster.spec import ClusterError
from pybernetes.linux.files import sync, sync_directory
from pybernetes.linux.presence import exists, is_file

from .locations import S3, errors_at

SUFFIX = ".tar.gz"
SUFFIXES = (SUFFIX, ".tgz")
PARTIAL = ".partial"


class Destination(Protocol):
    """A flat collection of archives. Its methods raise ClusterError or OSError."""

    def url(self, name: str) -> str:
        """Return an archive's location, as `pybernetes restore` accepts it."""

    def create(self, name: str) -> AbstractContextManager[IO[bytes]]:
        """Return a file that becomes a private archive if the block ends without an error."""

    def open(self, name: str) -> AbstractContextManager[IO[bytes]]:
        """Return an archive as a seekable file."""

    def head(self, name: str, size_bytes: int) -> bytes | None:
        """Return a file's first bytes; empty if it is missing, and None if reading is denied."""

    def names(self, prefix: str) -> list[str]:
        """Return the names that start with a prefix, sorted."""

    def delete(self, name: str) -> None:
        """Delete an archive, if it exists."""


class Directory:
    """A Destination in a directory, which is created if necessary."""

    def __init__(self, path: Path) -> None:
        self._path = path

    def url(self, name: str) -> str:
        return str(self._path / name)

    @contextmanager
    def create(self, name: str) -> Iterator[IO[bytes]]:
        """Write to a temporary file, and rename it once it is durable."""
        path = self._path / name
        if exists(path) and not is_file(path):
            raise ClusterError(f"{path} is not a regular file")
        self._path.mkdir(mode=0o700, parents=True, exist_ok=True)
        self._remove_abandoned(name)
        descriptor, partial_path = tempfile.mkstemp(
            prefix=f"{name}.", suffix=PARTIAL, dir=self._path
        )
        try:
            with errors_at(path), open(descriptor, "w+b") as file:
                # The lock tells `_remove_abandoned` in other processes that this file is in use.
                with suppress(OSError):  # some network file systems have no locks
                    fcntl.flock(file, fcntl.LOCK_EX)
                yield file
                file.flush()
                sync(descriptor)
                os.replace(partial_path, path)
        finally:
            Path(partial_path).unlink(missing_ok=True)
        with errors_at(path):
            sync_directory(self._path)

    def _remove_abandoned(self, name: str) -> None:
        """Remove the temporary files that killed writers of this archive have left.

        A living writer holds a lock on its file. The eight `?` match the random part from mkstemp.
        """
        for path in self._path.glob(f"{glob.escape(name)}.????????{PARTIAL}"):
            with suppress(OSError), path.open("rb") as file:  # in use, or another user's
                fcntl.flock(file, fcntl.LOCK_SH | fcntl.LOCK_NB)
                path.unlink()

    def open(self, name: str) -> IO[bytes]:
        path = self._path / name
        if not stat.S_ISREG(path.stat().st_mode):
            raise ClusterError(f"{path} is not a regular file; name one archive")
        return path.open("rb")

    def head(self, name: str, size_bytes: int) -> bytes | None:
        path = self._path / name
        if not is_file(path):
            return b""
        try:
            with path.open("rb") as file:
                return file.read(size_bytes)
        except PermissionError:
            return None

    def names(self, prefix: str) -> list[str]:
        """Return the names that start with a prefix, including files of interrupted backups."""
        return sorted(name for name in os.listdir(self._path) if name.startswith(prefix))

    def delete(self, name: str) -> None:
        (self._path / name).unlink(missing_ok=True)


def destination(location: str, scratch: Path | None = None) -> Destination:
    """Return a directory or s3://BUCKET/PREFIX. Transfers use temporary files in `scratch`."""
    if location.startswith(S3):
        from .s3 import Bucket

        return Bucket(location, scratch)
    return Directory(Path(location))
