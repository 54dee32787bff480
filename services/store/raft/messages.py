"""The Raft messages between store members, and their framing: a length, then MessagePack.

A `sequence` is the number that a sender gives its request, and the response repeats it.
"""

from collections.abc import Callable
from struct import Struct

import msgspec

from ..core.members import Member

PROTOCOL = 2
"""The peer protocol version.

Increment on every message change; peers with another version are rejected.
"""

FRAME_BYTES_MAX = 64 << 20
LENGTH = Struct("<I")


class _Message(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """Base class of all messages: encoded as an array with the tag first."""


class Hello(_Message, frozen=True, tag=1):
    """The handshake: the first message in each direction."""

    protocol: int
    cluster: int
    id: str
    name: str


class RequestVote(_Message, frozen=True, tag=2):
    """A candidate's vote request. With `is_pre_vote` it is a PreVote, which changes no term."""

    term: int
    last_index: int
    last_term: int
    is_pre_vote: bool
    is_transfer: bool = False
    """A leadership transfer: vote even though the leader is alive."""


class Vote(_Message, frozen=True, tag=3):
    """A vote or a PreVote is granted."""

    term: int
    is_pre_vote: bool


class Append(_Message, frozen=True, tag=4):
    """AppendEntries: the log after (previous_index, previous_term). Empty: a heartbeat."""

    term: int
    previous_index: int
    previous_term: int
    entries: list[tuple[bytes, int, int]]
    """Each entry is (command, index, term)."""
    commit_index: int
    read_round: int
    """The leader's newest ReadIndex round. The response echoes it, to confirm the leadership."""


class Ack(_Message, frozen=True, tag=5):
    """The response to AppendEntries.

    On success, the entries before `next_index` are durable. On failure, the leader should retry
    from `next_index`. A `next_index` of 0 says nothing about the log, as when a message from an
    earlier term is rejected.
    """

    term: int
    next_index: int
    is_success: bool
    read_round: int


class HeartbeatAck(_Message, frozen=True, tag=6):
    """Confirms the leader for a ReadIndex round without waiting for fsync; an Ack follows."""

    term: int
    read_round: int


class SnapshotChunk(_Message, frozen=True, tag=7):
    """A chunk of the leader's snapshot."""

    term: int
    index: int
    offset: int
    total_bytes: int
    data: bytes


class SnapshotRequest(_Message, frozen=True, tag=8):
    """A follower's request for the snapshot chunk at `offset`."""

    term: int
    index: int
    offset: int


class Propose(_Message, frozen=True, tag=9):
    """A proposal forwarded to the leader; valid only in `term`."""

    term: int
    sequence: int
    command: bytes
    is_change: bool = False
    """The command is a membership change."""


class Refused(_Message, frozen=True, tag=10):
    """The leader rejected a proposal; it will never be committed."""

    sequence: int
    is_overload: bool
    is_not_ready: bool = False
    """A learner cannot be promoted yet."""


class ReadIndexRequest(_Message, frozen=True, tag=11):
    """ReadIndex: a follower requests the index that it must apply before it reads."""

    sequence: int


class ReadIndexResponse(_Message, frozen=True, tag=12):
    """The response to `ReadIndexRequest`."""

    sequence: int
    index: int


class TimeoutNow(_Message, frozen=True, tag=13):
    """Leadership transfer: makes a follower start an election immediately."""

    term: int


class MembersRequest(_Message, frozen=True, tag=14):
    """Requests the member list; sent by a joining member, or to an unknown inbound peer."""

    protocol: int


class MembersResponse(_Message, frozen=True, tag=15):
    """The response to `MembersRequest`."""

    cluster: int
    members: tuple[Member, ...]
    removed: tuple[int, ...] = ()


class Removed(_Message, frozen=True, tag=16):
    """The response to the Hello of a removed member."""


Message = (
    Hello
    | RequestVote
    | Vote
    | Append
    | Ack
    | HeartbeatAck
    | SnapshotChunk
    | SnapshotRequest
    | Propose
    | Refused
    | ReadIndexRequest
    | ReadIndexResponse
    | TimeoutNow
    | MembersRequest
    | MembersResponse
    | Removed
)

Send = Callable[[str, Message], bool]
"""Sends to a peer if it is connected, and returns whether it is."""

_encoder = msgspec.msgpack.Encoder()
_decoder: msgspec.msgpack.Decoder[Message] = msgspec.msgpack.Decoder(Message)


class MalformedFrame(Exception):
    """A peer sent a frame that is too large or cannot be decoded."""


def encode(message: Message) -> bytes:
    """Encode a message as a length-prefixed frame."""
    payload = _encoder.encode(message)
    return LENGTH.pack(len(payload)) + payload


class Frames:
    """Splits a byte stream into messages."""

    def __init__(self) -> None:
        self._partial_frame = b""

    def feed(self, data: bytes) -> list[Message]:
        """Add data and return the complete messages; raise MalformedFrame for a bad frame."""
        data = self._partial_frame + data if self._partial_frame else data
        view = memoryview(data)
        offset = 0
        messages = []
        while len(data) - offset >= LENGTH.size:
            (length,) = LENGTH.unpack_from(data, offset)
            if length > FRAME_BYTES_MAX:
                raise MalformedFrame(f"a frame of {length} bytes")
            end = offset + LENGTH.size + length
            if end > len(data):
                break
            try:
                messages.append(_decoder.decode(view[offset + LENGTH.size : end]))
            except msgspec.DecodeError as error:
                raise MalformedFrame(str(error)) from error
            offset = end
        self._partial_frame = data[offset:]
        return messages
