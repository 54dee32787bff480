"""A member without its client API: `Replica` connects the parts, and starts their tasks."""

import asyncio
import random
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path

import msgspec

from pybernetes.component.clock import Clock
from pybernetes.component.crashes import Fatal
from pybernetes.component.tls import TlsFiles
from pybernetes.logs import get_logger

from ..config import Config
from ..core.command import MemberPublish
from ..core.errors import StoreError, TimedOut
from ..core.members import Member
from ..core.snapshot import Head
from ..core.state import State
from ..keyspace.store import Identity, Store
from ..keyspace.watching import Hub
from ..raft.journal import FIRST_INDEX, Journal
from ..raft.machine import Machine
from ..raft.messages import Append, Message, Propose, SnapshotChunk
from ..raft.node import Node
from ..raft.peers import Peers
from ..raft.transfer import Transfers
from ..storage.directory import write_owner
from ..storage.disk import Disk
from ..storage.limits import LOG_LIMITS, LogLimits
from ..storage.snapshots import SnapshotFiles
from ..storage.space import Space
from .bootstrap import Origin, identify
from .leader_tasks import LeaderTasks

PUBLISH_RETRY_S = 0.2

STEP_DOWN_TIMEOUT_S = 0.5
"""How long a stopping leader waits for its successor; an election would take no longer."""

EXIT_DELAY_S = 0.2
"""Time for a removed member to flush its last messages before it exits."""

log = get_logger("store")


class RemovedFromCluster(Fatal):
    """The member was removed from the cluster, so the process exits."""


