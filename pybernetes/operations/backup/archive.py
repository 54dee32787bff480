"""The archive of `backup` and `save`: a tar file that is written and read as a stream.

Its files, in this order: manifest.json, control-plane.json, store/000001.pb and so on (pages of
keys in key order, as etcd's RangeResponse), leases.json, and SHA256SUMS. The reader accepts exactly
that, and never uses a name from the archive as a path.

A backup has format 1, and is gzipped. A saved cluster has format 2. It adds its volumes and images
as "parts". A part is a named byte stream, cut into separately compressed pieces called "frames".
The frames come before SHA256SUMS, as parts/NAME/000001.zst (or .gz) and so on. Format 2 is not
gzipped as a whole, so that a reader can skip the image layers that its machine already has.
"""

import gzip
import io
import os
import re
import tarfile
import zlib
from collections.abc import Iterable, Iterator
from dataclasses import field
from hashlib import sha256
from typing import IO, Annotated

import msgspec
from google.protobuf.message import DecodeError

from pybernetes.cluster.spec import ClusterError
from pybernetes.machinery import timestamps
from pybernetes.primitives.dataclass import dataclass
from pybernetes.rpc.etcd import rpc_pb2 as pb
from pybernetes.rpc.etcd.kv_pb2 import KeyValue

from ..store.etcd import Leases

FORMAT = 1
FORMAT_WITH_PARTS = 2
MANIFEST = "manifest.json"
CONTROL_PLANE = "control-plane.json"
LEASES = "leases.json"
SUMS = "SHA256SUMS"
FILE_BYTES_MAX = 64 << 20
"""The limit for one file in the archive: the size of the largest gRPC message."""
MEMORY_FACTOR = 3
"""A restore needs about three times the size of the keys and values in memory."""
BLOCK_BYTES = tarfile.BLOCKSIZE
GZIP_MAGIC = b"\x1f\x8b"
GZIP_LEVEL = 3
"""Higher levels take twice as long and save a tenth."""
SNAPSHOT_MAGIC = b"pybernetes-store snapshot"
HEAD_BYTES = FILE_BYTES_MAX + (1 << 20)
"""The first two files are sure to lie within this many bytes from the start of an archive."""
REVISION_MAX = 2**62
"""The largest store revision that a manifest may state."""
TTL_MAX_S = 9_000_000_000
FRAMES_MAX = 500_000
"""The number of frames that SHA256SUMS has room to list: 2 TB of uncompressed data."""
_FRAME_NAME = re.compile(r"parts/(?P<part>[a-z0-9-]{1,20})/\d{6}\.(zst|gz)")


class Manifest(msgspec.Struct, frozen=True, kw_only=True):
    """An archive's metadata."""

    format: int = FORMAT
    version: str
    """The version of pybernetes that wrote the archive."""
    time: str
    machine: str
    revision: Annotated[int, msgspec.Meta(ge=1, le=REVISION_MAX)]
    backup_id: str = ""
    """See `ownership.ID_FILE`. It is empty in the archives of 0.6.0 and earlier."""


@dataclass(frozen=True, slots=True)
class Backup:
    """The verified content of an archive."""

    manifest: Manifest
    control_plane: bytes
    keys: list[KeyValue]
    """The store's keys with their values."""
    leases: Leases
    parts: dict[str, list[tuple[int, int]]] = field(default_factory=dict)
    """The offset and size of each frame in the file, by part."""


class _ManifestVersion(msgspec.Struct, frozen=True):
    """The manifest fields that all formats share."""

    format: int
    version: str


class _Invalid(Exception):
    """The archive is invalid; the message gives the reason."""


class Writer:
    """Writes one archive: `add_page` repeatedly, `add_leases`, `add_frame` repeatedly, `finish`."""

    def __init__(self, file: IO[bytes], manifest: Manifest, control_plane: bytes) -> None:
        self._gzip = (
            gzip.GzipFile("", "wb", GZIP_LEVEL, file) if manifest.format == FORMAT else None
        )
        self._file = self._gzip or file
        self._frame_count = 0
        self._time_s = int(timestamps.parse(manifest.time).timestamp())
        self._checksum_lines: list[bytes] = []
        self._page_count = 0
        self._add_file(MANIFEST, msgspec.json.encode(manifest))
        self._add_file(CONTROL_PLANE, control_plane)

    def add_page(self, keys: Iterable[KeyValue]) -> None:
        """Add the next keys, which follow the previous ones in key order."""
        self._page_count += 1
        self._add_file(_page_name(self._page_count), pb.RangeResponse(kvs=keys).SerializeToString())

    def add_leases(self, leases: Leases) -> None:
        """Add the leases of all keys."""
        self._add_file(LEASES, msgspec.json.encode(leases))

    def add_frame(self, part: str, frame: bytes) -> None:
        """Add the next frame of a part."""
        self._frame_count += 1
        if self._frame_count > FRAMES_MAX:
            raise ClusterError("cannot save more than 2 TB of volumes and images")
        suffix = "gz" if frame.startswith(GZIP_MAGIC) else "zst"
        self._add_file(f"parts/{part}/{self._frame_count:06d}.{suffix}", frame)

    def finish(self) -> None:
        """Complete the archive. The file stays open."""
        self._add_file(SUMS, b"".join(self._checksum_lines))
        self._file.write(bytes(2 * BLOCK_BYTES))  # two zero blocks end a tar file
        self.close()

    def close(self) -> None:
        """Release the compressor. Without `finish`, the archive is incomplete."""
        if self._gzip is not None:
            self._gzip.close()

    def _add_file(self, name: str, content: bytes) -> None:
        if len(content) > FILE_BYTES_MAX:
            raise ClusterError(f"cannot back up {name}: it is over {FILE_BYTES_MAX >> 20} MiB")
        info = tarfile.TarInfo(name)
        info.size = len(content)
        info.mode = 0o600
        info.mtime = self._time_s
        for chunk in (info.tobuf(tarfile.USTAR_FORMAT), content, bytes(_padding_bytes(info.size))):
            self._file.write(chunk)
        self._checksum_lines.append(_checksum_line(name, content))


