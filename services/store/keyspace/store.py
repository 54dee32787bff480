"""The store's interface for servicers: replicated writes, linearizable reads and headers."""

from pathlib import Path
from typing import NoReturn

from pybernetes.primitives.dataclass import dataclass
from pybernetes.rpc.etcd import rpc_pb2 as pb

from ..core.alarms import can_add_data
from ..core.check import Limits
from ..core.command import (
    Alarm,
    AlarmAction,
    AlarmType,
    As,
    Command,
    MemberPromote,
    MemberPublish,
    MemberRemove,
    MembershipChange,
    Range,
    Txn,
    decode,
    encode,
)
from ..core.errors import (
    DiskFull,
    LearnerNotReady,
    NoSpace,
    NotForLearners,
    RequestTooLarge,
    StoreError,
    UserEmpty,
)
from ..core.lease import Lease
from ..core.state import Applied, RangeResult, Result
from ..raft.machine import Machine
from ..raft.membership import member_name
from ..raft.node import Node
from ..storage.space import FILE as RESERVE_FILE
from ..storage.space import Space
from .wire import Headers

PROMOTION_LAG_MAX = 0.1
"""As in etcd, a learner that lags by more than this fraction of the log cannot be promoted."""


@dataclass(frozen=True, slots=True)
class Identity:
    """A member's identity; membership changes do not affect it."""

    cluster_id: int
    member_id: int
    name: str
    client_urls: tuple[str, ...]


class Store:
    """Reads and writes on one member."""

    def __init__(
        self,
        identity: Identity,
        node: Node[Applied],
        machine: Machine,
        directory: Path,
        limits: Limits,
        space: Space | None = None,
    ) -> None:
        self.identity = identity
        self.node = node
        self.machine = machine
        self.limits = limits
        self.space = space or Space()
        self.proposals_failed = 0
        self._proposed_bytes = 0  # the size of the writes in flight
        # The Raft node sees commands only as bytes, so it asks these hooks about membership
        # changes.
        node.queue.validate_change = self._validate_change
        node.queue.is_self_removal = self._is_self_removal
        self._directory = directory
        self._stored_bytes_max = limits.stored_bytes_max
        self._headers = Headers(identity.cluster_id, identity.member_id)

    async def write(self, command: Command, *, leader_only: bool = False) -> tuple[Result, int]:
        """Replicate and apply a command; return its result and the revision after it.

        Raises a StoreError if the command is rejected.
        """
        plain_command = command.command if isinstance(command, As) else command
        # A learner (a member without a vote) may only publish its own name and URLs.
        if not self.node.engine.is_voter and not isinstance(plain_command, MemberPublish):
            self.reject_if_learner()
        encoded = encode(command)
        size = len(encoded)
        if size > self.limits.request_bytes:
            raise RequestTooLarge
        # A command that adds no data, such as a deletion, is allowed over the quota and on a full
        # disk, as long as the Raft log has room for it.
        exceeds_quota = self.machine.state.mvcc.size_bytes + size > self._stored_bytes_max
        if exceeds_quota and can_add_data(command):
            await self._activate_alarm_and_reject()
        if self.space.is_full and can_add_data(command):
            raise DiskFull
        if not self.space.admits(self._proposed_bytes + size):
            raise DiskFull
        is_change = isinstance(plain_command, MembershipChange)
        self._proposed_bytes += size
        try:
            applied = await self.node.propose(encoded, leader_only=leader_only, is_change=is_change)
        except StoreError:
            self.proposals_failed += 1
            raise
        finally:
            self._proposed_bytes -= size
        if isinstance(applied.result, StoreError):
            raise applied.result
        return applied.result, applied.revision

    @property
    def is_learner(self) -> bool:
        """Whether this member is a learner, or has not yet learned that it is a voter."""
        if self.node.engine.is_voter:
            return False
        local_member = self.machine.state.members.get(self.identity.member_id)
        return local_member is None or local_member.is_learner

    def reject_if_learner(self) -> None:
        """Raise NotForLearners on a learner, whose data may be stale."""
        if self.is_learner:
            raise NotForLearners

    def _validate_change(self, command: bytes) -> StoreError | None:
        """On the leader, return the error that blocks a membership change now, or None."""
        change = _decode_plain(command)
        if isinstance(change, MemberPromote):
            learner = self.machine.state.members.get(change.id)
            if learner is not None and learner.is_learner:
                lag = self.node.engine.lag_of(member_name(change.id))
                if lag > self.node.engine.commit_index * PROMOTION_LAG_MAX:
                    return LearnerNotReady()
        return None

    def _is_self_removal(self, command: bytes) -> bool:
        change = _decode_plain(command)
        return isinstance(change, MemberRemove) and change.id == self.identity.member_id

    async def _activate_alarm_and_reject(self) -> NoReturn:
        """Activate the NOSPACE alarm, and raise NoSpace."""
        alarm = Alarm(AlarmAction.ACTIVATE, self.identity.member_id, AlarmType.NOSPACE)
        if not self.machine.state.alarms.has(alarm):
            await self.write(alarm)
        raise NoSpace

    async def range(self, request: Range, *, is_serializable: bool) -> tuple[RangeResult, int]:
        """Read a range without checking permissions; return the result and the current revision.

        The read is linearizable unless `is_serializable`: `read_barrier` waits until this member
        has applied all that was committed before the call.
        """
        if not is_serializable:
            self.reject_if_learner()
            await self.node.read_barrier()
            if self.machine.state.auth.is_enabled:
                raise UserEmpty  # auth was enabled after this unauthenticated call began
        state = self.machine.state
        return state.range(request), state.mvcc.revision

    async def read_txn(self, txn: Txn) -> tuple[Result, int]:
        """Run a read-only transaction."""
        await self.node.read_barrier()
        applied = self.machine.state.apply(txn, now_ms=0)  # only leases need the time
        if isinstance(applied.result, StoreError):
            raise applied.result
        return applied.result, applied.revision

    async def leases(self) -> tuple[Lease, ...]:
        """Return all leases, with a linearizable read."""
        await self.node.read_barrier()
        return self.machine.state.leases.all()

    def header(self, revision: int | None = None) -> pb.ResponseHeader:
        """Return a response header for a revision (default: the current one)."""
        return pb.ResponseHeader(
            cluster_id=self.identity.cluster_id,
            member_id=self.identity.member_id,
            revision=self.machine.state.mvcc.revision if revision is None else revision,
            raft_term=self.node.engine.term,
        )

    def header_field(self, revision: int) -> bytes:
        """Return the header as protobuf field 1, for a response that is encoded by hand."""
        return self._headers.field(revision, self.node.engine.term)

    def leader_id(self) -> int:
        """Return the leader's member ID, or 0 if there is none."""
        leader = self.node.engine.leader
        return int(leader, 16) if leader else 0  # a Raft name is the ID in hex

    def disk_bytes(self) -> int:
        """Return the size of the member's files, without the file that only reserves disk space."""
        files = (path for path in self._directory.rglob("*") if path.name != RESERVE_FILE)
        return sum(path.stat().st_size for path in files if path.is_file())


def _decode_plain(command: bytes) -> Command:
    """Decode a command and strip its `As` wrapper."""
    decoded = decode(command)
    return decoded.command if isinstance(decoded, As) else decoded
