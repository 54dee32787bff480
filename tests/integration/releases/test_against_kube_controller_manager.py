"""Generated histories end with the same objects as on kube-controller-manager."""

import asyncio
import itertools
import subprocess
from contextlib import suppress
from pathlib import Path

import pytest

from tests.support.differential import cluster, histories
from tests.support.differential.compare import ATTEMPTS, Comparison, settled

pytestmark = [pytest.mark.invariant, pytest.mark.needs("kube-controller-manager", "etcd")]

THEMES = len(histories.THEMES)


def first_seed():
    """The commit's files choose it, so a rerun gets the same. Without git, it is 0."""
    with suppress(OSError, subprocess.CalledProcessError):
        command = ["git", "-C", Path(__file__).parent, "rev-parse", "HEAD^{tree}"]
        return int(subprocess.run(command, capture_output=True, check=True).stdout[:8], 16)
    return 0


def is_quick(seed):
    """Whether a history waits neither for PodGC's quarantine nor for a Job's long backoff."""
    theme, history = histories.generate(seed)
    accidents = [step for step in history if step.kind == "Pod" and step.body != 0]
    loses_node = any((step.verb, step.kind) == ("delete", "Node") for step in history)
    return not loses_node and (theme != "jobs" or len(accidents) < 2)


@pytest.mark.timeout(1200)  # it waits for Kubernetes' timers, and repeats a history with a race
async def test_controllers_reach_the_same_objects_as_those_of_kubernetes(tmp_path):
    async def report(seed):
        history = histories.generate(seed)[1]
        is_equal, outcome = await comparison.check(history)
        if not is_equal:  # a race with a step can favour one side in every attempt
            is_equal, outcome = await comparison.check(settled(history))
        lines = [f"seed {seed} differs:", *map(str, outcome.history), str(outcome.differences)]
        return "" if is_equal else "\n  ".join(lines) + "\n"

    start = first_seed()
    seeds = [next(filter(is_quick, itertools.count(start + i, THEMES))) for i in range(THEMES)]
    print(f"make differential SEEDS={','.join(map(str, seeds))}")  # also shown after a timeout
    assert len({histories.generate(seed)[0] for seed in seeds}) == THEMES
    async with cluster.both(tmp_path) as (ours, reference):
        comparison = Comparison(ours, reference, THEMES * ATTEMPTS)
        reports = "".join(await asyncio.gather(*map(report, seeds)))
    assert not reports, reports