def verify(file: IO[bytes], location: str) -> None:
    """Check a whole archive, one page at a time. Raises ClusterError, prefixed with `location`."""
    _read_archive(file, location, keeps_keys=False)


def read(file: IO[bytes], location: str) -> Backup:
    """Verify and load an archive. Raises ClusterError, prefixed with `location`."""
    file.seek(0)
    # A small gzip file could fill the memory, so check its size before keeping its keys.
    if file.read(len(GZIP_MAGIC)) == GZIP_MAGIC:
        verify(file, location)
    return _read_archive(file, location, keeps_keys=True)


def parse_head(head: bytes) -> tuple[Manifest, bytes]:
    """Return the manifest and control-plane.json from an archive's start. Raises ValueError."""
    stream = io.BytesIO(head)
    is_gzipped = head.startswith(GZIP_MAGIC)
    files = _read_files(gzip.GzipFile("", "rb", fileobj=stream) if is_gzipped else stream)
    try:
        _, manifest_json = next(files)
        name, control_plane = next(files, (SUMS, b""))
        _require_name(name, CONTROL_PLANE)
        return _parse_manifest(manifest_json), control_plane
    except (_Invalid, EOFError, gzip.BadGzipFile, zlib.error) as error:
        raise ValueError(str(error)) from error


def _read_archive(file: IO[bytes], location: str, *, keeps_keys: bool) -> Backup:
    file.seek(0)
    start = file.read(len(SNAPSHOT_MAGIC))
    file.seek(0)
    try:
        if start == SNAPSHOT_MAGIC:
            raise _Invalid(
                "this is a store snapshot, not a backup archive; restore it with"
                " `pybernetes-store snapshot restore`"
            )
        if not start.startswith(GZIP_MAGIC):  # some browsers decompress what they download
            return _parse_files(_read_files(file), file, keeps_keys=keeps_keys)
        with gzip.GzipFile("", "rb", fileobj=file) as decompressed:
            return _parse_files(_read_files(decompressed), plain_file=None, keeps_keys=keeps_keys)
    except _Invalid as error:
        raise ClusterError(f"{location}: {error}") from None
    except EOFError:
        raise ClusterError(f"{location}: the archive is truncated") from None
    except (gzip.BadGzipFile, zlib.error) as error:
        raise ClusterError(f"{location}: the archive is damaged: {error}") from None


def _read_files(stream: IO[bytes] | gzip.GzipFile) -> Iterator[tuple[str, bytes]]:
    """Yield the files before SHA256SUMS, then verify the checksums and the end of the archive.

    `tarfile.open` is not used: it reads extension headers of any size into memory.
    """
    checksum_lines: list[bytes] = []
    budget_bytes = os.sysconf("SC_PHYS_PAGES") * os.sysconf("SC_PAGE_SIZE") // MEMORY_FACTOR
    while True:
        info = _parse_header(stream.read(BLOCK_BYTES), is_first=not checksum_lines)
        is_frame = _FRAME_NAME.fullmatch(info.name)  # frames are not kept in memory
        budget_bytes -= BLOCK_BYTES + (0 if is_frame else info.size)
        if budget_bytes < 0:
            raise _Invalid("the archive is too large for this machine's memory")
        content = stream.read(info.size)
        padding = stream.read(_padding_bytes(info.size))
        if len(content) < info.size:
            raise EOFError
        if any(padding):
            raise _Invalid(f"the archive is damaged after {info.name!r}")
        if info.name == SUMS:
            break
        checksum_lines.append(_checksum_line(info.name, content))
        yield info.name, content
    if content != b"".join(checksum_lines):
        raise _Invalid(f"the archive is damaged: its files do not match {SUMS}")
    end = stream.read(2 * tarfile.RECORDSIZE)  # reaching the end makes gzip check its CRC
    if len(end) < 2 * BLOCK_BYTES:
        raise EOFError
    if any(end) or stream.read(1):
        raise _Invalid(f"the archive has unexpected data after {SUMS}")


