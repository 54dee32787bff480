"""Mutation tests: the simulation detects each deliberately injected bug.

The bugs are those of pysyncobj and likely regressions.
"""

import gc
from collections.abc import Callable
from typing import Any

import pytest

from pybernetes.services.store.core import watch
from pybernetes.services.store.member import leader_tasks
from pybernetes.services.store.raft import engine, journal, library, node, reads
from pybernetes.services.store.storage import markers, snapshots, wal
from tests.support import disk
from tests.support.simulated_store.run import Failed, run
from tests.support.simulated_store.truth import Violation

SEEDS = range(60)
FOUND_BY = {
    "votes_twice": 5,
    "reads_before_committing_in_its_term": 1,
    "reads_before_applying_the_read_index": 4,
    "renames_a_snapshot_before_fsync": 1,
    "keeps_lease_deadlines_after_election": 3,
}
"""Seeds known to expose a rare bug. They run first; the other seeds are a fallback."""

Patch = pytest.MonkeyPatch
Mutant = Callable[[Patch], None]
Engine: Any = engine.Engine


def mangled(name: str) -> str:
    return f"_SyncObj__{name}"


def acknowledges_before_fsync(patch: Patch) -> None:
    def release_ack(self: Any) -> None:
        if self._pending_ack is not None:
            leader, ack = self._pending_ack
            self._pending_ack = None
            self._send(leader, ack)

    patch.setattr(Engine, "_release_ack", release_ack)


def counts_leader_in_quorum_before_fsync(patch: Patch) -> None:
    add = journal.Journal.add

    def early(self: Any, command: bytes, index: int, term: int) -> None:
        add(self, command, index, term)
        self.synced_index = index

    patch.setattr(journal.Journal, "add", early)


def never_syncs_its_log(patch: Patch) -> None:
    patch.setattr(disk.SimFile, "sync", lambda self: None)


def votes_before_fsync(patch: Patch) -> None:
    def set_term(self: Any, term: int, vote: str | None) -> None:
        self._term = term
        self._vote = vote or ""
        self._record(wal.Record(wal.Kind.VOTE, 0, term, self._vote.encode()))

    patch.setattr(journal.Journal, "setCurrentTerm", set_term)


def votes_for_shorter_logs(patch: Patch) -> None:
    def on_request_vote(self: Any, peer: str, request: engine.RequestVote) -> None:
        _, index, term = self._journal[-1]
        longest = engine.RequestVote(
            request.term,
            max(request.last_index, index),
            max(request.last_term, term),
            request.is_pre_vote,
            request.is_transfer,
        )
        original(self, peer, longest)

    original = Engine._on_request_vote
    patch.setattr(Engine, "_on_request_vote", on_request_vote)


def commits_unmatched_entries(patch: Patch) -> None:
    original = Engine._on_append

    def on_append(self: Any, peer: str, append: engine.Append) -> None:
        original(self, peer, append)
        if append.term == self.term:
            self._on_commit(min(append.commit_index, self._journal.last_index))

    patch.setattr(Engine, "_on_append", on_append)


def votes_twice(patch: Patch) -> None:
    def on_request_vote(self: Any, peer: str, request: engine.RequestVote) -> None:
        if request.term == self.term and not self.is_leader:
            setattr(self, mangled("votedForNodeId"), None)
            self._journal._vote = ""  # or its assertion would stop the second vote
        original(self, peer, request)

    original = Engine._on_request_vote
    patch.setattr(Engine, "_on_request_vote", on_request_vote)
    patch.setattr(library, "ELECTION_S", (0.5, 0.51))  # so that several candidates run in one term


def reads_before_committing_in_its_term(patch: Patch) -> None:
    patch.setattr(Engine, "may_read", property(lambda self: self.is_leader))


def reads_before_applying_the_read_index(patch: Patch) -> None:
    def confirm(self: Any, index: int) -> None:
        original(self, 0)

    original = reads.Reads._confirm
    patch.setattr(reads.Reads, "_confirm", confirm)


def renames_a_snapshot_before_fsync(patch: Patch) -> None:
    def write(path: Any, file: Any, in_use: Any, data: bytes, is_sync: bool) -> None:
        file.write(data)

    patch.setattr(snapshots, "_write", write)


def duplicates_proposals(patch: Patch) -> None:
    original = node.Node._on_propose

    def on_propose(self: Any, peer: str, proposal: Any) -> None:
        original(self, peer, proposal)
        if proposal.sequence % 50 == 0:
            original(self, peer, proposal)

    patch.setattr(node.Node, "_on_propose", on_propose)


def drops_a_watch_event_during_catch_up(patch: Patch) -> None:
    original = watch.catch_up

    def catch_up(mvcc: Any, watcher: watch.Watcher) -> Any:
        return original(mvcc, watcher)[1:]

    patch.setattr("pybernetes.services.store.keyspace.watching.catch_up", catch_up)


def keeps_lease_deadlines_after_election(patch: Patch) -> None:
    async def round_(self: Any) -> None:
        self._lease_restart_term = self._store.node.engine.term
        await original(self)

    original = leader_tasks.LeaderTasks._round
    patch.setattr(leader_tasks.LeaderTasks, "_round", round_)


MUTANTS = [
    value
    for value in list(globals().values())
    if getattr(value, "__annotations__", {}).get("patch") is Patch
]


def fails(seed: int) -> bool:
    try:
        run(seed)
    except Failed as failure:
        cause = failure.__cause__
        print(f"seed {seed}: {cause!r}")
        if not isinstance(cause, (Violation, snapshots.BrokenSnapshot, markers.DataLost)):
            raise  # not a detected violation, so a bug in this test file
        return True
    finally:
        gc.collect()  # collect a failed run's open connections here, not in another test
    return False


@pytest.mark.filterwarnings("ignore::pytest.PytestUnraisableExceptionWarning")
@pytest.mark.parametrize("mutant", MUTANTS, ids=lambda mutant: mutant.__name__)
@pytest.mark.long
def test_simulation_detects_mutant(mutant: Mutant, monkeypatch: Patch) -> None:
    mutant(monkeypatch)
    first = FOUND_BY.get(mutant.__name__, 0)
    assert any(fails(seed) for seed in (first, *SEEDS)), f"{len(SEEDS)} seeds noticed nothing"
