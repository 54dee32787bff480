r"""Kubernetes' protobuf encoding: messages, their envelope, and watch frames.

A *message* is one object in protobuf, without its apiVersion and kind. An HTTP *body* is `k8s\0`
followed by an *envelope* (Go's runtime.Unknown), which holds the apiVersion, the kind and the
message. The items of a list are messages without envelopes.

The wrapping messages are written by hand. Each has two fields:

    message       field 1       field 2
    Unknown       typeMeta      raw
    TypeMeta      apiVersion    kind
    a list        metadata      items
    WatchEvent    type          object, which has the body in its own field 1

Source: Kubernetes staging/src/k8s.io/apimachinery/pkg/runtime/serializer/protobuf/protobuf.go and
pkg/runtime/types_proto.go.
"""

from typing import Final

from pybernetes.machinery.resource import Json
from pybernetes.primitives.dataclass import dataclass
from pybernetes.primitives.memo import memoized

from .types import Type
from .wire_decode import decode, decode_into
from .wire_encode import encoder
from .wire_parts import (
    FIELD_1,
    FIELD_2,
    WireError,
    delimited,
    parts,
    read_varint,
    require_bytes,
    varint,
)

__all__ = [
    "ENVELOPE_TAIL",
    "FRAME_HEAD_BYTES",
    "PREFIX",
    "Envelope",
    "WireError",
    "decode",
    "decode_into",
    "encode",
    "envelope_head",
    "list_head",
    "list_item",
    "unwrap",
    "watch_frame",
    "wrap",
]

PREFIX: Final = b"k8s\0"
"""The magic prefix of every body in this encoding."""

FRAME_HEAD_BYTES: Final = 4
"""Size of the length prefix of a watch frame."""

ENVELOPE_TAIL: Final = b"\x1a\0\x22\0"
"""The envelope's empty contentEncoding and contentType fields."""


def encode(type_: Type, tree: Json) -> bytes:
    """Return the message of a normalised tree, without an envelope."""
    return encoder(type_)(tree)


def list_head(metadata: bytes) -> bytes:
    """Return the start of a list message: its metadata field, which the items follow."""
    return FIELD_1 + delimited(metadata)


def list_item(raw: bytes) -> bytes:
    """Return a message as an item of a list."""
    return FIELD_2 + delimited(raw)


@dataclass(frozen=True, slots=True)
class Envelope:
    """A decoded runtime.Unknown envelope."""

    api_version: str
    kind: str
    raw: bytes
    """The message."""


def wrap(api_version: str, kind: str, raw: bytes) -> bytes:
    """Return the body that carries a message."""
    return b"%b%b%b" % (envelope_head(api_version, kind, len(raw)), raw, ENVELOPE_TAIL)


def envelope_head(api_version: str, kind: str, size: int) -> bytes:
    """Return the bytes that precede a message of `size` bytes; ENVELOPE_TAIL follows it."""
    return _head(api_version, kind) + varint(size)


@memoized
def _head(api_version: str, kind: str) -> bytes:
    """Return the start of a body, up to and including the tag of `raw`, whose length follows."""
    type_meta = FIELD_1 + delimited(api_version.encode()) + FIELD_2 + delimited(kind.encode())
    return PREFIX + FIELD_1 + delimited(type_meta) + FIELD_2


def message_of(body: bytes) -> bytes:
    """Return the message in a body that `wrap` made. For a body from a client, use `unwrap`."""
    # Skip typeMeta, then read raw. Each `+ 1` skips the one-byte tag before a length.
    type_meta_size, offset = read_varint(body, len(PREFIX) + 1)
    size, offset = read_varint(body, offset + type_meta_size + 1)
    return body[offset : offset + size]


def unwrap(body: bytes) -> Envelope:
    """Decode a body's envelope. Raises WireError if it is malformed or not protobuf."""
    if not body:
        raise WireError("empty data")
    if body == PREFIX:
        raise WireError("empty body")
    if not body.startswith(PREFIX):
        raise WireError(
            "provided data does not appear to be a protobuf message, "
            f"expected prefix [{' '.join(str(byte) for byte in PREFIX)}]"
        )
    try:
        unknown = parts(body[len(PREFIX) :])
        type_meta = parts(require_bytes(unknown.get(1, b"")))
        return Envelope(
            api_version=require_bytes(type_meta.get(1, b"")).decode(),
            kind=require_bytes(type_meta.get(2, b"")).decode(),
            raw=require_bytes(unknown.get(2, b"")),
        )
    except UnicodeDecodeError:
        raise WireError("proto: invalid UTF-8") from None
    except IndexError:
        raise WireError("unexpected EOF") from None


def watch_frame(type: str, body: bytes) -> bytes:
    """Return one watch frame: its length, and a WatchEvent that carries a body.

    The WatchEvent itself has no envelope, since its type is implied.
    """
    event_object = FIELD_1 + delimited(body)
    event = b"".join((FIELD_1, delimited(type.encode()), FIELD_2, delimited(event_object)))
    return len(event).to_bytes(FRAME_HEAD_BYTES, "big") + event
