"""Raft engines without network or disk, under seeded faults and membership changes.

Messages are lost, delayed and dropped with their connection; members freeze, crash and restart from
their durable log; members are added, promoted and removed, and leadership is transferred.
Invariants after every step: committed entries never change and are the same everywhere; no term has
two leaders; a confirmed read round is up to date; and a member whose log has a membership change
has a configuration at most one change older.
"""

import random
from contextlib import suppress
from dataclasses import field

import msgspec

from pybernetes.primitives.dataclass import dataclass
from pybernetes.services.store.core.errors import StoreError
from pybernetes.services.store.core.members import Member as Described
from pybernetes.services.store.core.members import Members
from pybernetes.services.store.raft.engine import Engine
from pybernetes.services.store.raft.journal import Entry
from pybernetes.services.store.raft.membership import CHANGE, Batch, Membership, decode
from pybernetes.services.store.raft.messages import Message

from .fake_journal import FakeJournal

APPLIED_AT_ONCE = 4


class Change(msgspec.Struct, frozen=True, array_like=True):
    """A membership change in the simulated log."""

    kind: str
    id: int


@dataclass
class Member:
    """One member: its engine, its log and its view of the membership."""

    id: int
    world: World
    journal: FakeJournal
    engine: Engine = field(init=False)
    membership: Membership = field(init=False)
    state: Members = field(init=False)
    is_up: bool = False
    is_gone: bool = False

    @property
    def name(self) -> str:
        """The member's name in Raft."""
        return f"{self.id:x}"

    def start(self) -> None:
        """Start from the durable log, replaying it into a fresh state."""
        self.state = Members(self.world.first)
        self.engine = Engine(
            self.name,
            (),
            self.journal,  # type: ignore[arg-type]
            self,
            self.send,
            applied=1,
            now_s=lambda: self.world.now_s,
            rng=self.world.rng,
        )
        self.membership = Membership(self.engine, lambda: self.state.all())
        self.membership.begin(self.journal)  # type: ignore[arg-type]
        self.is_up = True

    def send(self, peer: str, message: Message) -> bool:
        """Send to another member."""
        return self.world.enqueue(self.name, peer, message)

    def on_leader(self) -> None:
        """Check that no term has two leaders."""
        if self.engine.is_leader:
            leader = self.world.leaders.setdefault(self.engine.term, self.name)
            assert leader == self.name, f"term {self.engine.term}: {leader} and {self.name} lead"

    def on_commit(self) -> None:
        """Like the real node, persist a membership change's commit before announcing it."""
        change = self.membership.newest_up_to(self.engine.commit_index)
        if change > self.journal.committed_index:
            self.journal.persist_commit(change)

    def on_round(self, round: int) -> None:
        """Check a read round that a quorum has confirmed."""
        self.world.note_round(self, round)

    def on_stored(self, entries: list[Entry]) -> None:
        """Pass stored entries to the membership tracker."""
        self.membership.on_stored(entries)

    def on_snapshot_needed(self, peer: str) -> None:
        """Fail: the log is never compacted, so no snapshot is needed."""
        raise AssertionError("nothing is ever forgotten here")

    def apply(self, limit: int) -> None:
        """Apply up to `limit` committed entries."""
        for _ in range(limit):
            entry = self.engine.take_committed()
            if entry is None:
                return
            command, index, _ = entry
            self.world.persist_commit(self.name, entry)
            if command[:1] != CHANGE:
                continue
            ((_, _, wanted),) = decode(command).batch.items
            self._change(msgspec.msgpack.decode(wanted, type=Change))
            self.world.note_members(index, self.state.all())
            self.membership.on_applied(index)
            if self.state.is_removed(self.id):
                self.is_gone = True
                self.is_up = False
                return
        self.engine.send_commit()

    def _change(self, change: Change) -> None:
        with suppress(StoreError):
            match change.kind:
                case "add" | "learn":
                    is_learner = change.kind == "learn"
                    self.state.add(change.id, url(change.id), is_learner=is_learner)
                    self.state.publish(change.id, f"m{change.id}", ())
                case "promote":
                    self.state.promote(change.id)
                case "remove":
                    self.state.remove(change.id)

    def propose(self, command: bytes) -> None:
        """As the leader, append a command unless a leadership transfer is in progress."""
        if self.engine.transferee is None:
            self.engine.append(command)

    def change(self, change: Change) -> None:
        """As the leader, propose a membership change if allowed; self-removal transfers instead."""
        if self.engine.transferee is not None or not self.membership.may_change():
            return
        if change == Change("remove", self.id):
            successor = self.engine.successor()
            if successor is not None:
                self.engine.transfer(successor)
            return
        batch = Batch(0, [("", 0, msgspec.msgpack.encode(change))])
        self.engine.append(self.membership.encode(batch))


def url(id: int) -> tuple[str, ...]:
    """Return the peer URLs of a member."""
    return (f"http://10.0.0.{id}:2380",)


