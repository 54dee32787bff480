"""Raft snapshots: when to take one, and their transfer from the leader to a lagging follower.

The leader sends the first chunk. The follower then drives the transfer by requesting each next one,
so a lost chunk or a restart by the leader costs nothing. A complete snapshot is verified and
decoded in a thread before it is installed. The task `run` does all taking and installing; the other
methods only wake it.
"""

import asyncio
from collections.abc import Callable
from pathlib import Path

from pybernetes.logs import get_logger
from pybernetes.primitives.dataclass import dataclass

from ..core.errors import DiskFull
from ..core.snapshot import CorruptSnapshot, Head
from ..core.state import State
from ..storage.disk import DiskFailed, File, writing
from ..storage.limits import LOG_LIMITS, LogLimits
from ..storage.snapshots import SnapshotFile, SnapshotFiles
from ..storage.space import Space
from .engine import Engine
from .journal import Journal
from .machine import Machine
from .messages import Send, SnapshotChunk, SnapshotRequest

RESEND_S = 1.0
"""Minimum time after the last chunk before a transfer is restarted.

The leader calls `start_sending` whenever it tries to send entries to a lagging peer, even while
that peer is receiving or installing the snapshot.
"""

POSTPONED_S = 10.0
"""A snapshot that did not fit on the disk is not tried again for this long."""

log = get_logger("snapshots")


@dataclass(slots=True)
class _Incoming:
    """A snapshot that is being received from the leader."""

    index: int
    term: int  # the sending leader's term: another leader's snapshot has different bytes
    file: File
    received_bytes: int = 0


