"""Encodes etcd transactions directly to protobuf bytes.

Every object write is a transaction, and building it from message objects costs three times as much.

Source: etcd api/etcdserverpb/rpc.proto: TxnRequest, Compare, RequestOp.
"""

from collections.abc import Mapping, Sequence

from pybernetes.schema.wire_parts import varint

# Protobuf tags, grouped by message. A tag encodes a field's number and wire type. An integer field
# is written as tag and varint; bytes or a nested message as tag, length and content.

# TxnRequest
_COMPARE = b"\x0a"
_SUCCESS = b"\x12"
_FAILURE = b"\x1a"
# RequestOp
_RANGE = b"\x0a"
_PUT = b"\x12"
_DELETE = b"\x1a"
# PutRequest; RangeRequest and DeleteRangeRequest have the same tag for their key
_KEY = b"\x0a"
_VALUE = b"\x12"
_LEASE = b"\x18"
# Compare
_TARGET_MOD = b"\x10\x02"  # the tag of `target`, and the value MOD
_COMPARED_KEY = b"\x1a"
_MOD_REVISION = b"\x30"


def encode(
    guards: Mapping[str, int], puts: Mapping[str, bytes], deletes: Sequence[str], lease: int
) -> bytes:
    """Return a TxnRequest: puts and deletes if every guard holds, else reads of the guarded keys.

    A guard is a key and the revision of its last change, 0 for "it must not exist".
    `lease` is the ID of the lease for all puts, or 0 for none.
    """
    parts: list[bytes] = []
    reads: list[bytes] = []
    for key, revision in guards.items():
        key_bytes = key.encode()
        size = varint(len(key_bytes))
        compare = b"%b%b%b%b%b%b" % (
            _TARGET_MOD,
            _COMPARED_KEY,
            size,
            key_bytes,
            _MOD_REVISION,
            varint(revision),
        )
        parts += (_COMPARE, varint(len(compare)), compare)
        range_request = b"%b%b%b" % (_KEY, size, key_bytes)
        operation = b"%b%b%b" % (_RANGE, varint(len(range_request)), range_request)
        reads += (_FAILURE, varint(len(operation)), operation)
    lease_field = _LEASE + varint(lease) if lease else b""
    for key, value in puts.items():
        key_bytes = key.encode()
        # The sizes are computed, so that the large value is copied only once, by the final join.
        head = b"%b%b%b%b%b" % (_KEY, varint(len(key_bytes)), key_bytes, _VALUE, varint(len(value)))
        put_size = len(head) + len(value) + len(lease_field)
        size = varint(put_size)
        operation_size = len(_PUT) + len(size) + put_size
        parts += (_SUCCESS, varint(operation_size), _PUT, size, head, value, lease_field)
    for key in deletes:
        key_bytes = key.encode()
        delete_request = b"%b%b%b" % (_KEY, varint(len(key_bytes)), key_bytes)
        operation = b"%b%b%b" % (_DELETE, varint(len(delete_request)), delete_request)
        parts += (_SUCCESS, varint(len(operation)), operation)
    return b"".join([*parts, *reads])
