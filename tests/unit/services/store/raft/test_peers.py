"""Peer connections and discovery when members have different views of the membership."""

import asyncio
import socket
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager, suppress

import uvloop

from pybernetes.services.store.core.members import Member
from pybernetes.services.store.raft.messages import Message, Removed, encode
from pybernetes.services.store.raft.peer_streams import write_message
from pybernetes.services.store.raft.peers import Peers
from pybernetes.testing.ports import free_port

CLUSTER = 7
TIMEOUT_S = 5.0


class Listener:
    """Records one member's peer events."""

    def __init__(self) -> None:
        self.connected: set[str] = set()
        self.is_removed = False
        self.changed = asyncio.Event()

    def on_connected(self, peer: str) -> None:
        self.connected.add(peer)
        self.changed.set()

    def on_disconnected(self, peer: str) -> None:
        self.connected.discard(peer)

    def on_removed(self) -> None:
        self.is_removed = True
        self.changed.set()

    def on_message(self, peer: str, message: Message) -> None:
        raise AssertionError(f"{peer} says {message}")

    async def watch_until(self, condition: Callable[[], bool]) -> None:
        async with asyncio.timeout(TIMEOUT_S):
            while not condition():
                self.changed.clear()
                await self.changed.wait()


def member(id: int) -> Member:
    return Member(id, f"m{id}", (f"http://127.0.0.1:{free_port()}",))


@asynccontextmanager
async def running_peers(
    local: Member,
    *others: Member,
    cluster: int = CLUSTER,
    removed: tuple[int, ...] = (),
    discovered: tuple[Member, ...] = (),
) -> AsyncIterator[Listener]:
    """Run the peer connections of a member that knows `others`."""
    listener = Listener()
    started = asyncio.Event()
    peers = Peers(f"{local.id:x}", local.name, cluster, None)
    peers.add_discovered(discovered)
    peers.set_members((local, *others))

    async def talk() -> None:
        async with asyncio.TaskGroup() as tasks:
            at = local.peer_urls[0].removeprefix("http://")
            close = await peers.start(at, listener, tasks, lambda: removed)
            started.set()
            try:
                await asyncio.Event().wait()
            finally:
                close()

    task = asyncio.create_task(talk())
    await started.wait()
    try:
        yield listener
    finally:
        task.cancel()
        with suppress(asyncio.CancelledError):
            await task


async def test_members_with_the_same_membership_connect() -> None:
    one = member(1)
    two = member(2)
    async with running_peers(one, two) as first, running_peers(two, one) as second:
        await first.watch_until(lambda: first.connected == {"2"})
        await second.watch_until(lambda: second.connected == {"1"})


async def test_member_is_reached_at_its_discovered_address() -> None:
    before = member(1)
    after = member(1)
    two = member(2)
    async with (
        running_peers(after, two),
        running_peers(two, before, discovered=(after,)) as learner,
    ):
        await learner.watch_until(lambda: learner.connected == {"1"})


async def test_member_discovers_peers_from_an_unknown_inbound_peer() -> None:
    """The member's known peers are down and never replicated the membership change."""
    one = member(1)
    down = member(2)
    three = member(3)
    async with running_peers(one, down) as stale, running_peers(three, one) as caller:
        await stale.watch_until(lambda: stale.connected == {"3"})
        await caller.watch_until(lambda: caller.connected == {"1"})


async def test_member_learns_of_its_removal_from_an_inbound_peer() -> None:
    one = member(1)
    down = member(2)
    three = member(3)
    four = member(4)
    async with running_peers(one, down) as stale, running_peers(three, one, four, removed=(1,)):
        await stale.watch_until(lambda: stale.is_removed)


async def test_peer_of_another_cluster_is_ignored() -> None:
    one = member(1)
    down = member(2)
    three = member(3)
    four = member(4)
    async with (
        running_peers(one, down, four) as stale,
        running_peers(three, one, cluster=CLUSTER + 1, removed=(1,)) as caller,
        running_peers(four, one),
    ):
        await stale.watch_until(lambda: stale.connected == {"4"})
        assert not stale.is_removed
        assert not caller.connected


def test_write_to_a_closed_connection_is_dropped() -> None:
    async def main() -> bytes:
        near, far = socket.socketpair()
        with far:
            _, writer = await asyncio.open_connection(sock=near)
            write_message(writer, Removed())
            writer.close()
            await writer.wait_closed()
            write_message(writer, Removed())
            return far.recv(1_024)

    assert uvloop.run(main()) == encode(Removed())