def _parse_header(block: bytes, *, is_first: bool) -> tarfile.TarInfo:
    not_a_backup = "this is not a backup archive"
    try:
        info = tarfile.TarInfo.frombuf(block, "utf-8", "replace")
    except tarfile.HeaderError:
        if is_first:
            raise _Invalid(not_a_backup if block else "the file is empty") from None
        if len(block) < BLOCK_BYTES or not any(block):
            raise EOFError from None
        raise _Invalid("the archive is damaged: invalid tar header") from None
    if is_first and info.name != MANIFEST:
        raise _Invalid(f"{not_a_backup}: it starts with {info.name!r}, not {MANIFEST}")
    if info.type != tarfile.REGTYPE:
        raise _Invalid(f"{info.name!r} in the archive is not a regular file")
    if not 0 <= info.size <= FILE_BYTES_MAX:
        raise _Invalid(f"{info.name!r} in the archive is over {FILE_BYTES_MAX >> 20} MiB")
    return info


def _parse_files(
    files: Iterator[tuple[str, bytes]], plain_file: IO[bytes] | None, *, keeps_keys: bool
) -> Backup:
    """Check the order and the content of an archive's `files`, and return the backup.

    `plain_file` is the file that they are being read from, whose position gives the frames'
    offsets. It is None for a gzipped archive. Without `keeps_keys`, the result has no keys.
    """
    _, manifest_json = next(files)
    manifest = _parse_manifest(manifest_json)
    if manifest.format == FORMAT_WITH_PARTS and plain_file is None:
        raise _Invalid("the archive was compressed again; decompress it with gunzip")
    # `files` ends at SHA256SUMS, so that is the name to report in place of a missing file.
    end_of_files = (SUMS, b"")
    name, control_plane = next(files, end_of_files)
    _require_name(name, CONTROL_PLANE)
    keys: list[KeyValue] = []
    used_leases: set[int] = set()
    last_key = b""
    page_count = 0
    name, content = next(files, end_of_files)
    while name == _page_name(page_count + 1):
        page = _parse_page(name, content, last_key)
        last_key = page[-1].key
        page_count += 1
        used_leases.update(record.lease for record in page if record.lease)
        if keeps_keys:
            keys += page
        name, content = next(files, end_of_files)
    _require_name(name, LEASES if page_count else _page_name(1))  # there must be at least one page
    leases = _decode(name, content, dict[int, int])
    are_ttls_valid = all(0 <= ttl_s <= TTL_MAX_S for ttl_s in leases.values())
    if leases.keys() != used_leases or not are_ttls_valid:
        raise _Invalid(f"the archive is damaged: {LEASES} does not match the keys")
    backup = Backup(manifest, control_plane, keys, leases)
    for name, content in files:
        frame = _FRAME_NAME.fullmatch(name)
        if plain_file is None or manifest.format == FORMAT or not frame:
            raise _Invalid(f"the archive has {name!r} where {SUMS} should be")
        # The frame and its padding have just been read, so step back over both.
        offset = plain_file.tell() - len(content) - _padding_bytes(len(content))
        backup.parts.setdefault(frame["part"], []).append((offset, len(content)))
    return backup


def _parse_manifest(content: bytes) -> Manifest:
    version = _decode(MANIFEST, content, _ManifestVersion)
    if version.format not in (FORMAT, FORMAT_WITH_PARTS):
        raise _Invalid(
            f"the archive has format {version.format}, from pybernetes {version.version!r}; this"
            f" version reads formats {FORMAT} and {FORMAT_WITH_PARTS}: upgrade pybernetes"
        )
    manifest = _decode(MANIFEST, content, Manifest)
    if not (manifest.version + manifest.time + manifest.machine).isprintable():
        raise _Invalid(f"the archive is damaged: {MANIFEST} has control characters")
    return manifest


def _parse_page(name: str, content: bytes, last_key: bytes) -> list[KeyValue]:
    try:
        page = list(pb.RangeResponse.FromString(content).kvs)
    except DecodeError:
        page = []
    for record in page:
        if record.key <= last_key:
            raise _Invalid(f"the archive is damaged: the keys of {name} are not in order")
        last_key = record.key
    if not page:
        raise _Invalid(f"the archive is damaged: {name} is not a page of keys")
    return page


def _decode[T](name: str, content: bytes, kind: type[T]) -> T:
    try:
        return msgspec.json.decode(content, type=kind)
    except (msgspec.DecodeError, UnicodeError, RecursionError) as error:
        raise _Invalid(f"the archive is damaged: {name}: {error}") from None


def _require_name(name: str, expected: str) -> None:
    if name != expected:
        raise _Invalid(f"the archive has {name!r} where {expected} should be")


def _page_name(number: int) -> str:
    return f"store/{number:06d}.pb"


def _padding_bytes(size: int) -> int:
    """Return how many zero bytes follow a file of this size in a tar archive."""
    return -size % BLOCK_BYTES


def _checksum_line(name: str, content: bytes) -> bytes:
    return f"{sha256(content).hexdigest()}  {name}\n".encode()
