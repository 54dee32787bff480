"""A single Raft engine for unit tests: the test plays its peers, its disk and its clock."""

import random

from pybernetes.services.store.raft.engine import Engine
from pybernetes.services.store.raft.journal import Entry
from pybernetes.services.store.raft.library import ELECTION_MAX_S
from pybernetes.services.store.raft.messages import Ack, Append, Message, Vote

from .fake_journal import FakeJournal


class EngineHarness:
    """The member `a`, with a record of the messages that it sends."""

    def __init__(self, *voters: str, learners: tuple[str, ...] = (), term: int = 0) -> None:
        self.now_s = 1_000.0
        self.journal = FakeJournal()
        self.journal.setCurrentTerm(term, None)
        self.sent: list[tuple[str, Message]] = []
        self.rounds: list[int] = []
        self.snapshots_needed: list[str] = []
        self.voters = ("a", *voters)
        self.learners = learners
        self.start()

    def start(self) -> None:
        """Start the engine on the journal."""
        self.engine = Engine(
            "a",
            self.voters[1:],
            self.journal,  # type: ignore[arg-type]
            self,
            self.send,
            applied=1,
            now_s=lambda: self.now_s,
            rng=random.Random(1),
        )
        self.engine.configure(self.voters, self.learners)

    def send(self, peer: str, message: Message) -> bool:
        """Record the message."""
        self.sent.append((peer, message))
        return True

    def on_leader(self) -> None:
        """Do nothing."""

    def on_commit(self) -> None:
        """Do nothing."""

    def on_round(self, round: int) -> None:
        """Record the confirmed read round."""
        self.rounds.append(round)

    def on_stored(self, entries: list[Entry]) -> None:
        """Do nothing."""

    def on_snapshot_needed(self, peer: str) -> None:
        """Record the peer that needs a snapshot."""
        self.snapshots_needed.append(peer)

    def receive(self, peer: str, message: Message) -> list[Message]:
        """Deliver a message from a peer; return the replies to that peer."""
        self.sent.clear()
        self.engine.on_message(peer, message)
        return [reply for to, reply in self.sent if to == peer]

    def fill_log(self, *terms: int) -> None:
        """Append durable entries with these terms, starting at index 2."""
        for term in terms:
            self.journal.add(b"\0x", self.journal.last_index + 1, term)
        self.journal.sync(1_000)

    def expire_election_timeout(self) -> None:
        """Advance the clock past the election timeout."""
        self.now_s += ELECTION_MAX_S + 0.01
        self.engine.tick()

    def sent_indexes(self, peer: str) -> list[list[int]]:
        """Return the indexes sent to a peer since the last call, by message."""
        appends = [
            message for to, message in self.sent if to == peer and isinstance(message, Append)
        ]
        self.sent.clear()
        return [[index for _, index, _ in append.entries] for append in appends]

    def become_candidate(self, *voters: str) -> None:
        """Become a candidate with PreVotes from these voters."""
        self.expire_election_timeout()
        for voter in voters:
            self.engine.on_message(voter, Vote(self.engine.term + 1, is_pre_vote=True))

    def become_leader(self, *voters: str) -> None:
        """Become leader with votes from these voters."""
        self.become_candidate(*voters)
        for voter in voters:
            self.engine.on_message(voter, Vote(self.engine.term, is_pre_vote=False))
        assert self.engine.is_leader
        self.sync()

    def sync(self) -> None:
        """Make the log durable."""
        self.journal.sync(1_000)
        self.engine.on_synced()

    def receive_ack(
        self, peer: str, index: int, *, term: int | None = None, round: int = 0
    ) -> None:
        """Deliver a follower's acknowledgement of all entries up to `index`."""
        ack_term = self.engine.term if term is None else term
        self.engine.on_message(peer, Ack(ack_term, index + 1, True, round))


def follower(*terms: int, term: int) -> EngineHarness:
    """Return a follower of `b` in `term`, whose log entries have the given terms."""
    one = EngineHarness("b", "c")
    one.fill_log(*terms)
    one.receive("b", Append(term, 1, 0, [], 1, 0))
    return one