class World:
    """All members, the network between them, and the invariant checks."""

    def __init__(self, seed: int, members: int) -> None:
        self.rng = random.Random(seed)
        self.now_s = 1_000.0
        self.first = tuple(Described(id, f"m{id}", url(id)) for id in range(1, members + 1))
        self.links: dict[tuple[str, str], list[Message]] = {}
        self.cut: set[frozenset[str]] = set()
        self.leaders: dict[int, str] = {}
        self.committed: dict[int, Entry] = {}
        self.in_effect: list[tuple[int, tuple[Described, ...]]] = [(1, self.first)]
        self.rounds: dict[tuple[str, int], int] = {}
        self.rounds_done = 0
        self.commands = 0
        self.members: dict[str, Member] = {}
        for member_info in self.first:
            self.join(member_info.id)

    @property
    def names(self) -> list[str]:
        """The names of all members that have not learned of their own removal."""
        return [name for name, member in self.members.items() if not member.is_gone]

    @property
    def newest(self) -> list[Member]:
        """The members in the latest committed configuration."""
        return [self.members[f"{member_info.id:x}"] for member_info in self.in_effect[-1][1]]

    def join(self, id: int) -> None:
        """Start a new member."""
        member = Member(id, self, FakeJournal())
        self.members[member.name] = member
        member.start()
        self._reconnect(member.name)

    # Network: one ordered connection per pair, until it is cut.

    def enqueue(self, sender: str, receiver: str, message: Message) -> bool:
        """Queue a message; return whether there is a connection."""
        if frozenset((sender, receiver)) in self.cut:
            return False
        if receiver not in self.members or not self.members[receiver].is_up:
            return False
        self.links.setdefault((sender, receiver), []).append(message)
        return True

    def deliver(self, sender: str, receiver: str) -> None:
        """Deliver the oldest message of a link."""
        queue = self.links.get((sender, receiver))
        member = self.members[receiver]
        if queue and member.is_up:
            member.engine.on_message(sender, queue.pop(0))

    def deliver_all(self) -> None:
        """Deliver messages, including replies, until none are left."""
        while any(queue for (_, to), queue in self.links.items() if self.members[to].is_up):
            for sender, receiver in list(self.links):
                self.deliver(sender, receiver)

    def disconnect(self, one: str, other: str) -> None:
        """Drop the in-flight messages between two members."""
        self.links.pop((one, other), None)
        self.links.pop((other, one), None)

    def connect(self, one: str, other: str) -> None:
        """Notify both members of a connection, if they can reach each other."""
        pair = (self.members[one], self.members[other])
        if frozenset((one, other)) not in self.cut and all(member.is_up for member in pair):
            pair[0].engine.on_connected(other)
            pair[1].engine.on_connected(one)

    def _reconnect(self, name: str) -> None:
        for other in self.names:
            if other != name:
                self.connect(name, other)

    # Invariants.

    def persist_commit(self, name: str, entry: Entry) -> None:
        """Check that a committed entry never changes and is the same on all members."""
        committed_entry = self.committed.setdefault(entry[1], entry)
        assert committed_entry == entry, (
            f"{name} commits {entry}, but {committed_entry} was committed"
        )

    def note_members(self, index: int, members: tuple[Described, ...]) -> None:
        """Record the configuration after a membership change."""
        if index > self.in_effect[-1][0]:
            self.in_effect.append((index, members))
            for member_info in members:
                if f"{member_info.id:x}" not in self.members:
                    self.join(member_info.id)
        assert (index, members) in self.in_effect

    def note_round(self, member: Member, round: int) -> None:
        """Check that a confirmed read round covers all entries committed before it started."""
        for (name, number), highest in list(self.rounds.items()):
            if name == member.name and number <= round:
                assert member.engine.commit_index >= highest, "a read would be stale"
                del self.rounds[name, number]
                self.rounds_done += 1

    def check(self, member: Member) -> None:
        """Check that a member is at most one configuration behind the changes in its log."""
        allowed = [members for _, members in self.in_effect]
        for at, (index, _) in enumerate(self.in_effect):
            if index == 1 or member.journal.term_at(index) == self.committed[index][2]:
                allowed = [members for _, members in self.in_effect[max(0, at - 1) :]]
        assert member.membership.in_effect in allowed, f"{member.name} is two changes behind"

    def current_leaders(self) -> list[Member]:
        """Return the running members that consider themselves leader."""
        up = [member for member in self.members.values() if member.is_up]
        return [member for member in up if member.engine.is_leader]

    def assert_same_logs(self) -> None:
        """Assert that all current members have the same committed entries."""
        first, *others = (member.journal for member in self.newest)
        last_committed = max(self.committed)
        for other in others:
            assert first.entries(2, last_committed - 1) == other.entries(2, last_committed - 1)

    # Member faults and recovery.

    def sync(self, member: Member, count: int | None = None) -> None:
        """Make `count` pending writes durable, or all of them."""
        member.journal.sync(count if count is not None else 1 << 30)
        member.engine.on_synced()

    def crash(self, member: Member) -> None:
        """Crash a member, keeping a random prefix of its unsynced writes."""
        member.journal.crash(self.rng.randint(0, member.journal.unwritten))
        member.is_up = False
        self.rounds = {at: index for at, index in self.rounds.items() if at[0] != member.name}
        for name in self.members:
            self.disconnect(member.name, name)

    def restart(self, name: str) -> None:
        """Start a member again, if it is down."""
        member = self.members[name]
        if not member.is_up and not member.is_gone:
            member.start()
            self._reconnect(name)

    def notify_removed(self, name: str) -> None:
        """Shut a member down if it has been removed."""
        member = self.members[name]
        if member not in self.newest:
            member.is_gone = True
            member.is_up = False

    def recover(self, within_s: float = 30) -> None:
        """Heal all faults, and assert that all members catch up within `within_s`."""
        for pair in list(self.cut):
            self.cut.discard(pair)
            self.connect(*sorted(pair))
        deadline_s = self.now_s + within_s
        while self.now_s < deadline_s:
            self.now_s += 0.02
            for name in self.names:
                self.restart(name)
                member = self.members[name]
                member.engine.tick()
                self.sync(member)
                member.apply(1 << 30)
                self.notify_removed(name)
            self.deliver_all()
            applied = {member.engine.applied_index for member in self.newest}
            if self.current_leaders() and applied == {max(self.committed, default=0)}:
                return
        raise AssertionError("they do not come together")
