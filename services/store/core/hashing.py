"""Hashes with which the members of the store (our etcd) check that they hold the same data.

As in etcd, the hash of a revision covers the keys that were live at the compacted revision and
every later write up to that revision. It does not depend on how many of the compacted records a
member has freed so far.
"""

import zlib
from collections.abc import Generator
from itertools import islice

from .key_value import KeyValue
from .mvcc import ALL_FROM, Mvcc

SLICE_RECORDS = 1_000
"""Records hashed per slice; takes well under a millisecond."""


def hash_kv(mvcc: Mvcc, revision: int = 0) -> Generator[None, None, tuple[int, int, int]]:
    """Return the hash, the compacted revision and the hashed revision, as a generator's result.

    `mvcc` is the key space with its history, and `revision` 0 means the latest. The generator
    pauses after each slice, and writes may be applied in between. Its first step raises Compacted
    or FutureRevision.
    """
    mvcc.check(revision)
    revision = revision or mvcc.revision
    compacted = mvcc.compact_revision
    mvcc.hold()  # keeps compacted records from being freed between slices
    try:
        checksum = 0
        # First the keys as they were at the compacted revision, if there has been a compaction.
        start = b"\0"  # the lowest key; as the range's end, ALL_FROM means no limit
        while compacted:
            records = list(islice(mvcc.live_records(start, ALL_FROM, compacted), SLICE_RECORDS))
            checksum = _update_checksum(checksum, records)
            if len(records) < SLICE_RECORDS:
                break
            start = records[-1].key + b"\0"  # the next possible key
            yield
        # Then every later write.
        history = mvcc.since(compacted + 1)
        while records := list(islice(history, SLICE_RECORDS)):
            if records[-1].mod_revision > revision:
                checksum = _update_checksum(
                    checksum, [record for record in records if record.mod_revision <= revision]
                )
                break
            checksum = _update_checksum(checksum, records)
            yield
        return checksum, compacted, revision
    finally:
        mvcc.release()


def _update_checksum(checksum: int, records: list[KeyValue]) -> int:
    return zlib.crc32(b"".join([record.wire for record in records]), checksum)
