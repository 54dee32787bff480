"""The interval between compactions, in virtual time."""

import asyncio

import pytest

from pybernetes.services.apiserver.storage.compaction import CHECK_S, wait_one_interval
from tests.support.loop import simulate


@pytest.mark.parametrize(("mib_per_s", "expected_s"), [(0, 300), (0.9, 300), (3, 100), (30, 10)])
def test_interval_ends_early_after_300_mib_of_writes(mib_per_s, expected_s):
    async def main(rng):
        now_s = asyncio.get_running_loop().time
        await asyncio.sleep(1_000)  # earlier writes do not count
        started_s = now_s()
        await wait_one_interval(300, lambda: int(now_s() * mib_per_s * 2**20))
        return now_s() - started_s

    assert expected_s - 0.1 <= simulate(main, seed=1) <= expected_s + CHECK_S