class Replica:
    """One member's Raft node, state machine and storage."""

    def __init__(
        self,
        config: Config,
        origin: Origin,
        directory: Path,
        files: SnapshotFiles,
        peers: Peers,
        clock: Clock,
        rng: random.Random,
        limits: LogLimits,
        space: Space | None = None,
    ) -> None:
        """Load the snapshot and the log. Raises CorruptLog, BrokenSnapshot or DataLost."""
        self._config = config
        self._owner = owner = origin.owner
        self._directory = directory
        self._snapshot_files = files
        self._space = space = space or Space()
        cluster_id = int(owner.cluster, 16)
        member_id = int(owner.id, 16)
        identity = Identity(cluster_id, member_id, config.name, config.client_urls())
        # A snapshot is a `Head`, which has its position in the log, and a `State`. A joining member
        # has no snapshot until the leader sends one.
        empty_head = Head(index=0, term=0, revision=0, compact_revision=0, leases=())
        head, state = files.load() or (empty_head, State())
        first_index = min(head.index, FIRST_INDEX)  # 0 without a snapshot, and otherwise 1
        self.journal = Journal(files.disk, directory / "wal", limits, first_index=first_index)
        self.journal.align_with_snapshot(head.index, head.term)
        self.machine = Machine(state)
        self.peers = peers
        peers.configured = config.members()
        peers.add_discovered(origin.known_members)
        peers.accepts = self._has_space_for
        self.node = Node(
            owner.id,
            peers,
            others=(),  # `membership.begin` loads the members below
            journal=self.journal,
            machine=self.machine,
            clock=clock,
            rng=rng,
            applied=head.index,
        )
        self.node.engine.may_have_lost_data = origin.may_have_lost_data
        if origin.known_members:
            # A joining member is not a voter until the membership is replicated to it.
            self.node.engine.configure(voters=(), learners=())
        self.node.membership.on_members = self._on_members
        self.node.membership.begin(self.journal)
        self.transfers = Transfers(
            self.node.engine,
            self.journal,
            self.machine,
            files,
            send=peers.send,
            on_installed=self._on_installed,
            limits=limits,
            space=space,
        )
        self.node.snapshots = self.transfers
        self.store = Store(identity, self.node, self.machine, directory, config.limits(), space)
        self.hub = Hub(self.store)

    def _on_members(self, members: tuple[Member, ...]) -> None:
        self.peers.set_members(members)
        if self.machine.state.members.is_removed(int(self._owner.id, 16)):
            self.node.removed.set()

    def _has_space_for(self, message: Message) -> bool:
        """Return whether a peer's message can be stored. Dropping one is always safe in Raft."""
        match message:
            case Append(entries=entries) if entries:
                size = sum([len(payload) for payload, _, _ in entries])
                # An entry of one byte is a new leader's no-op. It is accepted even on a full disk,
                # because reads wait until it is committed.
                are_all_no_ops = size == len(entries)
                if are_all_no_ops:
                    return True
            case Propose(command=command):
                size = len(command)
            case SnapshotChunk():
                return self._space.has_room(message.total_bytes - message.offset)
            case _:
                return True
        return self._space.admits(self.journal.unwritten_bytes + size)

    def hand_over(self) -> None:
        """Start a leadership transfer if this is the leader.

        This is called when the disk is full, because another member's disk may have space.
        """
        engine = self.node.engine
        if engine.is_leader and (successor := engine.successor()) is not None:
            engine.transfer(successor)

    async def step_down(self) -> None:
        """Transfer leadership if this is the leader, so that its exit causes no election."""
        engine = self.node.engine
        if engine.is_leader and (successor := engine.successor()) is not None:
            with suppress(TimeoutError):
                async with asyncio.timeout(STEP_DOWN_TIMEOUT_S):
                    await self.node.move_leader(successor)
                log.info("leadership transferred", to=successor)

    def _on_installed(self) -> None:
        self.node.on_snapshot_installed()

    async def start(self, tasks: asyncio.TaskGroup) -> Callable[[], None]:
        """Connect to the peers and start all tasks; return a function that closes the listener."""
        close_listener = await self.peers.start(
            self._config.peer_listen,
            self.node,
            tasks,
            lambda: self.machine.state.members.removed(),
        )
        for work in (
            self.journal.run(),
            self.machine.run(),
            self.node.run(),
            self.node.run_clock(),
            self.node.commit_notices.run(),
            self.transfers.run(),
            LeaderTasks(self.store, self._config.compaction()).run(),
            self._publish_identity(),
            self._exit_when_removed(),
        ):
            tasks.create_task(work)
        return close_listener

    async def _publish_identity(self) -> None:
        """Publish this member's name and client URLs, unless they are up to date."""
        identity = self.store.identity
        while True:
            await self.node.wait_for_leader()
            local_member = self.machine.state.members.get(identity.member_id)
            published = (local_member.name, local_member.client_urls) if local_member else ("", ())
            if published == (identity.name, identity.client_urls):
                return
            command = MemberPublish(identity.member_id, identity.name, identity.client_urls)
            try:
                await self.store.write(command)
                return
            except TimedOut:
                continue  # happens when a new member installs its first snapshot, for example
            except StoreError as error:
                log.warning("cannot publish our URLs", reason=error.text)
                await asyncio.sleep(PUBLISH_RETRY_S)

    async def _exit_when_removed(self) -> None:
        """Exit once this member is removed, and mark its directory so that it cannot restart.

        If any members remain, it first waits for one of them to confirm the removal. Until then,
        this may be the only member that knows that the removal is committed.
        """
        await self.node.removed.wait()
        if self.machine.members():
            await self.node.removal_confirmed.wait()
        owner = msgspec.structs.replace(self._owner, is_removed=True)
        write_owner(self._snapshot_files.disk, self._directory, owner)
        await asyncio.sleep(EXIT_DELAY_S)
        raise RemovedFromCluster(f"member {owner.name} was removed from its cluster")


async def open_replica(
    config: Config,
    directory: Path,
    disk: Disk,
    tls: TlsFiles | None,
    clock: Clock,
    rng: random.Random,
    *,
    limits: LogLimits = LOG_LIMITS,
    peers: type[Peers] = Peers,
    space: Space | None = None,
) -> Replica:
    """Determine this member's identity and load its data; errors explain why it cannot start."""
    files = SnapshotFiles(disk, directory / "snapshots", limits)
    origin = await identify(config, directory, files, tls)
    owner = origin.owner
    peer_connections = peers(owner.id, config.name, int(owner.cluster, 16), tls)
    return Replica(
        config,
        origin,
        directory,
        files,
        peers=peer_connections,
        clock=clock,
        rng=rng,
        limits=limits,
        space=space,
    )
