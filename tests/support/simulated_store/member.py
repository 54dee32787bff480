"""One member of a simulated cluster: real code with a simulated clock, disk and network."""

import asyncio
import random
from collections.abc import Callable
from contextlib import ExitStack
from pathlib import Path
from typing import Protocol

from pybernetes.services.store.config import Config
from pybernetes.services.store.core.state import State
from pybernetes.services.store.member.replica import Replica, open_replica
from pybernetes.services.store.raft.journal import Entry, Journal
from pybernetes.services.store.raft.messages import Message
from pybernetes.services.store.raft.peers import Peers
from pybernetes.services.store.storage.limits import LogLimits
from tests.support.disk import SimDisk
from tests.support.processes import Process

DATA = Path("/data")

LOG_LIMITS = LogLimits(
    segment_bytes=4_000,
    reserve_bytes=2_000,
    snapshot_entries=40,
    keep_entries=8,
    write_bytes=700,
    sync_bytes=2_000,
    chunk_bytes=900,
)
"""Small limits, so that segment rotation, snapshots and snapshot transfers are frequent."""

PROGRESS_S = 0.5


class Observer(Protocol):
    """Receives the events of members, which are identified by their Raft IDs."""

    def on_leader(self, id: str, term: int, journal: Journal) -> None:
        """A member became leader of a term."""

    def on_send(self, id: str, peer: str, message: Message) -> None:
        """A member sent a message to a peer."""

    def on_applied(self, id: str, entries: list[Entry], state: State) -> None:
        """A member applied these entries and reached this state."""

    def on_installed(self, id: str, index: int, state: State) -> None:
        """A member installed a snapshot."""


class Incarnation:
    """One incarnation of a member, from its start until it is killed."""

    def __init__(self, replica: Replica, observer: Observer) -> None:
        self.replica = replica
        self.node = replica.node
        self.store = replica.store
        self.hub = replica.hub
        self._observer = observer
        self._observe()

    def _observe(self) -> None:
        """Hook the node to report leadership, applied entries and snapshots."""
        node = self.node
        observer = self._observer
        on_leader = node.on_leader
        apply = node._apply_committed
        skip = node.on_snapshot_installed

        def observed_leader() -> None:
            if node.engine.is_leader:
                observer.on_leader(node.name, node.engine.term, self.replica.journal)
            on_leader()

        def observed_apply() -> None:
            before = node.engine.applied_index
            apply()
            count = node.engine.applied_index - before
            if count > 0:
                entries = self.replica.journal.entries(before + 1, count)
                observer.on_applied(node.name, entries, self.replica.machine.state)

        def observed_skip() -> None:
            state = self.replica.machine.state
            observer.on_installed(node.name, node.engine.applied_index, state)
            skip()

        node.on_leader = observed_leader  # type: ignore[method-assign]
        node._apply_committed = observed_apply  # type: ignore[method-assign]
        node.on_snapshot_installed = observed_skip  # type: ignore[method-assign]

    async def run(self, on_up: Callable[[], None]) -> None:
        """Run the member until it fails or is cancelled."""
        with ExitStack() as resources:
            async with asyncio.TaskGroup() as tasks:
                resources.callback(await self.replica.start(tasks))
                tasks.create_task(self._notify_progress())
                on_up()

    async def _notify_progress(self) -> None:
        while True:
            await asyncio.sleep(PROGRESS_S)
            self.hub.notify_progress()


async def run_member(
    config: Config,
    disk: SimDisk,
    process: Process,
    rng: random.Random,
    limits: LogLimits,
    observer: Observer,
    on_up: Callable[[Incarnation], None],
) -> None:
    """Open a replica and run it until it fails or is cancelled."""

    class ObservedPeers(Peers):
        """Peer connections that report each sent message to the observer."""

        def send(self, peer: str, message: Message) -> bool:
            observer.on_send(self._id, peer, message)
            return super().send(peer, message)

    replica = await open_replica(
        config, DATA, disk, None, process, rng, limits=limits, peers=ObservedPeers
    )
    life = Incarnation(replica, observer)
    await life.run(lambda: on_up(life))
