"""The adapter for pysyncobj 0.3.17: the only module that imports it or names its private members.

pysyncobj is a Raft library. It runs elections, grants votes, appends commands, builds and matches
AppendEntries, advances the commit index and deposes a leader without a quorum. It expects to own
its log, sockets and clock, and this module substitutes ours:

- The log: before each call, `_expose` copies a slice of our journal into the list that pysyncobj
  takes for its whole log. The choice of that slice limits what it can send, delete or commit.
- Messages: `_receive` turns ours into its dictionaries, and `_translate` does the reverse.
- The clock and randomness: its module globals are redirected to `caller`.

For example, `_send_entries(peer, 7, 9)` exposes only the entries 7 to 9. pysyncobj then sends all
that it sees after entry 7, and so builds one AppendEntries with 8 and 9, however long the log is.

`engine.Engine` subclasses `Library`, calls its underscored methods and filters its messages.
"""

import math
import random
import sys
import threading
from collections.abc import Callable
from functools import lru_cache
from typing import Any

from pysyncobj import SyncObj, SyncObjConf, syncobj
from pysyncobj.node import Node
from pysyncobj.poller import Poller
from pysyncobj.transport import Transport

from .host import Host
from .journal import Entry, Journal
from .messages import Ack, Append, Message, RequestVote, TimeoutNow, Vote

HEARTBEAT_S = 0.1
ELECTION_MIN_S = 0.5
ELECTION_MAX_S = 1.0
ELECTION_S = (ELECTION_MIN_S, ELECTION_MAX_S)
"""The range from which each election timeout is drawn."""

_STATE = syncobj._RAFT_STATE


class _Caller(threading.local):
    """The clock and random generator of the member that calls pysyncobj in this thread.

    pysyncobj reads both from globals, and members may run in several threads of one process.
    """

    now_s: Callable[[], float] = staticmethod(syncobj.monotonicTime)
    random: Callable[[], float] = staticmethod(syncobj.random.random)


# Replace the two globals through which pysyncobj reads the time and random numbers.
caller = _Caller()
syncobj.monotonicTime = lambda: caller.now_s()
syncobj.random = caller


class _Node(int, Node):  # type: ignore[misc]
    """A member as pysyncobj knows it. A member's name is its ID in hexadecimal.

    The class is also an int, so that it hashes as that ID. String hashes differ between processes,
    which would make the order of pysyncobj's sets, and so of its messages, differ too.
    """

    def __new__(cls, name: str) -> _Node:
        return super().__new__(cls, name, 16)


_node = lru_cache(maxsize=256)(_Node)


class _NoPoller(Poller):  # type: ignore[misc]
    def poll(self, timeout: float) -> None:
        """Do nothing: the event loop owns the sockets."""


class _Log(list[Entry]):
    """The slice of our journal that pysyncobj sees in one call. Writes go on to the journal.

    pysyncobj calls these methods, which is why they have its names.
    """

    def __init__(
        self,
        journal: Journal,
        host: Host,
        on_commit: Callable[[int], None],
        truncate: Callable[[int], None],
    ) -> None:
        self._journal = journal
        self._host = host
        self._truncate = truncate
        self.setCurrentTerm = journal.setCurrentTerm
        self.setRaftCommitIndex = on_commit

    def add(self, command: bytes, index: int, term: int) -> None:
        self._journal.add(command, index, term)
        self.append((command, index, term))
        self._host.on_stored(self[-1:])

    def deleteEntriesFrom(self, position: int) -> None:
        _, index, _ = self[position]
        self._truncate(index)
        del self[position:]

    def onOneSecondTimer(self) -> None:
        """Do nothing: the journal syncs after every write."""


