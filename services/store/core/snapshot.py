"""Serialises and restores the replicated state in slices, so that nothing blocks for long.

A snapshot is a sequence of checksummed frames: a header, slices of records, and an end marker with
the record count. A snapshot without its end marker is invalid. The records are the *base*, the keys
as compaction has left them, followed by the *history* of all later writes (see `mvcc`).
"""

import zlib
from collections.abc import Generator, Iterable, Iterator
from struct import Struct
from typing import BinaryIO, Literal

import msgspec

from .alarms import Alarms
from .auth import Auth, AuthData
from .key_value import KeyValue
from .lease import Leases
from .members import Member, Members
from .mvcc import Mvcc
from .state import State

MAGIC = b"pybernetes-store snapshot 3\n"
SLICE_RECORDS = 200
SLICE_BYTES = 64 << 10
"""Limits per frame, exceeded by at most one record: about 0.1 ms of work."""

FRAME_BYTES_MAX = 256 << 20
"""A frame that claims to be larger is corrupt. The limit is high, as the header has all leases."""

_FRAME_PREFIX = Struct("<II")  # payload bytes, crc32


class CorruptSnapshot(Exception):
    """The snapshot is truncated or fails its checksum."""


class Head(msgspec.Struct, frozen=True, array_like=True, tag="head"):
    """The snapshot header: its log position and all state except the keys."""

    index: int
    term: int
    revision: int
    compact_revision: int
    leases: tuple[tuple[int, int, int], ...]
    """The leases as (ID, TTL in seconds, deadline in milliseconds)."""
    alarms: tuple[tuple[int, int], ...] = ()
    """Pairs of member ID and etcd alarm type."""
    auth: AuthData = AuthData()
    members: tuple[Member, ...] = ()
    removed: tuple[int, ...] = ()
    """IDs of removed members."""


class Slice(msgspec.Struct, frozen=True, array_like=True, tag="slice"):
    """A batch of records from the base or the history."""

    kind: Literal["base", "history"]
    records: tuple[KeyValue, ...]


class End(msgspec.Struct, frozen=True, array_like=True, tag="end"):
    """The end marker, with the total record count."""

    records: int


_encoder = msgspec.msgpack.Encoder()
_decoder: msgspec.msgpack.Decoder[Head | Slice | End] = msgspec.msgpack.Decoder(Head | Slice | End)


def encode(state: State, index: int, term: int) -> Generator[bytes]:
    """Yield the chunks of a snapshot of the state, as it is when the first chunk is requested.

    `index` and `term` are the state's position in the Raft log. Writes may continue meanwhile.
    Compaction frees nothing until this generator is exhausted or closed.
    """
    leases = tuple((lease.id, lease.ttl_s, lease.deadline_ms) for lease in state.leases.all())
    mvcc = state.mvcc
    alarms = tuple((raised.member, int(raised.alarm)) for raised in state.alarms.all())
    head = Head(
        index=index,
        term=term,
        revision=mvcc.revision,
        compact_revision=mvcc.compact_revision,
        leases=leases,
        alarms=alarms,
        auth=state.auth.data(),
        members=state.members.all(),
        removed=state.members.removed(),
    )
    base, history = mvcc.hold()  # protects these records from compaction until `release`
    try:
        yield MAGIC
        yield _encode_frame(head)
        kinds: tuple[tuple[Literal["base", "history"], Iterator[KeyValue]], ...] = (
            ("base", base),
            ("history", history),
        )
        record_count = 0
        for kind, source in kinds:
            while batch := _take_slice(source):
                record_count += len(batch)
                yield _encode_frame(Slice(kind, batch))
        yield _encode_frame(End(record_count))
    finally:
        mvcc.release()


def _take_slice(source: Iterator[KeyValue]) -> tuple[KeyValue, ...]:
    batch: list[KeyValue] = []
    size = 0
    for record in source:
        batch.append(record)
        size += len(record.wire)
        if size >= SLICE_BYTES or len(batch) == SLICE_RECORDS:
            break
    return tuple(batch)


def _encode_frame(content: Head | Slice | End) -> bytes:
    payload = _encoder.encode(content)
    return _FRAME_PREFIX.pack(len(payload), zlib.crc32(payload)) + payload


def decode(file: BinaryIO) -> tuple[Head, State]:
    """Rebuild the state; raise CorruptSnapshot if the data is damaged."""
    frames = _read_frames(file)
    head = next(frames, None)
    if not isinstance(head, Head):
        raise CorruptSnapshot("the header is missing")
    base: list[KeyValue] = []
    history: list[KeyValue] = []
    for content in frames:
        if isinstance(content, Slice):
            records = base if content.kind == "base" else history
            records.extend(content.records)
        elif isinstance(content, End) and content.records == len(base) + len(history):
            return head, _restore_state(head, base, history)
        else:
            raise CorruptSnapshot("frames are missing")
    raise CorruptSnapshot("the end marker is missing")


def _read_frames(file: BinaryIO) -> Iterator[Head | Slice | End]:
    if file.read(len(MAGIC)) != MAGIC:
        raise CorruptSnapshot("not a snapshot of this version of the store")
    offset = len(MAGIC)
    while prefix := file.read(_FRAME_PREFIX.size):
        if len(prefix) < _FRAME_PREFIX.size:
            raise CorruptSnapshot(f"truncated at byte {offset}")
        length, checksum = _FRAME_PREFIX.unpack(prefix)
        payload = file.read(length) if length <= FRAME_BYTES_MAX else b""
        if len(payload) < length:
            raise CorruptSnapshot(f"truncated at byte {offset}")
        if zlib.crc32(payload) != checksum:
            raise CorruptSnapshot(f"wrong checksum at byte {offset}")
        yield _decoder.decode(payload)
        offset += _FRAME_PREFIX.size + length


def _restore_state(head: Head, base: Iterable[KeyValue], history: Iterable[KeyValue]) -> State:
    mvcc = Mvcc.restore(head.revision, head.compact_revision, iter(base), iter(history))
    leases = Leases()
    for id, ttl_s, deadline_ms in head.leases:
        leases.restore(id, ttl_s, deadline_ms)
    for key, lease in mvcc.leased():
        leases.attach(key, lease)
    return State(
        mvcc,
        leases,
        Alarms(head.alarms),
        Auth(head.auth),
        Members(head.members, head.removed),
    )
