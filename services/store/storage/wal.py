"""The write-ahead log (WAL): checksummed records in segment files.

A record is `length, header checksum, payload checksum | kind, index, term | payload`. The newest
segment ends in preallocated zeros. A torn write before them (a partial record, or one with an
unwritten disk sector) is truncated, since it was never acknowledged. Any other damage is an error,
because continuing would lose acknowledged data.
"""

import zlib
from collections.abc import Callable, Iterator
from enum import IntEnum
from itertools import islice, pairwise
from pathlib import Path
from struct import Struct
from typing import NoReturn

from pybernetes.primitives.dataclass import dataclass

from . import markers
from .disk import DAMAGE_ADVICE, Disk, DiskFailed, File
from .limits import LOG_LIMITS

FORMAT = 1
SUFFIX = ".wal"
START_BYTES = 4_096
"""Bytes read to find a segment's first record, which is much shorter."""

SECTOR_BYTES = 512
"""The unit that a disk writes atomically."""

RESERVE_APPENDS_MIN = 4
"""Preallocate only if the space lasts for this many appends; otherwise zero-filling costs more."""

_HEADER = Struct("<IIIBQQ")  # payload length, header CRC, payload CRC, kind, index, term
_CHECKSUMMED_FIELDS = Struct("<IIBQQ")  # the header without its own CRC


class Kind(IntEnum):
    """The type of a WAL record."""

    SEGMENT = 1
    """A segment begins; the log so far ended at (index, term). Payload: format, segment number."""
    ENTRY = 2
    """A Raft log entry."""
    TRUNCATE = 3
    """Drop every entry from this index on."""
    VOTE = 4
    """The current term; the payload is the member voted for in that term, if any."""
    RESET = 5
    """Drop all entries: the log restarts after a snapshot at (index, term)."""
    COMMIT = 6
    """The commit index; written only when no other member may be left to report it."""


class CorruptLog(Exception):
    """The WAL is damaged. The message gives the location and the fix."""


@dataclass(frozen=True, slots=True)
class Record:
    """A WAL record."""

    kind: Kind
    index: int
    term: int
    payload: bytes = b""

    def encode(self) -> bytes:
        """Return the on-disk encoding."""
        payload_checksum = zlib.crc32(self.payload)
        fields = (self.kind, self.index, self.term)
        header_checksum = zlib.crc32(
            _CHECKSUMMED_FIELDS.pack(len(self.payload), payload_checksum, *fields)
        )
        header = _HEADER.pack(len(self.payload), header_checksum, payload_checksum, *fields)
        return header + self.payload


def segment_start(number: int, index: int, term: int) -> Record:
    """Return the first record of a segment."""
    return Record(Kind.SEGMENT, index, term, b"%d %d" % (FORMAT, number))


