"""Generated histories end with the same objects as on kube-controller-manager."""

import pytest

from tests.support.differential import histories
from tests.support.differential.__main__ import run

pytestmark = [pytest.mark.invariant, pytest.mark.needs("kube-controller-manager", "etcd")]

SEEDS = (0, 1, *range(3, 12), 14)
"""One of each theme. None waits for PodGC's quarantine or a Job's long backoff."""


@pytest.mark.timeout(600)  # it waits for Kubernetes' timers, and repeats a history with a race
async def test_controllers_reach_the_same_objects_as_those_of_kubernetes(tmp_path):
    assert len({histories.generate(seed)[0] for seed in SEEDS}) == len(histories.THEMES)
    reports = []
    assert await run(SEEDS, tmp_path, reports.append, shrinks=False) == 0, "\n".join(reports)
