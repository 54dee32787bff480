"""The effective membership as entries are stored, truncated, applied or replaced by a snapshot."""

from collections.abc import Iterable

import pytest

from pybernetes.services.store.core.members import Member
from pybernetes.services.store.raft.journal import Entry
from pybernetes.services.store.raft.membership import CHANGE, Batch, Membership, decode, member_name

EMPTY_BATCH = Batch(0, [])


def members(*ids: int, learner: int = 0) -> tuple[Member, ...]:
    return tuple(Member(id, f"m{id}", (f"http://10.0.0.{id}:1",), (), id == learner) for id in ids)


class FakeEngine:
    """The part of an engine that `Membership` uses."""

    def __init__(self) -> None:
        self.has_applied_in_own_term = True
        self.applied_index = 1
        self.voters: tuple[str, ...] = ()
        self.learners: tuple[str, ...] = ()

    def configure(self, voters: Iterable[str], learners: Iterable[str]) -> None:
        self.voters, self.learners = tuple(voters), tuple(learners)


class FakeJournal:
    """A journal with preloaded entries."""

    def __init__(self, entries: list[Entry]) -> None:
        self._entries = entries
        self.last_index = entries[-1][1] if entries else 1

    def entries(self, start: int, count: int) -> list[Entry]:
        return [entry for entry in self._entries if start <= entry[1] < start + count]


class Harness:
    """A `Membership` with a fake engine and applied state."""

    def __init__(self, *ids: int) -> None:
        self.engine = FakeEngine()
        self.state = members(*ids)
        self.notifications: list[tuple[Member, ...]] = []
        self.membership = Membership(self.engine, lambda: self.state)  # type: ignore[arg-type]
        self.membership.on_members = self.notifications.append

    def begin(self, *entries: Entry) -> None:
        self.membership.begin(FakeJournal(list(entries)))  # type: ignore[arg-type]

    def apply(self, index: int, *ids: int) -> None:
        """Simulate applying an entry that results in the given members."""
        self.engine.applied_index = index
        self.state = members(*ids)
        self.membership.on_applied(index)

    @property
    def ids(self) -> list[int]:
        return [member.id for member in self.membership.in_effect]


def change(index: int, *base: int, term: int = 1) -> Entry:
    """Return a change entry that was appended while `base` was in effect."""
    world = Harness(*base)
    world.begin()
    return world.membership.encode(EMPTY_BATCH), index, term


def regular_entry(index: int, term: int = 1) -> Entry:
    return b"\0x", index, term


@pytest.fixture
def world() -> Harness:
    world = Harness(1, 2, 3)
    world.begin()
    return world


def test_learners_are_not_configured_as_voters(world: Harness) -> None:
    world.state = members(1, 2, 3, 10, learner=10)
    world.membership.on_applied(2)
    assert world.engine.voters == ("1", "2", "3")
    assert world.engine.learners == ("a",) == (member_name(10),)


def test_change_entry_records_the_previous_members() -> None:
    command, _, _ = change(2, 1, 2)
    assert command[:1] == CHANGE
    assert decode(command).members == members(1, 2)


def test_change_takes_effect_when_applied_not_when_stored(world: Harness) -> None:
    world.membership.on_stored([change(2, 1, 2, 3)])
    assert world.ids == [1, 2, 3]
    world.apply(2, 1, 2, 3, 4)
    assert world.ids == [1, 2, 3, 4]


def test_storing_a_later_change_adopts_its_recorded_members(world: Harness) -> None:
    """Regardless of apply lag, no member is two membership changes behind a member that has applied
    the change.
    """
    world.membership.on_stored([change(2, 1, 2, 3), regular_entry(3), change(4, 1, 2, 3, 4)])
    assert world.ids == [1, 2, 3, 4]
    world.apply(2, 1, 2, 3, 4)
    assert world.ids == [1, 2, 3, 4]
    world.apply(4, 1, 2, 3, 4, 5)
    assert world.ids == [1, 2, 3, 4, 5]


