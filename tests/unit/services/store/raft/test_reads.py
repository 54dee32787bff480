"""ReadIndex: a linearizable read completes once it is confirmed and its index is applied."""

import asyncio

import pytest

from pybernetes.component.clock import FakeClock
from pybernetes.services.store.core.errors import NoLeader, TimedOut
from pybernetes.services.store.raft.messages import Message, ReadIndexRequest, ReadIndexResponse
from pybernetes.services.store.raft.reads import READ_S, ROUND_RETRY_S, Reads


class FakeEngine:
    """The part of an engine that `Reads` uses."""

    def __init__(self) -> None:
        self.is_alone = False
        self.is_leader = True
        self.may_read = True
        self.leader: str | None = "a"
        self.commit_index = self.applied_index = 5
        self.rounds = 0

    def start_round(self) -> int:
        self.rounds += 1
        return self.rounds


class Harness:
    """One member's `Reads` with a fake engine and clock."""

    def __init__(self) -> None:
        self.engine = FakeEngine()
        self.clock = FakeClock()
        self.sent: list[tuple[str, Message]] = []
        self.is_connected = True
        self.reads = Reads(
            self.engine,  # type: ignore[arg-type]
            self._send,
            self.clock,
            100,
            lambda: None,
        )

    def _send(self, peer: str, message: Message) -> bool:
        if self.is_connected:
            self.sent.append((peer, message))
        return self.is_connected

    def follow(self, leader: str | None) -> None:
        self.engine.leader = leader
        self.engine.is_leader = False
        self.engine.may_read = False

    async def read(self) -> asyncio.Task[None]:
        """Start a read and run it until it blocks."""
        task = asyncio.ensure_future(self.reads.barrier())
        await asyncio.sleep(0)
        self.reads.start_round()
        return task

    async def advance(self, seconds: float) -> None:
        self.clock.advance(seconds)
        self.reads.tick(self.clock.monotonic_s())
        self.reads.start_round()
        await asyncio.sleep(0)


async def is_done(read: asyncio.Task[None]) -> bool:
    for _ in range(3):
        await asyncio.sleep(0)
    return read.done()


async def test_leader_read_completes_when_a_quorum_confirms() -> None:
    world = Harness()
    read = await world.read()
    assert not await is_done(read)
    world.reads.on_round(0)
    assert not await is_done(read)
    world.reads.on_round(1)
    await read


async def test_read_waits_until_its_commit_index_is_applied() -> None:
    world = Harness()
    world.engine.commit_index = 7
    read = await world.read()
    world.engine.commit_index = 9  # committed after the read began, so not awaited
    world.reads.on_round(1)
    assert not await is_done(read)
    world.engine.applied_index = 7
    world.reads.on_applied()
    await read


async def test_read_during_a_round_waits_for_the_next_round() -> None:
    world = Harness()
    first = await world.read()
    second = await world.read()
    assert world.engine.rounds == 1
    world.reads.on_round(1)
    await first
    assert not await is_done(second)
    world.reads.start_round()
    world.reads.on_round(2)
    await second


async def test_new_leader_delays_reads_until_it_commits_in_its_term() -> None:
    world = Harness()
    world.engine.may_read = False
    read = await world.read()
    assert world.engine.rounds == 0
    world.engine.may_read = True
    world.reads.start_round()
    world.reads.on_round(1)
    await read


async def test_round_of_a_deposed_leader_completes_no_reads() -> None:
    world = Harness()
    read = await world.read()
    world.follow("b")
    world.reads.on_round(1)
    assert not await is_done(read)
    world.reads.restart()
    world.reads.start_round()
    assert world.sent == [("b", ReadIndexRequest(100))]
    world.reads.on_index(ReadIndexResponse(100, 5))
    await read


async def test_follower_read_waits_for_the_leaders_read_index() -> None:
    world = Harness()
    world.follow("b")
    read = await world.read()
    world.reads.on_index(ReadIndexResponse(99, 0))  # a response to an earlier request
    assert not await is_done(read)
    world.reads.on_index(ReadIndexResponse(100, 8))
    assert not await is_done(read)
    world.engine.applied_index = 8
    world.reads.on_applied()
    await read


async def test_leader_sends_the_read_index_only_after_confirmation() -> None:
    world = Harness()
    world.reads.on_index_request("b", ReadIndexRequest(7))
    world.reads.start_round()
    assert world.sent == []
    world.reads.on_round(1)
    assert world.sent == [("b", ReadIndexResponse(7, 5))]


async def test_read_index_request_is_retried_when_the_response_is_lost() -> None:
    world = Harness()
    world.follow("b")
    read = await world.read()
    await world.advance(ROUND_RETRY_S * 0.9)
    assert world.sent == [("b", ReadIndexRequest(100))]
    await world.advance(ROUND_RETRY_S * 0.9)
    assert world.sent[1:] == [("b", ReadIndexRequest(101))]
    # a stale confirmation, which may not cover the new round's reads
    world.reads.on_index(ReadIndexResponse(100, 5))
    assert not await is_done(read)
    world.reads.on_index(ReadIndexResponse(101, 5))
    await read


async def test_deposed_leader_drops_read_index_requests() -> None:
    world = Harness()
    world.reads.on_index_request("b", ReadIndexRequest(7))
    world.follow("c")
    world.reads.drop_follower_requests()
    world.reads.start_round()
    assert world.sent == []


async def test_single_member_reads_without_a_round() -> None:
    world = Harness()
    world.engine.is_alone = True
    await world.reads.barrier()
    world.engine.commit_index = 6
    read = await world.read()
    assert not await is_done(read)
    world.engine.applied_index = 6
    world.reads.on_applied()
    await read
    assert world.engine.rounds == 0


@pytest.mark.parametrize(("leader", "error"), [("b", TimedOut), (None, NoLeader)])
async def test_read_fails_at_its_deadline(leader: str | None, error: type[Exception]) -> None:
    world = Harness()
    world.follow(leader)
    read = await world.read()
    await world.advance(READ_S - 0.1)
    assert not await is_done(read)
    await world.advance(0.2)
    with pytest.raises(error):
        await read
