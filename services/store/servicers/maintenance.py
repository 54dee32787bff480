"""etcd's Maintenance service (etcdserverpb.Maintenance), for operators and backups."""

import asyncio
import zlib
from collections.abc import AsyncIterator, Generator
from math import isfinite

import grpc
import msgspec

from pybernetes.rpc.etcd import rpc_pb2 as pb
from pybernetes.rpc.etcd import rpc_pb2_grpc

from ..backup.backups import chunks
from ..core.alarms import RaisedAlarm
from ..core.command import Alarm, AlarmAction, AlarmType
from ..core.errors import BadTransferee, NotLeader, StoreError
from ..core.hashing import hash_kv
from ..core.state import AlarmResult
from ..keyspace.store import Store
from ..raft.membership import member_name
from ..raft.transfer import Transfers
from .errors import Context, abort, maps_errors

ETCD_VERSION = "3.5.21"
"""The etcd version whose API is served; clients query it."""

STORAGE_VERSION = "3.5"
NEVER_COMPACTED = -1
ADMIN = frozenset({"Defragment", "Hash", "HashKV", "Snapshot", "MoveLeader", "Downgrade"})
"""Methods that require root when authentication is enabled."""

UNAUTHENTICATED = frozenset({"Status"})
"""Methods that need no credentials, even when authentication is enabled."""


class Maintenance(rpc_pb2_grpc.MaintenanceServicer):
    """The Maintenance service: status, alarms, hashes, snapshots and leadership transfer.

    `transfers` manages this member's snapshots: `take()` writes one and compacts the Raft log.
    """

    def __init__(self, store: Store, transfers: Transfers) -> None:
        self._store = store
        self._transfers = transfers

    async def Status(self, request: pb.StatusRequest, context: Context) -> pb.StatusResponse:
        """Return this member's local status, without contacting its peers."""
        store = self._store
        engine = self._store.node.engine
        state = store.machine.state
        leader = store.leader_id()
        errors = [] if leader else ["etcdserver: no leader"]
        errors += [_alarm_text(alarm) for alarm in state.alarms.all()]
        quota = store.limits.stored_bytes_max
        return pb.StatusResponse(
            header=store.header(),
            version=ETCD_VERSION,
            storageVersion=STORAGE_VERSION,
            dbSize=state.mvcc.size_bytes,
            dbSizeInUse=state.mvcc.size_bytes,
            dbSizeQuota=int(quota) if isfinite(quota) else 0,
            leader=leader,
            raftIndex=engine.commit_index,
            raftTerm=engine.term,
            raftAppliedIndex=engine.applied_index,
            errors=errors,
            isLearner=store.is_learner,
        )

    @maps_errors
    async def Alarm(self, request: pb.AlarmRequest, context: Context) -> pb.AlarmResponse:
        """List, activate or deactivate alarms. As in etcd, unknown values get an empty response."""
        try:
            action = AlarmAction(request.action)
            alarm = AlarmType(request.alarm)
        except ValueError:
            return pb.AlarmResponse(header=self._store.header())
        result, revision = await self._store.write(Alarm(action, request.memberID, alarm))
        assert isinstance(result, AlarmResult)
        return pb.AlarmResponse(
            header=self._store.header(revision), alarms=map(_alarm_member, result.alarms)
        )

    async def Hash(self, request: pb.HashRequest, context: Context) -> pb.HashResponse:
        """Return a hash of the keys, leases and alarms at this member's revision."""
        state = self._store.machine.state
        leases = [(lease.id, lease.ttl_s) for lease in state.leases.all()]
        metadata = msgspec.msgpack.encode((leases, state.alarms.all()))
        keys_hash, _, revision = await _run_in_slices(hash_kv(state.mvcc))
        return pb.HashResponse(
            header=self._store.header(revision), hash=zlib.crc32(metadata, keys_hash)
        )

    @maps_errors
    async def HashKV(self, request: pb.HashKVRequest, context: Context) -> pb.HashKVResponse:
        """Return the checksum of all keys as of a revision: the same on every member."""
        keys_hash, compact_revision, revision = await _run_in_slices(
            hash_kv(self._store.machine.state.mvcc, request.revision)
        )
        return pb.HashKVResponse(
            header=self._store.header(),
            hash=keys_hash,
            compact_revision=compact_revision or NEVER_COMPACTED,
            hash_revision=revision,
        )

    @maps_errors
    async def Defragment(
        self, request: pb.DefragmentRequest, context: Context
    ) -> pb.DefragmentResponse:
        """Free disk space by taking a snapshot and deleting the log that it covers."""
        await self._store.machine.wait_swept()  # until all compacted history has been freed
        await self._transfers.take()
        return pb.DefragmentResponse(header=self._store.header())

    async def Snapshot(
        self, request: pb.SnapshotRequest, context: Context
    ) -> AsyncIterator[pb.SnapshotResponse]:
        """Stream a snapshot of this member's state, followed by its checksum."""
        try:
            snapshot = await self._transfers.take()
        except StoreError as error:
            await abort(context, error)
        async for blob, remaining in chunks(snapshot.path):
            yield pb.SnapshotResponse(
                header=self._store.header(),
                remaining_bytes=remaining,
                blob=blob,
                version=STORAGE_VERSION,
            )

    @maps_errors
    async def MoveLeader(
        self, request: pb.MoveLeaderRequest, context: Context
    ) -> pb.MoveLeaderResponse:
        """Transfer leadership to another member once it has caught up."""
        store = self._store
        if not store.node.engine.is_leader:
            raise NotLeader
        voter_ids = [member.id for member in store.machine.state.members.voters()]
        if request.targetID not in voter_ids:
            raise BadTransferee
        await store.node.move_leader(member_name(request.targetID))
        return pb.MoveLeaderResponse(header=store.header())

    async def Downgrade(
        self, request: pb.DowngradeRequest, context: Context
    ) -> pb.DowngradeResponse:
        """Fail with UNIMPLEMENTED: the store has only one storage format."""
        await context.abort(
            grpc.StatusCode.UNIMPLEMENTED,
            "downgrade is not supported: this store has only one storage format",
        )


async def _run_in_slices[T](work: Generator[None, None, T]) -> T:
    """Run a generator to completion, yielding to the event loop between steps."""
    try:
        while True:
            next(work)
            await asyncio.sleep(0)
    except StopIteration as done:
        result: T = done.value
        return result
    finally:
        work.close()


def _alarm_member(raised: RaisedAlarm) -> pb.AlarmMember:
    return pb.AlarmMember(memberID=raised.member, alarm=int(raised.alarm))  # type: ignore[arg-type]


def _alarm_text(raised: RaisedAlarm) -> str:
    """Return an alarm as etcd's Status prints it: protobuf's compact text."""
    member = f"memberID:{raised.member} " if raised.member else ""
    return f"{member}alarm:{raised.alarm.name} "
