"""Randomized Raft safety tests: committed entries survive faults and membership changes."""

import pytest

from pybernetes.services.store.raft.messages import Append
from tests.support.simulated_store.engines import APPLIED_AT_ONCE, Change, Member, World

STEPS = 8_000
MEMBERS_MAX = 6

FAULTS = {
    "deliver": 60,
    "tick": 12,
    "sync": 12,
    "apply": 12,
    "propose": 8,
    "read": 2,
    "cut": 0.6,
    "heal": 1.2,
    "crash": 0.5,
    "restart": 2,
}
CHANGES = {"change": 12.0, "move": 0.2}


def step(world: World, kinds: dict[str, float]) -> None:
    """Perform one random event."""
    rng = world.rng
    names = world.names
    one, other = rng.sample(names, 2) if len(names) > 1 else (names[0], names[0])
    member = world.members[one]
    match rng.choices(list(kinds), list(kinds.values()))[0]:
        case "deliver":
            senders = [sender for (sender, to), sent in world.links.items() if sent and to == one]
            if senders:
                world.deliver(rng.choice(senders), one)
        case "tick":
            world.now_s += rng.uniform(0, 0.12)
            if member.is_up:
                member.engine.tick()
        case "sync" if member.is_up:
            world.sync(member, rng.randint(0, 3) or None)
        case "apply" if member.is_up:
            member.apply(rng.randint(1, APPLIED_AT_ONCE))
        case "cut" if one != other:
            world.cut.add(frozenset((one, other)))
            world.disconnect(one, other)
        case "heal":
            for pair in list(world.cut):
                world.cut.discard(pair)
                world.connect(*sorted(pair))
        case "crash" if member.is_up:
            world.crash(member)
        case "restart":
            world.notify_removed(one)
            world.restart(one)
        case kind:
            for leader in world.current_leaders():
                lead(world, leader, kind, other)
    for member in world.members.values():
        if member.is_up:
            world.check(member)


def lead(world: World, leader: Member, kind: str, other: str) -> None:
    """Perform an action on a leader."""
    match kind:
        case "propose":
            world.commands += 1
            leader.propose(b"\0%d" % world.commands)
        case "read" if leader.engine.may_read:
            highest = max(world.committed, default=0)
            world.rounds[leader.name, leader.engine.start_round()] = highest
        case "move" if other != leader.name:
            leader.engine.transfer(other)
        case "change":
            change(world, leader)


def change(world: World, leader: Member) -> None:
    """Add, promote or remove a member."""
    rng = world.rng
    members = leader.state.all()
    kind = rng.choice(("add", "learn", "promote", "remove", "remove"))
    if kind in ("add", "learn"):
        if len(members) < MEMBERS_MAX:
            leader.change(Change(kind, len(world.members) + 1))
    elif kind == "promote":
        learners = [member.id for member in members if member.is_learner]
        if learners and leader.engine.lag_of(f"{learners[0]:x}") < 10:
            leader.change(Change(kind, learners[0]))
    elif len(leader.state.voters()) > 2:
        leader.change(Change(kind, rng.choice(members).id))


@pytest.mark.sampled
@pytest.mark.parametrize("members", [3, 5])
@pytest.mark.parametrize(
    "seed", [*range(4), *(pytest.param(n, marks=pytest.mark.long) for n in range(4, 12))]
)
def test_committed_entries_survive_faults(seed: int, members: int) -> None:
    world = World(seed, members)
    for _ in range(STEPS):
        step(world, FAULTS)
    world.recover()
    world.assert_same_logs()
    assert len(world.committed) > 5


@pytest.mark.sampled
@pytest.mark.parametrize("members", [1, 3, 5])
@pytest.mark.parametrize("seeds", [range(3), pytest.param(range(3, 12), marks=pytest.mark.long)])
def test_committed_entries_survive_membership_changes(members: int, seeds: range) -> None:
    changes = 0
    for seed in seeds:
        world = World(seed, members)
        for _ in range(STEPS):
            step(world, FAULTS | CHANGES)
        world.recover()
        world.assert_same_logs()
        changes += len(world.in_effect) - 1
    assert changes >= len(seeds)


@pytest.mark.core
def test_same_seed_gives_the_same_history() -> None:
    histories = []
    for _ in range(2):
        world = World(7, 3)
        for _ in range(STEPS):
            step(world, FAULTS | CHANGES)
        world.recover()
        histories.append(world.committed)
    assert histories[0] == histories[1]


def test_entry_commits_only_when_a_quorum_has_synced_it() -> None:
    world = World(1, 3)
    world.recover()
    (leader,) = world.current_leaders()
    index = leader.engine.append(b"\0x")
    world.deliver_all()
    assert leader.engine.commit_index < index  # not synced on any member
    world.sync(leader)
    world.deliver_all()
    assert leader.engine.commit_index < index  # synced only on the leader
    follower = next(member for member in world.members.values() if member is not leader)
    world.sync(follower)
    world.deliver_all()
    assert leader.engine.commit_index == index


def test_partitioned_leader_steps_down_without_raising_its_term() -> None:
    world = World(2, 3)
    world.recover()
    (leader,) = world.current_leaders()
    others = [member for member in world.members.values() if member is not leader]
    for other in others:
        world.cut.add(frozenset((leader.name, other.name)))
        world.disconnect(leader.name, other.name)
    alone_since_s = world.now_s
    while leader.engine.is_leader:
        world.now_s += 0.02
        leader.engine.tick()
    assert world.now_s - alone_since_s < 0.7
    term = leader.engine.term
    for _ in range(100):  # the member's PreVotes fail, so its term does not change
        world.now_s += 0.05
        leader.engine.tick()
    assert leader.engine.term == term


def test_append_from_an_earlier_term_is_ignored() -> None:
    world = World(3, 3)
    world.recover()
    (leader,) = world.current_leaders()
    follower = next(member for member in world.members.values() if member is not leader)
    stale = Append(leader.engine.term - 1, 1, 0, [(b"\0evil", 2, 0)], 2, 0)
    before = list(follower.journal._entries)
    follower.engine.on_message(leader.name, stale)
    assert follower.journal._entries == before
