"""A store with one member sleeps while nothing is due, and still keeps its deadlines."""

import asyncio

import pytest

from pybernetes.services.store.core.command import LeaseGrant, MemberAdd, Put
from pybernetes.services.store.core.errors import TimedOut
from pybernetes.services.store.member.leader_tasks import ROUND_S
from pybernetes.services.store.raft.library import HEARTBEAT_S
from pybernetes.services.store.raft.membership import member_name
from pybernetes.services.store.raft.node import EXPIRE_S, PROPOSE_S, REST_S
from tests.support.simulated_store import member
from tests.support.simulated_store.truth import Truth
from tests.support.simulated_store.world import World
from tests.support.tcp import TcpLoop

PHASES_S = [REST_S * each / 7 for each in range(7)]


def at_rest(scenario, phase_s=0.0):
    """Return the result of `scenario(world, life)`, which runs in the member's process."""

    async def main():
        world = World("0", 1)
        try:
            await world.repair()
            await asyncio.sleep(10 + phase_s)
            only = world.members["m0"]
            return await only.process.spawn(scenario(world, only.life))
        finally:
            await world.close()

    with asyncio.Runner(loop_factory=TcpLoop) as runner:
        return runner.run(main())


def test_it_wakes_up_once_a_second(monkeypatch):
    monkeypatch.setattr(member, "PROGRESS_S", 1_000)

    async def wake_ups(world, life):
        times_ms = set()
        select = world.loop._jump.select

        def observed(timeout):
            times_ms.add(round(world.loop.now_s() * 1_000))
            return select(timeout)

        await life.store.write(LeaseGrant(1, 3_600))  # as for an Event
        monkeypatch.setattr(world.loop._jump, "select", observed)
        await asyncio.sleep(100)
        return len(times_ms)

    assert at_rest(wake_ups) <= 102


@pytest.mark.parametrize("phase_s", PHASES_S)
def test_a_lease_expires_on_time(phase_s):
    async def lives(world, life):
        await life.store.write(LeaseGrant(1, 2))
        leases = life.store.machine.state.leases
        await asyncio.sleep(1.9)
        early = 1 in leases
        await asyncio.sleep(0.2 + ROUND_S)
        return early, 1 in leases

    assert at_rest(lives, phase_s) == (True, False)


@pytest.mark.parametrize("phase_s", PHASES_S)
def test_a_write_to_a_stalled_disk_times_out_on_time(phase_s):
    async def waited_s(world, life):
        life.replica.journal.is_busy = True
        started_s = world.loop.time()
        with pytest.raises(TimedOut):
            await life.store.write(Put(b"key", b"value", 0))
        return world.loop.time() - started_s

    assert PROPOSE_S <= at_rest(waited_s, phase_s) <= PROPOSE_S + EXPIRE_S + 0.01


@pytest.mark.parametrize("phase_s", PHASES_S)
def test_a_new_member_gets_heartbeats_at_once(phase_s, monkeypatch):
    async def sent(world, life):
        world.add("new", 7)
        await life.store.write(MemberAdd(7, (world.peer_url("new"),), True))
        await asyncio.sleep(EXPIRE_S)
        peers = []
        monkeypatch.setattr(Truth, "on_send", lambda _self, _id, peer, _: peers.append(peer))
        await asyncio.sleep(2 * HEARTBEAT_S)
        return set(peers)

    assert at_rest(sent, phase_s) == {member_name(7)}
