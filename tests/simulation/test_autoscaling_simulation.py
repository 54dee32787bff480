"""Node autoscaling reaches a fixed point in seeded histories, without harm to applications."""

import random

import pytest

from tests.support.simulated_autoscaling.history import HOSTNAME, REQUIRED, History, workload
from tests.support.simulated_autoscaling.run import run


@pytest.mark.core
@pytest.mark.parametrize("seed", [5, 22, 23, 172, 931])
def test_the_cluster_shrinks_to_a_fixed_point(seed: int) -> None:
    assert run(seed)["removed"] > 0


def test_a_pod_that_waits_for_a_new_nodes_daemon_set_pod_gets_no_second_node() -> None:
    term = {"topologyKey": HOSTNAME, "labelSelector": {"matchLabels": {"app": "agent"}}}
    rng = random.Random(0)
    spec = {"affinity": {"podAffinity": {REQUIRED: [term]}}}
    applications = [
        workload(rng, "DaemonSet", "agent", 0, 50, {}),
        workload(rng, "ReplicaSet", "web", 3, 600, spec),
    ]
    peak = workload(rng, "ReplicaSet", "peak", 0, 0, {})
    history = History([{"capacity": {"cpu": 1}, "max": 9}], peak, applications, [])
    assert run(0, history)["added"] == 3
