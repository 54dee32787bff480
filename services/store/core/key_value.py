"""One version of one key, encoded once: clients are sent the stored bytes. Pure.

In etcd's API, range, watch and transaction responses all contain the same bytes for a key-value
pair. A record (`KeyValue`) therefore stores these bytes, ready to be sent. The value is not stored
a second time, but sliced out of them.

The encoding is protobuf's. In mvccpb.KeyValue, a field is left out if it is 0 or empty, and
otherwise starts with its tag byte: 0x0a (a newline) for key, 0x10 for create_revision, 0x18 for
mod_revision, 0x20 for version, 0x2a for value and 0x30 for lease.
"""

from functools import lru_cache

import msgspec

from pybernetes.schema import wire_parts

varint = lru_cache(maxsize=4_096)(wire_parts.varint)
"""A cached varint encoder: the records and headers of one write repeat the same revision."""

_CONTINUES = 0x80
"""The bit that is set in every byte of a varint but its last."""


class KeyValue(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """One version of one key; version 0 is a tombstone. The record is also the watch event."""

    key: bytes
    wire: bytes
    """mvccpb.KeyValue encoded as field 2 of a message: tag, length and body."""
    create_revision: int
    mod_revision: int
    version: int
    lease: int = 0

    @property
    def value(self) -> bytes:
        """The value, sliced from the wire encoding."""
        start, end = _value_bounds(self)
        return self.wire[start:end]

    def as_field_3(self) -> bytes:
        """Return the wire encoding tagged as field 3, which messages use for prev_kv."""
        return b"\x1a" + self.wire[1:]

    def without_value(self) -> KeyValue:
        """Return a copy with an empty value."""
        return key_value(
            self.key, b"", self.create_revision, self.mod_revision, self.version, self.lease
        )


def key_value(
    key: bytes, value: bytes, create_revision: int, mod_revision: int, version: int, lease: int = 0
) -> KeyValue:
    """Build and encode a record."""
    # fast path for the common case of the general encoding below
    if value and create_revision and mod_revision and version and not lease:
        body = b"\n%b%b\x10%b\x18%b\x20%b\x2a%b%b" % (
            varint(len(key)),
            key,
            varint(create_revision),
            varint(mod_revision),
            varint(version),
            varint(len(value)),
            value,
        )
    else:
        body = b"\n%b%b%b%b%b%b%b" % (
            varint(len(key)),
            key,
            b"\x10" + varint(create_revision) if create_revision else b"",
            b"\x18" + varint(mod_revision) if mod_revision else b"",
            b"\x20" + varint(version) if version else b"",
            b"\x2a%b%b" % (varint(len(value)), value) if value else b"",
            b"\x30" + varint(lease) if lease else b"",
        )
    wire = b"\x12%b%b" % (varint(len(body)), body)  # 0x12 is the tag of field 2
    return KeyValue(key, wire, create_revision, mod_revision, version, lease)


def _value_bounds(record: KeyValue) -> tuple[int, int]:
    """Return the start and end offsets of the value in the wire encoding."""
    wire = record.wire
    end = len(wire)
    if record.lease:
        end -= 1 + len(varint(record.lease))
    # Skip the record's tag and length, the key, and the three numbers. A tag is one byte.
    offset = 1
    while wire[offset] & _CONTINUES:
        offset += 1
    offset += 1
    offset += 1 + len(varint(len(record.key))) + len(record.key)
    for number in (record.create_revision, record.mod_revision, record.version):
        if number:
            offset += 1 + len(varint(number))
    if offset == end:  # an empty value is not encoded
        return end, end
    # Skip the value's own tag and length.
    offset += 1
    while wire[offset] & _CONTINUES:
        offset += 1
    return offset + 1, end
