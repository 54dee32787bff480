"""Turns the files of a new image layer into a tar stream, and hashes them for the build cache."""

import hashlib
from collections.abc import Iterator
from tarfile import TarInfo
from typing import IO, NamedTuple

from pybernetes.linux.users import Ids

from ..images.layers import Pieces
from ..images.tar_format import CHUNK_BYTES, END_OF_ARCHIVE, encode_header, padding
from .path_limits import check_name
from .source_archives import damage_errors


class Member(NamedTuple):
    """A file of a new layer."""

    header: TarInfo
    content: IO[bytes] | None = None
    """The data of a regular file. It can be read only until the iterator yields the next member."""


class LayerTar:
    """One pass over the members of a layer. Raises ValueError and OSError."""

    def __init__(self, members: Iterator[Member]) -> None:
        self._members = members
        self._hash = hashlib.sha256()
        self.highest_ids = Ids(uid=0, gid=0)
        """The highest UID and the highest GID of the members so far."""

    @property
    def digest(self) -> str:
        """After the pass, a hash of all members without their modification times."""
        return self._hash.hexdigest()

    def pieces(self, *, has_headers: bool = True) -> Pieces:
        """Yield the archive. A pass that only computes `digest` is faster without the headers."""
        for header, content in self._members:
            check_name(header.name)
            self._hash.update(_identity_of(header))
            self.highest_ids = Ids(
                uid=max(self.highest_ids.uid, header.uid),
                gid=max(self.highest_ids.gid, header.gid),
            )
            if has_headers:
                yield encode_header(header)
            if content is not None:
                yield from self._read_content(header, content)
            yield padding(header.size)
        yield END_OF_ARCHIVE

    def _read_content(self, header: TarInfo, content: IO[bytes]) -> Iterator[bytes]:
        remaining = header.size
        while remaining:
            try:
                data = content.read(min(CHUNK_BYTES, remaining))
            except damage_errors() as error:  # from an archive that a Dockerfile's ADD unpacks
                raise ValueError(f"the archive with {header.name} is damaged: {error}") from error
            if not data:
                raise ValueError(f"the source of {header.name} has changed while it was read")
            self._hash.update(data)
            remaining -= len(data)
            yield data


def _identity_of(header: TarInfo) -> bytes:
    """Return the fields of a header that go into the layer's digest.

    The format must stay the same: a change would invalidate every entry of the build cache.
    """
    fields = (
        header.name,
        header.type,
        header.mode,
        header.uid,
        header.gid,
        header.size,
        header.linkname,
    )
    return ascii((fields, header.devmajor, header.devminor, header.pax_headers)).encode()
