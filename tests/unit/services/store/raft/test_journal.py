"""When the journal reports that entries are durable."""

import asyncio
import random
from collections.abc import Callable
from pathlib import Path

from pybernetes.services.store.raft.journal import Journal
from tests.support.disk import Medium
from tests.support.loop import simulate


def reports_after(action: Callable[[Journal], object]) -> list[int]:
    """Add entry 2 on a fast disk and act at once; return the synced index of each report."""

    async def main(rng: random.Random) -> list[int]:
        journal = Journal(Medium(rng).mount(), Path("/wal"))
        journal._thread.is_fast = True  # type: ignore[misc]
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


def test_entries_that_were_synced_with_a_vote_are_reported() -> None:
    assert reports_after(lambda journal: journal.setCurrentTerm(1, "a")) == [2]
