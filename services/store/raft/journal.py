"""The Raft log: in memory for the protocol, and on disk in the write-ahead log (WAL).

Entries are readable at once and durable later: everything added while the disk is busy is written
in one batch. Terms and votes are durable on return. The first entry in memory is a sentinel with an
empty command: it stands for the last entry that was dropped because a snapshot covers it.

An *index* is an entry's number in the Raft log; a *position* is its place in the list in memory.
"""

import asyncio
import time
from bisect import bisect_left
from collections.abc import Callable
from pathlib import Path
from typing import Final

from pybernetes.component.metrics import Histogram

from ..storage.disk import Disk
from ..storage.limits import LOG_LIMITS, LogLimits
from ..storage.wal import CorruptLog, Kind, Record, Wal

Entry = tuple[bytes, int, int]
"""A log entry: (command, index, term). It is a plain tuple, as pysyncobj defines it."""

# The positions in an `Entry`.
_COMMAND: Final = 0
_INDEX: Final = 1
_TERM: Final = 2

FSYNC_BUCKETS_S = tuple(0.001 * 2**power for power in range(14))
"""The fsync latency histogram buckets, as in etcd."""

FAST_SYNC_S = 0.001
"""Syncs faster than this run on the event loop: a thread would add a third or more to them."""

ONLY_CLIENT_SYNC_S = 0.01
"""Replaces FAST_SYNC_S while only one client is active, since blocking delays nobody else."""

INLINE_BYTES_MAX = 128 << 10
"""The largest batch that is written on the event loop.

On any disk, a larger one takes longer than the handoff to a thread.
"""

FIRST_INDEX = 1
"""The first log index of a new cluster.

A joining member starts one lower, so it needs a snapshot.
"""


