"""Faults for the robustness test: replacing a member, and moving the lead.

Other faults may be active at the same time, so any call can fail after it has taken effect. Each
`_ensure_*` step therefore looks at the member list first, and can be repeated. It returns a value
other than None, which tells `_retry` that it is done.
"""

import asyncio
import time
from collections.abc import Awaitable, Callable, Sequence
from typing import Any

import grpc

from pybernetes.linux.removal import remove_tree
from pybernetes.rpc.etcd import rpc_pb2 as pb
from pybernetes.rpc.etcd import rpc_pb2_grpc as pb_grpc

from .members import Member
from .target import FaultTarget
from .traffic import Endpoint

CALL_S = 3.0
RETRY_S = 0.2
REPLACED_S = 60.0
"""The timeout for replacing a member; longer than any other fault, which may delay it."""


class NotReplaced(Exception):
    """A membership change did not complete in time."""


async def replace(target: FaultTarget) -> None:
    """Remove a member, and add an empty one with its name and address in its place."""
    if target.replacing.locked():
        return  # one membership change at a time
    async with target.replacing:
        victim = await target.pick_member()
        others = [endpoint for endpoint in target.endpoints if endpoint.name != victim.name]
        async with target.injecting("replace", victim.name):
            deadline_s = time.monotonic() + REPLACED_S
            old_entry = await _retry(deadline_s, lambda: _find_member(target, others, victim))
            assert old_entry is not None
            # A member exits once it learns of its removal. That must not count as a crash.
            victim.expected_exit_faults += 1
            await _retry(deadline_s, lambda: _ensure_removed(target, others, old_entry.ID))
            victim.is_removed = True  # it must not run until it has been added again
            victim.kill()
            victim.expected_exit_faults -= 1
            remove_tree(victim.root / "data")
            as_learner = target.rng.random() < 0.5
            new_entry = await _retry(
                deadline_s, lambda: _ensure_added(target, others, victim, as_learner=as_learner)
            )
            victim.joins_existing_cluster = True
            victim.is_removed = False
            victim.start()
            await _retry(deadline_s, lambda: _ensure_promoted(target, others, new_entry.ID))


async def _retry(deadline_s: float, attempt: Callable[[], Awaitable[Any]]) -> Any:
    """Retry `attempt` until it returns a value other than None, and return that value."""
    error = ""
    while time.monotonic() < deadline_s:
        try:
            result = await attempt()
        except grpc.aio.AioRpcError as rpc_error:
            error = f"{rpc_error.code().name}: {rpc_error.details()}"
        else:
            if result is not None:
                return result
        await asyncio.sleep(RETRY_S)
    raise NotReplaced(error)


async def _list_members(target: FaultTarget, others: Sequence[Endpoint]) -> Sequence[pb.Member]:
    """List the members with a linearizable read, because a lagging member's list is stale."""
    endpoint = target.rng.choice(others)
    await endpoint.kv.Range(pb.RangeRequest(key=b"members"), timeout=CALL_S)
    stub = pb_grpc.ClusterStub(endpoint.channel)
    response = await stub.MemberList(pb.MemberListRequest(linearizable=True), timeout=CALL_S)
    members: Sequence[pb.Member] = response.members
    return members


async def _find_member(
    target: FaultTarget, others: Sequence[Endpoint], victim: Member
) -> pb.Member | None:
    """Return the listed member with the victim's peer address."""
    for member in await _list_members(target, others):
        if member.peerURLs[0].endswith(f"//{victim.peer}"):
            return member
    return None


async def _ensure_removed(
    target: FaultTarget, others: Sequence[Endpoint], member_id: int
) -> bool | None:
    if all(member_id != member.ID for member in await _list_members(target, others)):
        return True
    stub = pb_grpc.ClusterStub(target.rng.choice(others).channel)
    await stub.MemberRemove(pb.MemberRemoveRequest(ID=member_id), timeout=CALL_S)
    return True


async def _ensure_added(
    target: FaultTarget, others: Sequence[Endpoint], victim: Member, *, as_learner: bool
) -> pb.Member | None:
    member = await _find_member(target, others, victim)
    if member is not None:
        return member
    stub = pb_grpc.ClusterStub(target.rng.choice(others).channel)
    request = pb.MemberAddRequest(peerURLs=[f"http://{victim.peer}"], isLearner=as_learner)
    response = await stub.MemberAdd(request, timeout=CALL_S)
    return response.member


async def _ensure_promoted(
    target: FaultTarget, others: Sequence[Endpoint], member_id: int
) -> bool | None:
    for member in await _list_members(target, others):
        if member_id == member.ID and not member.isLearner:
            return True
    stub = pb_grpc.ClusterStub(target.rng.choice(others).channel)
    await stub.MemberPromote(pb.MemberPromoteRequest(ID=member_id), timeout=CALL_S)
    return True


async def move(target: FaultTarget) -> None:
    """Transfer leadership to a random member."""
    new_leader = target.rng.choice(target.members)
    async with target.injecting("move", new_leader.name):
        for endpoint in target.endpoints:
            try:
                status = await endpoint.maintenance.Status(pb.StatusRequest(), timeout=1)
                if status.leader != status.header.member_id:
                    continue  # only the current leader can transfer leadership
                member = await _find_member(target, [endpoint], new_leader)
                if member is not None:
                    request = pb.MoveLeaderRequest(targetID=member.ID)
                    await endpoint.maintenance.MoveLeader(request, timeout=CALL_S)
            except grpc.aio.AioRpcError as error:
                target.note(f"the lead was not moved: {error.details()}")