class Wal:
    """The segments of one directory. Blocking: call it from a thread of its own."""

    def __init__(
        self, disk: Disk, directory: Path, reserve_bytes: int = LOG_LIMITS.reserve_bytes
    ) -> None:
        self._disk = disk
        self._reserve_bytes = reserve_bytes
        self._preallocated_until = 0
        """The offset in the open segment at which its preallocated zeros end."""
        self._directory = directory
        self._file: File | None = None
        self._segment_number = 0
        """The number of the open segment, which is also its file name."""
        self.segment_bytes = 0
        """The size of the records in the open segment."""

    def replay(self, visit: Callable[[Record], None]) -> bool:
        """Visit every record, oldest first, and repair a torn tail; return whether a log existed.

        Raises CorruptLog or DataLost.
        """
        disk = self._disk
        segments = disk.files(self._directory, SUFFIX)
        unfinished = None
        if segments and not _is_initialized(disk.read(segments[-1]), segments[-1]):
            unfinished = segments.pop()  # a crash while the segment was being created
        numbers = [int(path.stem) for path in segments]
        markers.check(disk, self._directory, max(numbers, default=0))
        if unfinished:
            disk.unlink(unfinished)
        if numbers and numbers != list(range(numbers[0], numbers[0] + len(numbers))):
            raise CorruptLog(f"{self._directory}: segments are missing: found {numbers}")
        valid_bytes = 0
        for path, number in zip(segments, numbers, strict=True):
            data = disk.read(path)
            valid_bytes = 0
            for record, end in records(data, path, is_last=path is segments[-1]):
                is_first_record = valid_bytes == 0
                if is_first_record:
                    _check_segment_start(record, path, number)
                visit(record)
                valid_bytes = end
        if segments:
            self._open(numbers[-1], valid_bytes)
            self._make_durable()
            markers.update(disk, self._directory, self._segment_number)
        return bool(segments)

    def _make_durable(self) -> None:
        """Sync the log: a killed process may have left readable but unsynced records."""
        assert self._file is not None
        self._file.sync()
        self._disk.sync_directory(self._directory)

    def begin(self, index: int, term: int, vote: Record) -> None:
        """Start the next segment after (index, term). Durable on return.

        Every segment begins with the latest vote, because older segments will be deleted.
        """
        try:
            if self._file is not None:
                self._file.cut(self.segment_bytes)  # truncates the preallocated zeros
                self._file.close()
            self._open(self._segment_number + 1, 0)
            start = segment_start(self._segment_number, index, term)
            self.append(b"".join(record.encode() for record in (start, vote)))
            self._disk.sync_directory(self._directory)
            markers.update(self._disk, self._directory, self._segment_number)
        except OSError as error:
            self._close_and_raise(error)

    def append(self, data: bytes) -> None:
        """Write encoded records. Durable on return."""
        if self._file is None:
            raise DiskFailed("the log is closed")
        try:
            self._file.write(data)
            self.segment_bytes += len(data)
            is_beyond_preallocated = self.segment_bytes > self._preallocated_until
            if is_beyond_preallocated and len(data) <= self._reserve_bytes // RESERVE_APPENDS_MIN:
                self._file.reserve(self._reserve_bytes)
                self._preallocated_until = self.segment_bytes + self._reserve_bytes
            self._file.sync()
        except OSError as error:
            self._close_and_raise(error)

    def _close_and_raise(self, error: OSError) -> NoReturn:
        """Close the log and raise: records written after a partial one would be unreadable."""
        self.close()
        raise DiskFailed(f"{self._directory}: {error.strerror or error}") from error

    def delete_before(self, index: int) -> None:
        """Delete the oldest segments that are not needed for the entries after `index`.

        The first record of the following segment tells at which index a segment ends.
        """
        disk = self._disk
        for path, following in pairwise(disk.files(self._directory, SUFFIX)):
            beginning = disk.read(following, 0, START_BYTES)
            start = next(records(beginning, following, is_last=True), None)
            if start is None:  # `begin` is still writing it
                return
            first_record, _ = start
            if first_record.index > index:
                return
            disk.unlink(path)

    def close(self) -> None:
        """Close the open segment."""
        if self._file is not None:
            self._file.close()
            self._file = None

    def _open(self, number: int, size: int) -> None:
        """Open a segment for appending, after truncating it to `size` bytes."""
        self._file = self._disk.extend(self._directory / f"{number:016d}{SUFFIX}", size)
        self._segment_number = number
        self.segment_bytes = size
        self._preallocated_until = size


def records(data: bytes, path: Path, *, is_last: bool) -> Iterator[tuple[Record, int]]:
    """Yield a segment's records, each with its end offset; stop at a torn tail.

    Raises CorruptLog for damage that a crash cannot explain.
    """
    offset = 0
    while offset < len(data):
        end = offset + _HEADER.size
        if end > len(data):
            break
        length, header_checksum, payload_checksum, kind, index, term = _HEADER.unpack_from(
            data, offset
        )
        checksummed = _CHECKSUMMED_FIELDS.pack(length, payload_checksum, kind, index, term)
        if zlib.crc32(checksummed) != header_checksum:
            if _has_unwritten_sector(data, offset, offset + _HEADER.size):
                break
            raise _corrupt(path, offset, "a record header has a wrong checksum")
        end += length
        if end > len(data):
            break
        payload = data[offset + _HEADER.size : end]
        if zlib.crc32(payload) != payload_checksum:
            if _has_unwritten_sector(data, offset, end):
                break
            raise _corrupt(path, offset, "a record has a wrong checksum")
        try:
            record = Record(Kind(kind), index, term, payload)
        except ValueError:
            raise _corrupt(path, offset, f"a record of unknown kind {kind}") from None
        yield record, end
        offset = end
    if offset < len(data) and not is_last:
        raise _corrupt(path, offset, "a record is truncated, and later segments exist")


def _is_initialized(data: bytes, path: Path) -> bool:
    """Return whether a segment has the SEGMENT and VOTE records that `Wal.begin` writes."""
    return len(list(islice(records(data, path, is_last=True), 2))) == 2


def _has_unwritten_sector(data: bytes, offset: int, until: int) -> bool:
    """Return whether a byte range contains a disk sector, or the tail of one, that is all zeros."""
    while offset < until:
        end = (offset // SECTOR_BYTES + 1) * SECTOR_BYTES
        if not any(data[offset:end]):
            return True
        offset = end
    return False


def _check_segment_start(record: Record, path: Path, number: int) -> None:
    if record.kind is not Kind.SEGMENT:
        raise _corrupt(path, 0, "invalid segment header")
    format, header_number = map(int, record.payload.split())
    if format != FORMAT:
        raise CorruptLog(f"{path}: log format {format}: this version of the store reads {FORMAT}")
    if header_number != number:
        raise _corrupt(path, 0, f"the file name does not match segment {header_number}")


def _corrupt(path: Path, offset: int, problem: str) -> CorruptLog:
    return CorruptLog(f"{path}: byte {offset}: {problem}. The log is corrupt. {DAMAGE_ADVICE}")
