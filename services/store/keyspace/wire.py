"""Encodes etcd responses by joining records that are already encoded. Pure.

Messages are built by hand here, and only here: the generated classes would decode and encode
every record of a list once more. Each function names the message that it writes.

In protobuf, a field is its tag, and then either a varint, or a varint length and that many bytes.
"""

from collections.abc import Iterable, Sequence

from ..core.key_value import KeyValue, varint
from ..core.state import DeleteResult, OperationResult, PutResult, RangeResult, TxnResult

# The tags of the fields that are written, by message.
_HEADER = b"\x0a"  # in every response
_HEADER_CLUSTER_ID = b"\x08"
_HEADER_MEMBER_ID = b"\x10"
_HEADER_REVISION = b"\x18"
_HEADER_RAFT_TERM = b"\x20"
_RANGE_COUNT = b"\x20"
_DELETE_DELETED = b"\x10"
_TXN_RESPONSES = b"\x1a"
_OPERATION_RANGE = b"\x0a"
_OPERATION_PUT = b"\x12"
_OPERATION_DELETE = b"\x1a"
_OPERATION_TXN = b"\x22"
_WATCH_ID = b"\x10"
_WATCH_EVENTS = b"\x5a"

# Whole fields, with their values.
_SUCCEEDED = b"\x10\x01"  # TxnResponse.succeeded = true
_MORE = b"\x18\x01"  # RangeResponse.more = true
_DELETED_EVENT = b"\x08\x01"  # Event.type = DELETE

_VARINT_BYTES_MAX = 10


class Headers:
    """Encodes one member's ResponseHeader as field 1 of a response."""

    def __init__(self, cluster_id: int, member_id: int) -> None:
        self._ids = _HEADER_CLUSTER_ID + varint(cluster_id) + _HEADER_MEMBER_ID + varint(member_id)
        # A header is prefix + revision + suffix. Only the revision changes often, so the other two
        # are cached until the Raft term changes. The prefix contains the header's length, so there
        # are several: `_prefixes[n]` is the one for a revision whose varint has n bytes.
        self._term = -1
        self._prefixes: list[bytes] = []
        self._suffix = b""

    def field(self, revision: int, term: int) -> bytes:
        """Return the header as of a revision."""
        if term != self._term:
            self._term = term
            self._suffix = _HEADER_RAFT_TERM + varint(term)
            fixed_bytes = len(self._ids + _HEADER_REVISION + self._suffix)
            self._prefixes = [
                _HEADER + varint(fixed_bytes + revision_bytes) + self._ids + _HEADER_REVISION
                for revision_bytes in range(_VARINT_BYTES_MAX + 1)
            ]
        encoded_revision = varint(revision)
        return b"%b%b%b" % (self._prefixes[len(encoded_revision)], encoded_revision, self._suffix)


def range_response(header: bytes, result: RangeResult) -> bytes:
    """Return a RangeResponse."""
    parts = [header, *[record.wire for record in result.kvs]]
    if result.more:
        parts.append(_MORE)
    if result.count:
        parts.append(_RANGE_COUNT + varint(result.count))
    return b"".join(parts)


def put_response(header: bytes, result: PutResult) -> bytes:
    """Return a PutResponse."""
    return header if result.previous is None else header + result.previous.wire


def delete_response(header: bytes, result: DeleteResult) -> bytes:
    """Return a DeleteRangeResponse."""
    if not result.deleted:
        return header
    previous = (record.as_field_3() for record in result.previous)
    return b"".join((header, _DELETE_DELETED, varint(result.deleted), *previous))


def txn_response(header: bytes, result: TxnResult, revision: int) -> bytes:
    """Return a TxnResponse; its nested headers contain only the revision."""
    revision_field = _HEADER_REVISION + varint(revision)
    nested_header = b"%b%b%b" % (_HEADER, varint(len(revision_field)), revision_field)
    parts = [header, _SUCCEEDED] if result.succeeded else [header]
    for response in result.responses:
        body = _response_op(response, nested_header, revision)
        parts += (_TXN_RESPONSES, varint(len(body)), body)
    return b"".join(parts)


def _response_op(result: OperationResult, header: bytes, revision: int) -> bytes:
    """Return a ResponseOp."""
    match result:
        case RangeResult():
            tag = _OPERATION_RANGE
            response = range_response(header, result)
        case PutResult():
            tag = _OPERATION_PUT
            response = put_response(header, result)
        case DeleteResult():
            tag = _OPERATION_DELETE
            response = delete_response(header, result)
        case TxnResult():
            tag = _OPERATION_TXN
            response = txn_response(header, result, revision)
    return b"%b%b%b" % (tag, varint(len(response)), response)


def watch_id_field(id: int) -> bytes:
    """Return the watch_id of a WatchResponse."""
    return _WATCH_ID + varint(id) if id else b""


def events(records: Iterable[KeyValue], previous: Sequence[KeyValue | None] | None) -> bytes:
    """Return the `events` fields of a WatchResponse, to be appended to its other fields.

    If given, `previous[i]` is the record that the i-th of `records` replaced, or None.
    """
    parts: list[bytes] = []
    for index, record in enumerate(records):
        # Version 0 marks a deletion. The type PUT is protobuf's default, so it is left out.
        event = record.wire if record.version else _DELETED_EVENT + record.wire
        previous_record = previous[index] if previous is not None else None
        if previous_record is not None:
            event += previous_record.as_field_3()
        parts += (_WATCH_EVENTS, varint(len(event)), event)
    return b"".join(parts)
