"""Generated histories end with the same objects as on kube-controller-manager."""

import asyncio

import pytest

from tests.support.differential import cluster, histories
from tests.support.differential.compare import ATTEMPTS, Comparison

pytestmark = [pytest.mark.invariant, pytest.mark.needs("kube-controller-manager", "etcd")]

SEEDS = (0, 1, 14, 3, 4, 17, 6, 7, 20, 9, 10, 11)
"""One for each theme. They are fixed, so that no change meets a difference that it did not cause.

None waits for PodGC's quarantine or for a Job's long backoff. `make differential` tries new seeds.
"""


@pytest.mark.timeout(1200)  # it waits for Kubernetes' timers
async def test_controllers_reach_the_same_objects_as_those_of_kubernetes(tmp_path):
    async def report(seed):
        is_equal, outcome = await comparison.check_once(histories.generate(seed)[1])
        lines = [f"seed {seed} differs:", *map(str, outcome.history), str(outcome.differences)]
        return "" if is_equal else "\n  ".join(lines) + "\n"

    assert len({histories.generate(seed)[0] for seed in SEEDS}) == len(histories.THEMES)
    async with cluster.both(tmp_path) as (ours, reference):
        comparison = Comparison(ours, reference, len(SEEDS) * ATTEMPTS)
        reports = "".join(await asyncio.gather(*map(report, SEEDS)))
    assert not reports, reports
