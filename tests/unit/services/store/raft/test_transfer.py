"""When snapshots are taken, and how often a transfer to a lagging member is restarted."""

import asyncio
import random
from collections.abc import Callable, Coroutine
from contextlib import suppress
from pathlib import Path
from typing import Any

import pytest

from pybernetes.services.store.core.command import Put
from pybernetes.services.store.core.state import State
from pybernetes.services.store.raft.machine import Machine
from pybernetes.services.store.raft.messages import Message, SnapshotChunk, SnapshotRequest
from pybernetes.services.store.raft.transfer import RESEND_S, Transfers
from pybernetes.services.store.storage.disk import DiskFailed
from pybernetes.services.store.storage.limits import LogLimits
from pybernetes.services.store.storage.snapshots import SnapshotFiles
from tests.support.disk import DELAY_MAX_S, Medium
from tests.support.loop import simulate

LIMITS = LogLimits(snapshot_entries=50, snapshot_bytes=1_000, snapshot_share=2.0, keep_entries=5)


class FakeEngine:
    """The part of a leader's engine that `Transfers` uses."""

    term = 3
    is_leader = True
    applied_index = 1
    commit_index = 1

    def follow_leader(self, leader: str, term: int) -> None:
        self.term = term


class FakeJournal:
    """The part of a journal that `Transfers` uses."""

    last_index = 0

    def __init__(self) -> None:
        self.compacted: list[int] = []

    def term_at(self, index: int) -> int:
        return 3

    async def forget(self, index: int, keep_entries: int, keep_bytes: int) -> None:
        self.compacted.append(index)


class Harness:
    """A leader's `Transfers` with a fake engine and journal."""

    def __init__(self, rng: random.Random) -> None:
        self.engine = FakeEngine()
        self.journal = FakeJournal()
        self.machine = Machine(State())
        self.sent: list[tuple[str, Message]] = []
        self.files = SnapshotFiles(Medium(rng).mount(), Path("/data"), LIMITS)
        self.transfers = Transfers(
            self.engine,  # type: ignore[arg-type]
            self.journal,  # type: ignore[arg-type]
            self.machine,
            self.files,
            self._send,
            lambda: None,
            LIMITS,
        )

    def _send(self, peer: str, message: Message) -> bool:
        self.sent.append((peer, message))
        return True

    async def apply(self, entries: int, each_bytes: int) -> int:
        """Apply entries; return how many snapshots were taken meanwhile."""
        before = len(self.journal.compacted)
        for _ in range(entries):
            self.engine.applied_index += 1
            self.transfers.on_applied(each_bytes)
            await asyncio.sleep(1)
        return len(self.journal.compacted) - before


def run(body: Callable[[Harness], Coroutine[Any, Any, None]]) -> None:
    async def main(rng: random.Random) -> None:
        world = Harness(rng)
        running = asyncio.ensure_future(world.transfers.run())
        await body(world)
        running.cancel()
        with suppress(asyncio.CancelledError):
            await running

    simulate(main, seed=1)


def test_full_disk_during_a_snapshot_raises_disk_failed() -> None:
    async def body(world: Harness) -> None:
        world.files.disk.medium.capacity_bytes = 10  # type: ignore[attr-defined]
        with pytest.raises(DiskFailed, match=r"/data/2\.new: No space left on device"):
            await world.files.write(State(), 2, 1)
        world.engine.is_leader = False
        chunk = SnapshotChunk(4, 9, 0, 100, bytes(50))
        with pytest.raises(DiskFailed, match=r"/data/incoming\.new: No space left on device"):
            world.transfers.on_message("s2", chunk)

    run(body)


def test_snapshot_is_taken_at_the_entry_threshold() -> None:
    async def body(world: Harness) -> None:
        assert await world.apply(48, 1) == 0
        assert await world.apply(100, 1) == 2

    run(body)


def test_snapshot_is_taken_at_the_byte_threshold() -> None:
    async def body(world: Harness) -> None:
        assert await world.apply(9, 100) == 0
        assert await world.apply(1, 100) == 1
        assert await world.apply(9, 100) == 0
        assert await world.apply(1, 100) == 1

    run(body)


def test_byte_threshold_grows_with_the_last_snapshot() -> None:
    async def body(world: Harness) -> None:
        world.machine.state.apply(Put(b"key", b"v" * 1_000), 0)
        assert await world.apply(10, 100) == 1
        large = world.files.disk.size((await world.transfers.take()).path)
        threshold = -int(-large * LIMITS.snapshot_share // 100)
        assert threshold > 20
        assert await world.apply(threshold - 1, 100) == 0
        assert await world.apply(1, 100) == 1

    run(body)


def test_transfer_in_progress_is_not_restarted() -> None:
    """Every append reports that the peer needs a snapshot; resending each time would flood it."""

    async def body(world: Harness) -> None:
        snapshot = await world.transfers.take()
        for _ in range(100):
            world.transfers.start_sending("b")
        assert len(world.sent) == 1
        world.transfers.start_sending("c")
        assert [peer for peer, _ in world.sent] == ["b", "c"]
        await asyncio.sleep(RESEND_S * 0.9)
        world.transfers.on_message("b", SnapshotRequest(3, snapshot.index, 10))
        await asyncio.sleep(RESEND_S * 0.9)
        world.transfers.start_sending("b")
        assert len(world.sent) == 3
        await asyncio.sleep(RESEND_S)
        world.transfers.start_sending("b")  # no request for a while: a chunk may be lost
        chunk = world.sent[-1][1]
        assert isinstance(chunk, SnapshotChunk)
        assert (len(world.sent), chunk.offset) == (4, 0)

    run(body)


def test_disk_stall_adds_bounded_delay_to_a_snapshot() -> None:
    async def main(rng: random.Random) -> float:
        machine = Machine(State())
        medium = Medium(rng, slowness=1e9)
        machine.state.apply(Put(b"key", bytes(1_000)), 0)
        files = SnapshotFiles(medium.mount(), Path("/data"), LogLimits(write_bytes=1))
        loop = asyncio.get_running_loop()
        started_s = loop.time()
        loop.call_later(DELAY_MAX_S / 2, setattr, medium, "slowness", 1.0)
        await files.write(machine.state, 2, 1)
        return loop.time() - started_s

    assert DELAY_MAX_S < simulate(main, seed=1) < DELAY_MAX_S + 1  # virtual time
