"""When the journal reports that entries are durable."""

import asyncio
import random
from collections.abc import Callable
from pathlib import Path

import pytest

from pybernetes.services.store.raft.journal import Journal
from tests.support.disk import Medium
from tests.support.loop import simulate


def reports_after(action: Callable[[Journal], object], latency_s: float = 0.0) -> list[int]:
    """Add entry 2 and act at once; return the synced index of each report."""

    async def main(rng: random.Random) -> list[int]:
        journal = Journal(Medium(rng).mount(), Path("/wal"))
        journal._thread.latency_s = latency_s  # type: ignore[misc]
        reports: list[int] = []
        journal.on_synced = lambda: reports.append(journal.synced_index)
        writer = asyncio.create_task(journal.run())
        await asyncio.sleep(1)
        journal.add(b"\0x", 2, 1)
        action(journal)
        await asyncio.sleep(10)
        writer.cancel()
        return reports

    return simulate(main, seed=1)


def test_inline_write_does_not_trigger_an_empty_background_write() -> None:
    assert reports_after(Journal.write_inline) == [2]


@pytest.mark.parametrize(
    ("latency_s", "is_only_client", "is_inline"),
    [(0.0005, False, True), (0.003, False, False), (0.003, True, True), (0.05, True, False)],
)
def test_slower_syncs_block_the_event_loop_only_for_a_single_client(
    latency_s: float, is_only_client: bool, is_inline: bool
) -> None:
    def write(journal: Journal) -> None:
        assert journal.write_inline(is_only_client=is_only_client) == is_inline

    assert reports_after(write, latency_s) == [2]


def test_entries_that_were_synced_with_a_vote_are_reported() -> None:
    assert reports_after(lambda journal: journal.setCurrentTerm(1, "a")) == [2]


@pytest.mark.parametrize(
    ("term", "vote", "error"),
    [(1, None, "term 1 follows 2"), (2, "c", "a second vote"), (2, None, "a second vote")],
)
def test_a_term_never_decreases_and_its_vote_never_changes(term, vote, error) -> None:
    async def main(rng: random.Random) -> tuple[int, str | None]:
        journal = Journal(Medium(rng).mount(), Path("/wal"))
        journal.setCurrentTerm(2, "b")
        with pytest.raises(AssertionError, match=error):
            journal.setCurrentTerm(term, vote)
        return journal.getCurrentTerm(), journal.getVotedForNodeId()

    assert simulate(main, seed=1) == (2, "b")
