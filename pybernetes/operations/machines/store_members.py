"""Changes the store's membership through this machine's member. Every step can be repeated."""

from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager
from typing import Any, Final

import grpc

from pybernetes.cluster import plan
from pybernetes.cluster.pki import layout
from pybernetes.cluster.spec import ClusterSpec
from pybernetes.component.rpc.channel import dial
from pybernetes.component.trust import TlsFiles
from pybernetes.machinery.errors import Conflict, Unavailable
from pybernetes.rpc.etcd import rpc_pb2 as pb
from pybernetes.rpc.etcd.rpc_pb2_grpc import ClusterStub, MaintenanceStub

TIMEOUT_S: Final = 5.0
SCHEME: Final = "https://"
UNHEALTHY: Final = "etcdserver: unhealthy cluster"
"""The error with which the store refuses a removal that would cost it its quorum."""


class StoreMembers:
    """A client for the membership of the store. Its methods raise Unavailable.

    A member is identified by its peer address, host:port. A new member starts as a learner, which
    receives the log but does not vote.
    """

    def __init__(self, channel: grpc.aio.Channel) -> None:
        self._cluster = ClusterStub(channel)
        self._maintenance = MaintenanceStub(channel)

    async def add_learner(self, peer: str) -> list[str]:
        """Add a learner unless it is a member; return the other members as HEX_ID=host:port."""
        members = await self._members_by_peer()
        if peer not in members:
            for other_peer, member in members.items():
                if member.isLearner:
                    raise Unavailable(
                        f"the machine at {other_peer} is still joining; if it has failed, run"
                        " `pybernetes join` there again, or `pybernetes remove NAME` on a"
                        " control-plane machine"
                    )
            request = pb.MemberAddRequest(peerURLs=[SCHEME + peer], isLearner=True)
            await _call(self._cluster.MemberAdd, request)
        return [
            f"{member.ID:x}={address}" for address, member in members.items() if address != peer
        ]

    async def promote(self, peer: str) -> None:
        """Make a learner a voter; that is refused until it has caught up."""
        member = (await self._members_by_peer()).get(peer)
        if member is None:
            raise Unavailable(f"the store has no member at {peer}; run `pybernetes join` again")
        if member.isLearner:
            await _call(self._cluster.MemberPromote, pb.MemberPromoteRequest(ID=member.ID))

    async def remove(self, peer: str) -> None:
        """Remove a member if it exists. Raises Conflict if the others would have no quorum."""
        if (member := (await self._members_by_peer()).get(peer)) is None:
            return
        try:
            await _call(self._cluster.MemberRemove, pb.MemberRemoveRequest(ID=member.ID))
        except Unavailable as error:
            if not error.message.endswith(UNHEALTHY):
                raise
            raise Conflict(error.message) from None

    async def advertise(self, peer: str) -> None:
        """Set the peer address of this machine's member, so that other machines can reach it.

        A cluster that began on one machine has a loopback address there.
        """
        status = await _call(self._maintenance.Status, pb.StatusRequest())
        local_member_id = status.header.member_id
        members = await self._members_by_peer()
        if peer not in members or local_member_id != members[peer].ID:
            request = pb.MemberUpdateRequest(ID=local_member_id, peerURLs=[SCHEME + peer])
            await _call(self._cluster.MemberUpdate, request)

    async def leader(self) -> str:
        """Return the peer address of the leader, or an empty string if there is no leader."""
        status = await _call(self._maintenance.Status, pb.StatusRequest())
        members = await self._members_by_peer()
        return next((peer for peer, member in members.items() if status.leader == member.ID), "")

    async def _members_by_peer(self) -> dict[str, pb.Member]:
        reply = await _call(self._cluster.MemberList, pb.MemberListRequest(linearizable=True))
        return {member.peerURLs[0].removeprefix(SCHEME): member for member in reply.members}


@asynccontextmanager
async def connect(spec: ClusterSpec) -> AsyncIterator[StoreMembers | None]:
    """Yield the members of a control-plane machine's store; None with an external etcd."""
    if not spec.stores:
        yield None
        return
    files = TlsFiles(*plan.store_tls_files(spec, layout.STORE_PROBE))
    async with dial(plan.store_endpoints(spec), files) as channel:
        yield StoreMembers(channel)


async def _call[T](method: Callable[..., Awaitable[T]], request: Any) -> T:
    try:
        return await method(request, timeout=TIMEOUT_S, wait_for_ready=True)
    except grpc.aio.AioRpcError as error:
        raise Unavailable(f"the store: {error.details() or error.code().name}") from None
