"""etcd's Election service (v3electionpb.Election), with which clients elect one of themselves.

It has nothing to do with the store's own Raft elections.
The first of the `Candidates` is the leader.
"""

from collections.abc import AsyncGenerator
from contextlib import aclosing

from pybernetes.rpc.etcd import election_pb2 as pb
from pybernetes.rpc.etcd import election_pb2_grpc, kv_pb2
from pybernetes.rpc.etcd.rpc_pb2 import ResponseHeader

from ..core.errors import LeaseNotFound, MissingLeaderKey, NoElectionLeader, NotElected, StoreError
from ..core.key_value import KeyValue
from ..keyspace.candidates import Candidates, candidate_key_range, watch
from ..keyspace.store import Store
from ..keyspace.watching import Hub
from .errors import Context, abort, maps_errors

FULL_NAME = pb.DESCRIPTOR.services_by_name["Election"].full_name


class Election(election_pb2_grpc.ElectionServicer):
    """The Election service: the oldest candidate leads until it resigns or its lease expires."""

    def __init__(self, store: Store, hub: Hub, candidates: Candidates) -> None:
        self._store = store
        self._hub = hub
        self._candidates = candidates

    @maps_errors
    async def Campaign(self, request: pb.CampaignRequest, context: Context) -> pb.CampaignResponse:
        """Wait until elected; a cancelled call withdraws the candidate."""
        candidate = await self._candidates.enter(request.name, request.lease, request.value)
        revision: int | None = candidate.revision  # becomes None if the candidate's key is gone
        if candidate.value != request.value:  # this lease was already a candidate
            revision = await self._candidates.change(
                candidate.key, candidate.created, request.value, candidate.lease
            )
        if revision is not None and not candidate.is_first:
            revision = await self._candidates.wait_until_first(candidate)
        if revision is None:
            raise LeaseNotFound
        return pb.CampaignResponse(
            header=self._store.header(revision),
            leader=pb.LeaderKey(
                name=request.name,
                key=candidate.key,
                rev=candidate.created,
                lease=candidate.lease,
            ),
        )

    @maps_errors
    async def Proclaim(self, request: pb.ProclaimRequest, context: Context) -> pb.ProclaimResponse:
        """Update the leader's value."""
        leader = _require_leader_key(request)
        revision = await self._candidates.change(
            leader.key, leader.rev, request.value, leader.lease
        )
        if revision is None:
            raise NotElected
        return pb.ProclaimResponse(header=self._store.header(revision))

    @maps_errors
    async def Leader(self, request: pb.LeaderRequest, context: Context) -> pb.LeaderResponse:
        """Return the current leader."""
        record, revision = await self._candidates.first(request.name)
        if record is None:
            raise NoElectionLeader
        return pb.LeaderResponse(header=self._store.header(revision), kv=_key_value_message(record))

    async def Observe(
        self, request: pb.LeaderRequest, context: Context
    ) -> AsyncGenerator[pb.LeaderResponse]:
        """Stream the current and all future leaders, and their proclaimed values."""
        try:
            while True:
                async with aclosing(self._observe_current_leader(request.name)) as responses:
                    async for response in responses:
                        yield response
        except StoreError as error:
            await abort(context, error)

    async def _observe_current_leader(self, name: bytes) -> AsyncGenerator[pb.LeaderResponse]:
        """Stream the current leader's values until its key is deleted.

        If there is no leader, yield nothing, and return once a candidate appears. `Observe` then
        calls this again.
        """
        record, revision = await self._candidates.first(name)
        if record is None:
            key, end = candidate_key_range(name)
            async with watch(self._hub, key, revision + 1, end) as next_response:
                while response := await next_response():
                    if any(event.type == kv_pb2.Event.PUT for event in response.events):
                        return
            return
        yield pb.LeaderResponse(header=self._store.header(revision), kv=_key_value_message(record))
        async with watch(self._hub, record.key, revision + 1) as next_response:
            while response := await next_response():
                for event in response.events:
                    if event.type == kv_pb2.Event.DELETE:
                        return
                    yield pb.LeaderResponse(
                        header=_set_header_revision(response.header, event.kv), kv=event.kv
                    )

    @maps_errors
    async def Resign(self, request: pb.ResignRequest, context: Context) -> pb.ResignResponse:
        """Give up leadership or withdraw a candidate."""
        leader = _require_leader_key(request)
        revision = await self._candidates.leave(leader.key, leader.rev)
        return pb.ResignResponse(header=self._store.header(revision))


def _require_leader_key(request: pb.ProclaimRequest | pb.ResignRequest) -> pb.LeaderKey:
    if not request.HasField("leader"):
        raise MissingLeaderKey
    return request.leader


def _set_header_revision(header: ResponseHeader, kv: kv_pb2.KeyValue) -> ResponseHeader:
    """Set a header's revision to that of one event in a batch."""
    header.revision = kv.mod_revision
    return header


def _key_value_message(record: KeyValue) -> kv_pb2.KeyValue:
    return kv_pb2.KeyValue(
        key=record.key,
        value=record.value,
        create_revision=record.create_revision,
        mod_revision=record.mod_revision,
        version=record.version,
        lease=record.lease,
    )