class Transfers:
    """Takes snapshots to compact the log, and sends them to lagging members."""

    def __init__(
        self,
        engine: Engine,
        journal: Journal,
        machine: Machine,
        files: SnapshotFiles,
        send: Send,
        on_installed: Callable[[], None],
        limits: LogLimits = LOG_LIMITS,
        space: Space | None = None,
    ) -> None:
        self._engine = engine
        self._journal = journal
        self._machine = machine
        self._files = files
        self._send = send
        self._on_installed = on_installed
        self._limits = limits
        self._space = space or Space()
        self._postponed_until_s = float("-inf")
        self._last_chunk_sent_s: dict[str, float] = {}  # by peer
        self._bytes_since_snapshot = 0  # of applied entries
        # The log's end at startup. A snapshot below this index would be outdated at once.
        self._replayed_index = journal.last_index
        self._incoming: _Incoming | None = None
        self._to_install: tuple[str, Path] | None = None  # a complete snapshot's sender and file
        self._waiters: list[asyncio.Future[SnapshotFile]] = []
        self._newest_file_bytes = 0
        self._update_newest_file_bytes()
        self._wake = asyncio.Event()

    def start_sending(self, peer: str) -> None:
        """Send a peer the first chunk; a peer with a partial snapshot requests the rest."""
        now_s = asyncio.get_running_loop().time()
        if now_s - self._last_chunk_sent_s.get(peer, float("-inf")) < RESEND_S:
            return
        newest = self._files.newest
        assert newest is not None, "the log was shortened without a snapshot"
        self._send_chunk(peer, newest, 0)

    def on_message(self, peer: str, message: SnapshotChunk | SnapshotRequest) -> None:
        """Handle a peer's snapshot chunk or chunk request."""
        if isinstance(message, SnapshotChunk):
            self._on_chunk(peer, message)
            return
        newest = self._files.newest
        if not self._engine.is_leader or message.term != self._engine.term or newest is None:
            return
        is_same_snapshot = newest.index == message.index
        self._send_chunk(peer, newest, message.offset if is_same_snapshot else 0)

    def _send_chunk(self, peer: str, snapshot: SnapshotFile, offset: int) -> None:
        self._last_chunk_sent_s[peer] = asyncio.get_running_loop().time()
        disk = self._files.disk
        try:
            total = disk.size(snapshot.path)
            data = disk.read(snapshot.path, offset, self._limits.chunk_bytes)
        except FileNotFoundError:
            return  # a newer snapshot is replacing it and will be sent instead
        self._send(peer, SnapshotChunk(self._engine.term, snapshot.index, offset, total, data))

    def _on_chunk(self, peer: str, chunk: SnapshotChunk) -> None:
        """Store a chunk, and request the next one or schedule the snapshot's installation."""
        engine = self._engine
        if chunk.term < engine.term:
            return
        engine.follow_leader(peer, chunk.term)
        if self._to_install is not None:
            return  # a snapshot is already being installed
        if chunk.index <= engine.commit_index:
            # This member has all that the snapshot covers. Saying so stops the leader's offers.
            engine.acknowledge_committed(peer)
            return
        incoming = self._incoming
        if incoming is None or (incoming.index, incoming.term) != (chunk.index, chunk.term):
            incoming = self._begin_receiving(chunk.index, chunk.term)
        if chunk.offset == incoming.received_bytes:
            with writing(self._files.incoming()):
                incoming.file.write(chunk.data)
            incoming.received_bytes += len(chunk.data)
        elif chunk.offset > 0:
            return  # a response to an earlier request
        # A repeated first chunk gets here too, and is answered with the offset to resume from.
        if incoming.received_bytes < chunk.total_bytes:
            self._send(peer, SnapshotRequest(engine.term, chunk.index, incoming.received_bytes))
            return
        incoming.file.close()
        self._incoming = None
        self._to_install = (peer, self._files.incoming())
        self._wake.set()

    def _begin_receiving(self, index: int, term: int) -> _Incoming:
        if self._incoming is not None:
            self._incoming.file.close()
        with writing(self._files.incoming()):
            file = self._files.disk.create(self._files.incoming())
        self._incoming = _Incoming(index, term, file)
        log.info("receiving a snapshot", index=index)
        return self._incoming

    def on_applied(self, size_bytes: int) -> None:
        """Count applied bytes, and trigger a snapshot if the log is long enough."""
        self._bytes_since_snapshot += size_bytes
        if self._is_snapshot_due():
            self._wake.set()

    async def take(self) -> SnapshotFile:
        """Snapshot the applied state and compact the log. Raises DiskFull."""
        future: asyncio.Future[SnapshotFile] = asyncio.get_running_loop().create_future()
        self._waiters.append(future)
        self._wake.set()
        return await future

    def _is_snapshot_due(self) -> bool:
        if self._engine.applied_index < self._replayed_index:
            return False
        newest = self._files.newest
        new_entries = self._engine.applied_index - (newest.index if newest else 0)
        return (
            new_entries >= self._limits.snapshot_entries
            or self._bytes_since_snapshot >= self._threshold_bytes()
        )

    def _threshold_bytes(self) -> float:
        """Return how many applied bytes trigger a snapshot; more if snapshots are large."""
        return max(
            self._limits.snapshot_bytes, self._newest_file_bytes * self._limits.snapshot_share
        )

    def _update_newest_file_bytes(self) -> None:
        newest = self._files.newest
        self._newest_file_bytes = 0 if newest is None else self._files.disk.size(newest.path)

    async def run(self) -> None:
        """Take and install snapshots, one at a time, until cancelled."""
        while True:
            await self._wake.wait()
            self._wake.clear()
            if self._to_install is not None:
                await self._install(*self._to_install)
                self._to_install = None
            now_s = asyncio.get_running_loop().time()
            if self._waiters or (self._is_snapshot_due() and now_s >= self._postponed_until_s):
                waiters = self._waiters
                self._waiters = []
                succeeded = await self._write_snapshot()
                if not succeeded:
                    log.warning("no disk space for a snapshot; the log is kept instead")
                    self._postponed_until_s = now_s + POSTPONED_S
                self._resolve_waiters(waiters, self._files.newest if succeeded else None)

    def _resolve_waiters(
        self, waiters: list[asyncio.Future[SnapshotFile]], file: SnapshotFile | None
    ) -> None:
        for future in waiters:
            if future.done():
                continue
            if file is None:
                future.set_exception(DiskFull())
            else:
                future.set_result(file)

    async def _write_snapshot(self) -> bool:
        """Take a snapshot; return False if the disk has no space for it."""
        index = self._engine.applied_index
        newest = self._files.newest
        if newest is None or newest.index < index:
            if not self._space.has_room(self._machine.state.mvcc.size_bytes):
                return False
            covered_bytes = self._bytes_since_snapshot
            term = self._journal.term_at(index)
            assert term is not None
            # Entries are still applied during the write. At this count, the next snapshot is due.
            urgent_bytes = covered_bytes + self._threshold_bytes()

            def is_urgent() -> bool:
                """Whether to write the snapshot at full speed, instead of pacing it.

                It is urgent if the next snapshot is due already. It is also urgent if a snapshot
                from the leader is waiting to be installed, since nothing is applied until then.
                """
                return self._bytes_since_snapshot >= urgent_bytes or self._to_install is not None

            try:
                await self._files.write(self._machine.state, index, term, is_urgent)
            except DiskFailed as error:
                if not error.is_full:
                    raise
                self._files.discard(index)
                return False
            self._bytes_since_snapshot -= covered_bytes
            self._update_newest_file_bytes()
            limits = self._limits
            await self._journal.forget(index, limits.keep_entries, limits.keep_bytes)
            log.info("snapshot taken", index=index)
        return True

    async def _install(self, peer: str, path: Path) -> None:
        """Replace the state and the log with a received snapshot, unless it is broken or stale."""
        try:
            head, state = await self._files.disk.run(self._sync_and_decode, path)
        except CorruptSnapshot as error:
            log.warning("received snapshot is broken", reason=str(error), peer=peer)
            return
        if self._acknowledge_if_redundant(peer, head):
            return
        await self._files.adopt(path, head.index, head.term)  # makes it the newest snapshot file
        self._update_newest_file_bytes()
        # Check again: the log may have advanced during the await.
        if self._acknowledge_if_redundant(peer, head):
            return
        self._bytes_since_snapshot = 0
        self._machine.replace(state)
        self._engine.install(peer, head.index, head.term)
        self._on_installed()
        log.info("snapshot installed", index=head.index, revision=head.revision)

    def _acknowledge_if_redundant(self, peer: str, head: Head) -> bool:
        """If the log has meanwhile reached the snapshot, tell the leader and return True."""
        engine = self._engine
        if engine.commit_index >= head.index:
            # Checked first, because `term_at` no longer knows a compacted entry.
            engine.acknowledge_committed(peer)
            return True
        if self._journal.term_at(head.index) == head.term:
            # The log has the snapshot's last entry. Keep the log: the leader may already count
            # on the entries after that one.
            engine.mark_committed(peer, head.index)
            return True
        return False

    def _sync_and_decode(self, path: Path) -> tuple[Head, State]:
        """Sync a received file and decode it; runs in a thread."""
        with writing(path):
            self._files.disk.sync(path)
        return self._files.read(path)
