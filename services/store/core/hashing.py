"""Hashes with which the members check that they hold the same data.

As in etcd, the hash of a revision covers the keys that were live at the compacted revision and
every later write up to that revision. It does not depend on how many of the compacted records a
member has freed so far.
"""

import zlib
from collections.abc import Generator
from itertools import islice
from typing import NamedTuple

from .key_value import KeyValue
from .mvcc import ALL_FROM, LOWEST_KEY, Mvcc

SLICE_RECORDS = 1_000
"""Records hashed per slice; takes well under a millisecond."""


class KeysHash(NamedTuple):
    """The checksum of a key space, and the revisions that it covers."""

    checksum: int
    compact_revision: int
    revision: int


def hash_kv(mvcc: Mvcc, revision: int = 0) -> Generator[None, None, KeysHash]:
    """Hash the keys and their history up to a revision; 0 means the latest.

    This generator yields no values. It pauses after each slice of records, so that writes can be
    applied in between, and then returns the hash. Its first step raises Compacted or
    FutureRevision for a revision that cannot be read.
    """
    mvcc.check(revision)
    revision = revision or mvcc.revision
    compact_revision = mvcc.compact_revision
    mvcc.hold()  # keeps compacted records from being freed between slices
    try:
        checksum = 0
        has_been_compacted = compact_revision > 0
        if has_been_compacted:
            checksum = yield from _hash_live_keys(mvcc, compact_revision)
        checksum = yield from _hash_writes(
            mvcc, checksum, first_revision=compact_revision + 1, last_revision=revision
        )
        return KeysHash(checksum, compact_revision, revision)
    finally:
        mvcc.release()


def _hash_live_keys(mvcc: Mvcc, revision: int) -> Generator[None, None, int]:
    """Return the checksum of the keys that were live at a revision; pause after each slice."""
    checksum = 0
    start_key = LOWEST_KEY
    while True:
        records = list(islice(mvcc.live_records(start_key, ALL_FROM, revision), SLICE_RECORDS))
        checksum = _update_checksum(checksum, records)
        if len(records) < SLICE_RECORDS:
            return checksum
        start_key = records[-1].key + b"\0"  # the next possible key
        yield


def _hash_writes(
    mvcc: Mvcc, checksum: int, *, first_revision: int, last_revision: int
) -> Generator[None, None, int]:
    """Add the writes of a range of revisions to a checksum; pause after each slice."""
    history = mvcc.since(first_revision)
    while records := list(islice(history, SLICE_RECORDS)):
        if records[-1].mod_revision > last_revision:
            in_range = [record for record in records if record.mod_revision <= last_revision]
            return _update_checksum(checksum, in_range)
        checksum = _update_checksum(checksum, records)
        yield
    return checksum


def _update_checksum(checksum: int, records: list[KeyValue]) -> int:
    return zlib.crc32(b"".join([record.wire for record in records]), checksum)