def test_applying_an_earlier_change_does_not_revert_a_later_one(world: Harness) -> None:
    world.membership.on_stored(
        [change(2, 1, 2, 3), change(3, 1, 2, 3, 4), change(4, 1, 2, 3, 4, 5)]
    )
    world.apply(2, 1, 2, 3, 4)
    assert world.ids == [1, 2, 3, 4, 5]


def test_the_next_change_waits_until_the_last_one_is_applied(world: Harness) -> None:
    assert world.membership.may_change()
    world.membership.on_stored([change(2, 1, 2, 3)])
    assert not world.membership.may_change()
    world.apply(2, 1, 2, 3, 4)
    assert world.membership.may_change()


def test_rejected_change_does_not_block_the_next(world: Harness) -> None:
    world.membership.on_stored([change(2, 1, 2, 3)])
    world.membership.on_applied(2)  # the members are unchanged
    assert world.membership.may_change()
    assert world.ids == [1, 2, 3]


def test_leader_must_apply_an_entry_of_its_term_before_a_change(world: Harness) -> None:
    world.engine.has_applied_in_own_term = False
    assert not world.membership.may_change()


def test_restart_recovers_the_latest_membership_change_from_the_log() -> None:
    world = Harness(1, 2, 3)
    world.begin(regular_entry(2), change(3, 1, 2, 3), change(4, 1, 2, 3, 4), regular_entry(5))
    assert world.ids == [1, 2, 3, 4]
    assert not world.membership.may_change()
    world.apply(4, 1, 2, 3, 4, 5)
    assert world.membership.may_change()


def test_restart_ignores_applied_changes() -> None:
    world = Harness(1, 2, 3, 4)
    world.engine.applied_index = 3
    world.begin(change(3, 1, 2, 3), regular_entry(4))
    assert world.ids == [1, 2, 3, 4]
    assert world.membership.may_change()


def test_truncated_change_is_discarded(world: Harness) -> None:
    world.membership.on_stored([regular_entry(2), change(3, 1, 2, 3)])
    world.membership.on_stored([regular_entry(3, term=2)])
    assert world.membership.may_change()
    assert world.ids == [1, 2, 3]


def test_truncation_keeps_earlier_changes(world: Harness) -> None:
    """Otherwise applying an even earlier entry would revert two changes."""
    earlier = [change(2, 1, 2, 3), change(3, 1, 2, 3, 4)]
    world.membership.on_stored([*earlier, change(4, 1, 2, 3, 4, 5)])
    world.membership.on_stored([regular_entry(4, term=2)])
    assert not world.membership.may_change()
    world.apply(2, 1, 2, 3, 4)
    assert world.ids == [1, 2, 3, 4, 5]
    world.apply(3, 1, 2, 3, 4, 5)
    assert world.membership.may_change()


def test_new_change_can_replace_a_truncated_one(world: Harness) -> None:
    world.membership.on_stored([change(2, 1, 2, 3)])
    world.membership.on_stored([change(2, 1, 2, 3, term=2)])
    assert not world.membership.may_change()
    world.apply(2, 1, 2)
    assert world.membership.may_change()
    assert world.ids == [1, 2]


def test_snapshot_overrides_a_later_change_in_the_discarded_log(world: Harness) -> None:
    world.membership.on_stored([change(100, 1, 2, 3)])
    world.engine.applied_index = 90
    world.state = members(3, 4, 5)
    world.membership.on_log_replaced()
    assert world.ids == [3, 4, 5]
    assert world.engine.voters == ("3", "4", "5")
    assert world.membership.may_change()


def test_joining_member_starts_with_no_effective_members() -> None:
    world = Harness()
    world.begin()
    assert world.ids == [] == world.notifications
    assert world.engine.voters == ()


def test_published_attributes_take_effect_after_a_pending_change(world: Harness) -> None:
    world.notifications.clear()
    world.membership.on_stored([change(2, 1, 2, 3)])
    world.state = (Member(1, "renamed", ("http://10.0.0.1:1",)), *members(2, 3))
    world.membership.on_applied(1)
    assert world.notifications == []
    world.membership.on_applied(2)
    assert world.notifications == [world.state]