class _SyncObj(SyncObj):  # type: ignore[misc]
    """One member's instance of pysyncobj, exported as `Library`.

    Python rewrites `self.__x` to `self._SyncObj__x` both in this class and in `SyncObj`, as it
    ignores leading underscores of a class name. That is how we reach pysyncobj's private members.
    So every `self.__camelCase` below is pysyncobj's. Most are named as in the Raft paper; the
    exception is `__noopIDx`, the index of the empty entry with which a leader starts its term.
    """

    # The subclass supplies these.
    _on_election_timeout: Callable[[], bool]  # returns whether to start an election
    _send_heartbeats: Callable[[], None]  # calls `_send_entries` for every follower
    _on_outgoing: Callable[[str, Message], None]  # sends or defers a pysyncobj message

    def __init__(
        self,
        name: str,
        journal: Journal,
        host: Host,
        applied: int,
        now_s: Callable[[], float],
        rng: random.Random,
    ) -> None:
        self.name = name
        self._journal = journal
        self._host = host
        self._now_s = now_s
        self._rng = rng
        self.applied_index = applied
        self.commit_index = max(applied, journal.committed_index)
        self.is_leader = False
        self.is_candidate = False
        election_min_s, election_max_s = ELECTION_S
        settings = SyncObjConf(
            autoTick=False,
            pollerType="select",
            appendEntriesPeriod=HEARTBEAT_S,
            raftMinTimeout=election_min_s,
            raftMaxTimeout=election_max_s,
            leaderFallbackTimeout=ELECTION_MIN_S,
            appendEntriesBatchSizeBytes=sys.maxsize,  # a larger entry would be pickled
            logCompactionMinEntries=sys.maxsize,  # the store takes its own snapshots
            logCompactionMinTime=math.inf,
            onStateChanged=self._on_state,
        )
        transport = Transport(self, _node(name), ())
        transport.send = self._translate
        self._log = _Log(journal, host, on_commit=self._on_commit, truncate=self._truncate)
        self._expose(journal.last_index, journal.last_index)
        super().__init__(_node(name), (), settings, transport=transport)
        # pysyncobj has started with a log and a state of its own. Replace them with the journal's.
        self._poller = _NoPoller()
        self.__raftLog = self._log
        self.__raftCurrentTerm = journal.getCurrentTerm()
        self.__votedForNodeId = journal.getVotedForNodeId()
        self.__raftCommitIndex = self.commit_index

    # Private methods of pysyncobj that are overridden. Its tick calls them.

    def __connectedToAnyone(self) -> bool:
        # pysyncobj asks this just before it starts an election, which makes it the hook for
        # PreVote.
        return self._on_election_timeout()

    def __sendAppendEntries(self) -> None:
        self.__newAppendEntriesTime = self._now_s() + HEARTBEAT_S
        self._send_heartbeats()
        self._expose_durable()  # the tick that called us may go on to commit

    def __applyLogEntries(self) -> bool:
        return False  # pysyncobj would unpickle the commands; the store applies them itself

    # pysyncobj's state.

    @property
    def term(self) -> int:
        """The current term."""
        return self.__raftCurrentTerm

    @property
    def leader(self) -> str | None:
        """The current leader, if known."""
        return None if self.__raftLeader is None else str(self.__raftLeader.id)

    @property
    def may_read(self) -> bool:
        """Whether this member is the leader and has committed an entry of its own term."""
        return self.is_leader and self.commit_index >= self.__noopIDx

    @property
    def has_applied_in_own_term(self) -> bool:
        """Whether this member is the leader and has applied an entry of its own term."""
        return self.is_leader and self.applied_index >= self.__noopIDx

    def _match_index(self, peer: str) -> int:
        """Return the last index that a follower is known to have."""
        index: int = self.__raftMatchIndex.get(_node(peer), 0)
        return index

    def _progress(self, peer: str) -> tuple[int, int]:
        """Return a follower's match index and next index."""
        node = _node(peer)
        return self.__raftMatchIndex.get(node, 0), self.__raftNextIndex.get(node, 0)

    def _set_progress(self, peer: str, match_index: int, next_index: int) -> None:
        node = _node(peer)
        self.__raftMatchIndex[node] = match_index
        self.__raftNextIndex[node] = next_index

    def is_reachable(self, peer: str) -> bool:
        """Return whether a follower has responded recently."""
        responded_s: float = self.__lastResponseTime.get(_node(peer), -math.inf)
        return responded_s > self._now_s() - ELECTION_MAX_S

    def _set_members(self, voters: tuple[str, ...], learners: tuple[str, ...]) -> None:
        """Set the other members. pysyncobj calls learners read-only nodes."""
        self._quorum = len(voters) // 2 + 1
        existing: set[Any] = self.otherNodes | self.readonlyNodes
        self.__otherNodes = {_node(member) for member in voters if member != self.name}
        self.__readonlyNodes = {_node(member) for member in learners if member != self.name}
        for node in (self.__otherNodes | self.__readonlyNodes) - existing:
            self._set_progress(node.id, 0, self._journal.last_index + 1)
            self.__lastResponseTime[node] = self._now_s()

    def _election_in_s(self) -> float:
        """Return the seconds until the election timer expires."""
        return self.__raftElectionDeadline - self._now_s()

    def _reset_election_timer(self, *, is_due: bool = False) -> None:
        """Restart the election timer with a random timeout, or with `is_due` let it expire."""
        wait_s = -math.inf if is_due else self._rng.uniform(*ELECTION_S)
        self.__raftElectionDeadline = self._now_s() + wait_s

    def _become_follower(self, term: int) -> None:
        if term > self.term:
            self.__setCurrentTerm(term, None)
        self.__setState(_STATE.FOLLOWER)
        self.__raftLeader: Any = None
        self._reset_election_timer()

    def _on_state(self, old_state: int, state: int) -> None:
        """Handle pysyncobj's change between follower, candidate and leader."""
        self.is_leader = state == _STATE.LEADER
        self.is_candidate = state == _STATE.CANDIDATE
        # In every tick, a leader scans the log from `__raftCommitIndex` for entries to commit. Only
        # an entry of its own term can cause a commit, so a new leader starts at the end of the log.
        # Our own `commit_index` is not affected.
        self.__raftCommitIndex = self._journal.last_index if self.is_leader else self.commit_index
        if old_state == _STATE.LEADER:
            self._reset_election_timer()

    def _on_commit(self, index: int) -> None:
        if index > self.commit_index:
            self._set_commit(index)
            self._host.on_commit()

    def _set_commit(self, index: int) -> None:
        assert self.commit_index < index <= self._journal.last_index, (self.commit_index, index)
        if self.is_leader:
            assert self._journal.term_at(index) == self.term, f"entry {index} is of another term"
        self.commit_index = index
        self.__raftCommitIndex = max(self.__raftCommitIndex, index)

    def _truncate(self, index: int) -> None:
        assert not self.is_leader
        assert index > self.commit_index, f"entry {index} is committed"
        self._journal.truncate(index)

    # Calls into pysyncobj.

    def _expose(self, first: int, last: int) -> None:
        """Prepare a call: set the entries that pysyncobj sees, its clock and its generator."""
        self._log[:] = self._journal.span(first, last)
        caller.now_s = self._now_s
        caller.random = self._rng.random

    def _expose_last_entry(self) -> None:
        """Prepare a call in which pysyncobj only needs to know where the log ends."""
        self._expose(self._journal.last_index, self._journal.last_index)

    def _expose_durable(self) -> None:
        """Prepare a call that may commit, so that it can commit only what is on a quorum's disks.

        pysyncobj always counts the leader's own copy, even before fsync. So it is shown only the
        entries that the leader has synced, or that a quorum of followers has.
        """
        match_indexes = sorted([self.__raftMatchIndex[node] for node in self.__otherNodes])
        # The highest index that enough followers have to form a quorum without the leader.
        followers_quorum_index = (
            match_indexes[-self._quorum] if len(match_indexes) >= self._quorum else 0
        )
        first = self.__raftCommitIndex
        self._expose(first, max(first, self._journal.synced_index, followers_quorum_index))

    def _run_tick(self) -> None:
        """Start an election, or commit, check the quorum and send heartbeats, as is due."""
        if self.is_leader:
            self._expose_durable()
        else:
            self._expose_last_entry()
        self._onTick()

    def _append(self, command: bytes) -> None:
        """Queue a command as the leader, and run the step of the tick that appends it."""
        self._expose(self._journal.last_index, self._journal.last_index)
        # The step has a time limit, so a stall would leave the command queued: stop its clock.
        caller.now_s = lambda: 0.0
        self._applyCommand(command, None)
        self._checkCommandsToApply()

    def _send_entries(self, peer: str, previous: int, last: int) -> None:
        """Send one follower the entries after `previous`, up to `last`."""
        self._expose(previous, last)
        self.__connectedNodes = {_node(peer)}
        next_heartbeat_s = self.__newAppendEntriesTime  # keep the other followers' heartbeat timer
        super().__sendAppendEntries()
        self.__newAppendEntriesTime = next_heartbeat_s

    def _send_timeout_now(self, peer: str) -> None:
        """Send TimeoutNow to a follower, if it has the whole log."""
        self._expose_last_entry()
        self.transferLeadership(_node(peer))

    def _receive(self, peer: str, message: Append | Ack | RequestVote | Vote | TimeoutNow) -> None:
        """Pass a message to pysyncobj's handler."""
        first = last = self._journal.last_index  # the entries to expose
        fields: dict[str, Any]
        match message:
            case Append():
                fields = {
                    "type": "append_entries",
                    "prevLogIdx": message.previous_index,
                    "prevLogTerm": message.previous_term,
                    "entries": message.entries,
                    "commit_index": message.commit_index,
                }
                # pysyncobj deletes and commits all it sees after prevLogIdx. So expose that entry,
                # and the next one only if new entries are to replace it.
                first = min(message.previous_index, last)
                last = min(first + 1, last) if message.entries else first
            case Ack():
                fields = {
                    "type": "next_node_idx",
                    "next_node_idx": message.next_index,
                    "success": message.is_success,
                    # Makes the leader retry from `next_index`; 0 means that there is no such hint.
                    "reset": not message.is_success and message.next_index > 0,
                }
            case RequestVote():
                fields = {
                    "type": "request_vote",
                    "last_log_index": message.last_index,
                    "last_log_term": message.last_term,
                }
            case Vote():
                fields = {"type": "response_vote"}
            case TimeoutNow():
                fields = {"type": "timeout_now"}
        fields["term"] = message.term
        self._expose(first, last)
        self.__onMessageReceived(_node(peer), fields)

    def _translate(self, node: Any, fields: dict[str, Any]) -> None:
        """Convert a message that pysyncobj sends to our type, and pass it to `_on_outgoing`.

        pysyncobj has no ReadIndex rounds, so `read_round` is 0 here, and the subclass fills it in.
        """
        message: Message
        match fields["type"]:
            case "append_entries":
                message = Append(
                    self.term,
                    previous_index=fields["prevLogIdx"],
                    previous_term=fields["prevLogTerm"],
                    entries=fields["entries"],
                    commit_index=self.commit_index,
                    read_round=0,
                )
            case "next_node_idx":
                message = Ack(self.term, fields["next_node_idx"], fields["success"], read_round=0)
            case "request_vote":
                message = RequestVote(
                    self.term, fields["last_log_index"], fields["last_log_term"], is_pre_vote=False
                )
            case "response_vote":
                message = Vote(self.term, is_pre_vote=False)
            case "timeout_now":
                message = TimeoutNow(self.term)
        self._on_outgoing(node.id, message)


Library = _SyncObj
