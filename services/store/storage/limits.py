"""The store's size limits for its Raft log, its snapshots and replication."""

from pybernetes.primitives.dataclass import dataclass


@dataclass(frozen=True, slots=True, kw_only=True)
class LogLimits:
    """Sizes of the log and snapshots; tests use smaller values to reach the limits quickly."""

    segment_bytes: int = 32 << 20
    """Size of a WAL segment: large enough to rotate rarely, small enough to be deleted soon."""

    reserve_bytes: int = 512 << 10
    """Zeros preallocated in a segment: a sync that does not grow the file takes half the time."""

    snapshot_entries: int = 100_000
    snapshot_bytes: int = 64 << 20
    snapshot_share: float = 0.25
    """A snapshot is taken when the log has more than `snapshot_entries` entries.

    One is also taken when the log's size exceeds both `snapshot_bytes` and this fraction of the
    last snapshot's size. The fraction keeps a large store from being rewritten for small changes.
    """

    keep_entries: int = 1_000
    keep_bytes: int = 16 << 20
    """Upper bounds on the log retained after a snapshot, for slightly lagging followers."""

    write_bytes: int = 256 << 10
    """Snapshot bytes buffered before a thread writes them."""

    sync_bytes: int = 4 << 20
    """Snapshot bytes written between syncs, so that WAL writes do not queue behind a gigabyte."""

    chunk_bytes: int = 512 << 10
    """Size of one snapshot chunk sent to another member."""

    append_bytes: int = 1 << 20
    """Maximum size of the entries in one message, unless a single entry is larger."""

    append_entries: int = 256
    """Maximum number of entries in one message."""

    window_entries: int = 1_024
    window_bytes: int = 16 << 20
    """The replication window: unacknowledged data in flight to one follower."""


LOG_LIMITS = LogLimits()
