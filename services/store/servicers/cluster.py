"""etcd's Cluster service (etcdserverpb.Cluster), behind `etcdctl member`."""

import asyncio
import random

from pybernetes.rpc.etcd import rpc_pb2 as pb
from pybernetes.rpc.etcd import rpc_pb2_grpc

from ..core.command import MemberAdd, MemberPromote, MemberRemove, MembershipChange, MemberUpdate
from ..core.errors import StoreError, UnhealthyCluster
from ..core.members import Member, check_urls
from ..keyspace.store import Store
from ..raft.membership import member_name
from ..raft.peers import Peers
from .errors import Context, maps_errors

NO_REVISION = 0
"""As in etcd, membership responses carry no revision."""


class Cluster(rpc_pb2_grpc.ClusterServicer):
    """The Cluster service: lists and changes the members."""

    def __init__(self, store: Store, peers: Peers, rng: random.Random) -> None:
        self._store = store
        self._peers = peers
        self._rng = rng

    @maps_errors
    async def MemberList(
        self, request: pb.MemberListRequest, context: Context
    ) -> pb.MemberListResponse:
        """List the members."""
        if request.linearizable:
            self._store.reject_if_learner()
            await self._store.node.read_barrier()
        return pb.MemberListResponse(header=self._header(), members=self._member_messages())

    @maps_errors
    async def MemberAdd(
        self, request: pb.MemberAddRequest, context: Context
    ) -> pb.MemberAddResponse:
        """Add a member that will start later, as a learner or a voter."""
        urls = tuple(request.peerURLs)
        check_urls(urls)
        id = self._rng.getrandbits(63) or 1
        # A new voter may raise the quorum before it runs, so all current voters must be reachable.
        if not request.isLearner and self._count_reachable_voters() < len(self._voters()):
            raise UnhealthyCluster
        await self._change(MemberAdd(id, urls, request.isLearner))
        members = self._member_messages()
        added = next((member for member in members if id == member.ID), None)
        return pb.MemberAddResponse(header=self._header(), member=added, members=members)

    @maps_errors
    async def MemberRemove(
        self, request: pb.MemberRemoveRequest, context: Context
    ) -> pb.MemberRemoveResponse:
        """Remove a member unless quorum would be lost."""
        voters = self._voters()
        target = next((member for member in voters if member.id == request.ID), None)
        # Removing a learner or an unreachable voter cannot cost the quorum.
        if target is not None and len(voters) > 1 and self._is_reachable(target):
            remaining = self._count_reachable_voters() - 1
            quorum = 1 + (len(voters) - 1) // 2
            if remaining < quorum:
                raise UnhealthyCluster
        if self._store.identity.member_id == request.ID:
            await self._remove_self()
        else:
            await self._change(MemberRemove(request.ID))
        members = [member for member in self._member_messages() if request.ID != member.ID]
        return pb.MemberRemoveResponse(header=self._header(), members=members)

    @maps_errors
    async def MemberUpdate(
        self, request: pb.MemberUpdateRequest, context: Context
    ) -> pb.MemberUpdateResponse:
        """Change a member's peer URLs."""
        await self._change(MemberUpdate(request.ID, tuple(request.peerURLs)))
        return pb.MemberUpdateResponse(header=self._header(), members=self._member_messages())

    @maps_errors
    async def MemberPromote(
        self, request: pb.MemberPromoteRequest, context: Context
    ) -> pb.MemberPromoteResponse:
        """Promote a learner that has caught up."""
        await self._change(MemberPromote(request.ID))
        return pb.MemberPromoteResponse(header=self._header(), members=self._member_messages())

    def _header(self) -> pb.ResponseHeader:
        return self._store.header(NO_REVISION)

    async def _change(self, change: MembershipChange) -> None:
        self._store.reject_if_learner()
        await self._store.write(change)

    async def _remove_self(self) -> None:
        """Propose this member's removal, and wait until that is applied or a peer reports it."""
        try:
            async with asyncio.TaskGroup() as tasks:
                removed = tasks.create_task(self._store.node.removed.wait())
                proposal = tasks.create_task(
                    self._change(MemberRemove(self._store.identity.member_id))
                )
                await asyncio.wait((removed, proposal), return_when=asyncio.FIRST_COMPLETED)
                removed.cancel()
                proposal.cancel()
        except* StoreError as errors:
            error = errors.exceptions[0]
        else:
            return
        raise error  # on its own, as `maps_errors` does not look into an exception group

    def _voters(self) -> tuple[Member, ...]:
        return self._store.machine.state.members.voters()

    def _count_reachable_voters(self) -> int:
        return sum(map(self._is_reachable, self._voters()))

    def _is_reachable(self, member: Member) -> bool:
        is_local = member.id == self._store.identity.member_id
        return is_local or self._peers.is_connected(member_name(member.id))

    def _member_messages(self) -> list[pb.Member]:
        return [
            pb.Member(
                ID=member.id,
                name=member.name,
                peerURLs=member.peer_urls,
                clientURLs=member.client_urls,
                isLearner=member.is_learner,
            )
            for member in self._store.machine.state.members.all()
        ]