class Journal:
    """The entries, the term and the vote of one member."""

    def __init__(
        self,
        disk: Disk,
        directory: Path,
        limits: LogLimits = LOG_LIMITS,
        *,
        first_index: int = FIRST_INDEX,
    ) -> None:
        disk.make_directory(directory)
        self.synced_index = 0  # entries up to here are durable
        self.committed_index = 0  # as last saved by `persist_commit`; Raft's may be higher
        self.bytes = 0  # the size of all commands in memory
        self.fsync_s = Histogram(FSYNC_BUCKETS_S)
        self.is_busy = False  # whether the WAL thread is writing a batch
        self.on_synced: Callable[[], None] = lambda: None
        self._wal = Wal(disk, directory, limits.reserve_bytes)
        self._thread = disk.thread("wal")
        self.limits = limits
        self._entries: list[Entry] = []
        self._term = 0
        self._vote = ""
        self._last_vote_record = Record(Kind.VOTE, 0, 0)  # repeated in each new WAL segment
        self._unwritten: list[Record] = []
        self._unwritten_bytes = 0
        self._wake = asyncio.Event()
        self._truncation_count = 0  # counted for `_mark_synced`
        if not self._wal.replay(self._replay_record):  # there is no WAL yet
            self._entries = [(b"", first_index, 0)]
            self._wal.begin(first_index, 0, self._last_vote_record)
        self.synced_index = self.last_index

    def _replay_record(self, record: Record) -> None:
        """Apply one WAL record to the log in memory, at startup."""
        entries = self._entries
        match record.kind:
            case Kind.ENTRY:
                if entries and record.index != self.last_index + 1:
                    raise CorruptLog(
                        f"the log jumps from entry {self.last_index} to {record.index}"
                    )
                entries.append((record.payload, record.index, record.term))
                self.bytes += len(record.payload)
            case Kind.TRUNCATE:
                while entries and self.last_index >= record.index:
                    self.bytes -= len(entries.pop()[_COMMAND])
            case Kind.VOTE:
                self._term = record.term
                self._vote = record.payload.decode()
                self._last_vote_record = record
            case Kind.COMMIT:
                self.committed_index = record.index
            case Kind.RESET:
                self._entries = [(b"", record.index, record.term)]
                self.bytes = 0
            case Kind.SEGMENT:  # a segment's header; the oldest one supplies the sentinel
                if not entries:
                    entries.append((b"", record.index, record.term))

    async def run(self) -> None:
        """Write and sync pending records, until cancelled. This task owns the WAL."""
        try:
            while True:
                await self._wake.wait()
                # `write_inline` may have taken the batch and cleared `_wake` before this task
                # resumed.
                if self._wake.is_set() and not self.write_inline():
                    batch, truncation_count, last_index = self._take_batch()
                    self.is_busy = True
                    await self._thread.run(self._write, batch)
                    self.is_busy = False
                    self._mark_synced(truncation_count, last_index)
        finally:
            self.close()

    def close(self) -> None:
        """Release the thread and the open segment; `run` does so when it ends."""
        self._thread.close()
        self._wal.close()

    def write_inline(self, *, is_only_client: bool = False) -> bool:
        """Write and sync pending records on the event loop if that is fast; return True if done.

        On a fast disk the round trip to the thread takes longer than the sync, and the clients
        waiting for these writes send no other work meanwhile. The first write after a pause goes
        to the thread, so that a disk that has stalled in the meantime does not block reads.
        """
        can_write = self._unwritten and not self.is_busy
        is_fast = self._thread.latency_s < (ONLY_CLIENT_SYNC_S if is_only_client else FAST_SYNC_S)
        if not can_write or self._unwritten_bytes > INLINE_BYTES_MAX or not is_fast:
            return False
        batch, truncation_count, last_index = self._take_batch()
        self._thread.run_inline(self._write, batch)
        self._mark_synced(truncation_count, last_index)
        return True

    # Reading.

    def __getitem__(self, position: int) -> Entry:
        return self._entries[position]

    @property
    def first_index(self) -> int:
        """The index of the sentinel; earlier entries are only in the snapshot."""
        return self._entries[0][_INDEX]

    @property
    def last_index(self) -> int:
        """The index of the newest entry."""
        return self._entries[-1][_INDEX]

    @property
    def unwritten_bytes(self) -> int:
        """The size of the entries not yet written to the WAL."""
        return self._unwritten_bytes

    def term_at(self, index: int) -> int | None:
        """Return the term of an entry; None if it is not in memory."""
        position = index - self.first_index
        return self._entries[position][_TERM] if 0 <= position < len(self._entries) else None

    def span(self, first: int, last: int) -> list[Entry]:
        """Return the entries from `first` to `last` inclusive; `first` may be the sentinel."""
        start = self._entries[0][_INDEX]
        assert start <= first <= last, (start, first, last)
        return self._entries[first - start : last - start + 1]

    def entries(self, start: int, count: int) -> list[Entry]:
        """Return up to `count` entries from `start`, which must be after the sentinel."""
        position = start - self.first_index
        assert position > 0, (start, self.first_index)
        return self._entries[position : position + count]

    def first_of_term(self, index: int) -> int:
        """Return the index of the first entry with the same term as the entry at `index`."""
        term = self.term_at(index)
        assert term is not None
        position = bisect_left(self._entries, term, key=lambda entry: entry[_TERM])
        return self._entries[position][_INDEX]

    # Writing.

    def add(self, command: bytes, index: int, term: int) -> None:
        """Append an entry; `on_synced` is called when it, or a later one, is durable."""
        assert index == self.last_index + 1, (index, self.last_index)
        assert term >= self._entries[-1][_TERM], f"entry {index} goes back to term {term}"
        self._entries.append((command, index, term))
        self.bytes += len(command)
        self._record(Record(Kind.ENTRY, index, term, command))

    def truncate(self, index: int) -> None:
        """Drop the entries from an index on, because they conflict with the leader's."""
        position = index - self.first_index
        assert position > 0, (index, self.first_index)
        for command, _, _ in self._entries[position:]:
            self.bytes -= len(command)
        del self._entries[position:]
        self.synced_index = min(self.synced_index, index - 1)
        self._truncation_count += 1
        self._record(Record(Kind.TRUNCATE, index, 0))

    def reset(self, index: int, term: int) -> None:
        """Reset the log to the position of a leader's snapshot; durable on return."""
        self._entries = [(b"", index, term)]
        self.bytes = 0
        self._truncation_count += 1
        self._record(Record(Kind.RESET, index, term))
        self._sync_now()

    async def forget(self, index: int, keep_entries: int, keep_bytes: int) -> None:
        """Drop the entries up to `index`, which a durable snapshot covers.

        The newest of them stay, within both `keep_entries` and `keep_bytes`, so that a follower
        that lags a little needs no snapshot.
        """
        last_dropped = index - self.first_index  # a position in the list; it becomes the sentinel
        retained_bytes = 0
        # Walk backwards, and spare one entry at a time until either limit is reached.
        for position in range(last_dropped, max(0, last_dropped - keep_entries), -1):
            retained_bytes += len(self._entries[position][_COMMAND])
            if retained_bytes > keep_bytes:
                break
            last_dropped = position - 1
        if last_dropped > 0:
            self.bytes -= sum(len(command) for command, _, _ in self._entries[: last_dropped + 1])
            _, sentinel_index, term = self._entries[last_dropped]
            self._entries[: last_dropped + 1] = [(b"", sentinel_index, term)]
        await self._thread.run(self._wal.delete_before, self.first_index)

    def align_with_snapshot(self, index: int, term: int) -> None:
        """At startup, align the log with the newest snapshot, which takes precedence."""
        if self.first_index > index:
            raise CorruptLog(
                f"the log begins after entry {self.first_index}, but the newest snapshot ends at"
                f" {index}: files are missing from the data directory"
            )
        if self.term_at(index) != term:
            self.reset(index, term)

    # Term, vote and commit index, with the method names that pysyncobj calls.

    def getCurrentTerm(self) -> int:
        """Return the newest term this member knows of."""
        return self._term

    def getVotedForNodeId(self) -> str | None:
        """Return the member that received this member's vote in the current term."""
        return self._vote or None

    def setCurrentTerm(self, term: int, vote: str | None) -> None:
        """Persist a term and a vote; durable on return, as later messages depend on them."""
        assert term >= self._term, f"term {term} follows {self._term}"
        if term == self._term and self._vote:
            assert vote == self._vote, f"a second vote in term {term}"
        self._term = term
        self._vote = vote or ""
        self._record(Record(Kind.VOTE, 0, term, self._vote.encode()))
        self._sync_now()

    def persist_commit(self, index: int) -> None:
        """Persist the commit index; durable on return.

        Used for membership changes, after which no remaining member may know that they are
        committed.
        """
        self.committed_index = index
        self._record(Record(Kind.COMMIT, index, 0))
        self._sync_now()

    # Writing to the WAL.

    def _record(self, record: Record) -> None:
        """Queue a record for the next write to the WAL."""
        self._unwritten.append(record)
        self._unwritten_bytes += len(record.payload)
        self._wake.set()

    def _take_batch(self) -> tuple[list[Record], int, int]:
        """Remove the unwritten records; return them with the two arguments for `_mark_synced`."""
        batch = self._unwritten
        self._unwritten = []
        self._unwritten_bytes = 0
        self._wake.clear()
        return batch, self._truncation_count, self.last_index

    def _mark_synced(self, truncation_count: int, last_index: int) -> None:
        """Advance `synced_index` to `last_index`, the log's last index when the batch was taken.

        If the log was truncated during the write, that index may belong to another entry by now,
        which is not durable yet.
        """
        if truncation_count == self._truncation_count and last_index > self.synced_index:
            self.synced_index = last_index
        self.on_synced()

    def _sync_now(self) -> None:
        """Write and sync all pending records, blocking the event loop until they are durable."""
        batch, truncation_count, last_index = self._take_batch()
        self._thread.wait(self._write, batch)
        if truncation_count == self._truncation_count:
            self.synced_index = last_index
        # `run` calls `on_synced` later, because Raft is in the middle of changing its state.
        self._wake.set()

    def _write(self, batch: list[Record]) -> None:
        """Write and sync a batch. An error is fatal, since the disk's contents are then unknown."""
        if not batch:
            return  # `_sync_now` has already written the records
        for record in batch:
            if record.kind is Kind.VOTE:
                self._last_vote_record = record
        started_s = time.perf_counter()
        self._wal.append(b"".join([record.encode() for record in batch]))
        self.fsync_s.observe(time.perf_counter() - started_s)
        is_full = self._wal.segment_bytes >= self.limits.segment_bytes
        # A new segment's header needs the index and term of the last entry before it.
        if is_full and batch[-1].kind is Kind.ENTRY:
            self._wal.begin(batch[-1].index, batch[-1].term, self._last_vote_record)
