"""Pod churn while the node agent is killed leaks nothing and does not disturb other pods."""

import asyncio
from pathlib import Path

import pytest

from tests.support import pod_churn
from tests.support.local_cluster import LocalCluster, running
from tests.support.pod_churn import Churn


@pytest.mark.timeout(240)
@pytest.mark.needs("busybox")
@pytest.mark.parametrize("runtime", ["process", pytest.param("docker", marks=pytest.mark.docker)])
def test_pod_churn_with_agent_crashes_leaks_nothing(
    runtime: str, kubectl: None, tmp_path: Path
) -> None:
    churn = Churn(pods=24, concurrency=12, kill_every_s=1.0)
    with running(LocalCluster(tmp_path / "cluster", runtime=runtime)) as cluster:
        outcome = asyncio.run(pod_churn.run(cluster, churn))
    assert (outcome.leaked, outcome.failures, outcome.restarts) == ([], [], 0)
    assert outcome.kills > 0
    assert outcome.reached > 0
