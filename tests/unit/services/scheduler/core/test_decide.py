"""Scheduling decisions on small and large clusters."""

import subprocess
import sys

import pytest

PROGRAM = """
import random, sys
from pybernetes.services.scheduler.app import start
from pybernetes.services.scheduler.core.cluster import COLUMNS_MIN, Cluster
from pybernetes.services.scheduler.core.decide import decide
from pybernetes.services.scheduler.core.framework import PodInfo
from pybernetes.services.scheduler.core.nominations import Nominations
from pybernetes.services.scheduler.core.plugins.registry import default_profile
from tests.support.builders import node, pod

cluster = Cluster()
for number in range(COLUMNS_MIN):
    cluster.set_node(node(f"node-{number}"))
    if number in (0, COLUMNS_MIN - 2, COLUMNS_MIN - 1):
        world = default_profile(cluster), cluster, Nominations(cluster), random.Random(1)
        found = decide(PodInfo.of(pod()), *world)
        print(len(found.totals), "numpy" in sys.modules)
"""


@pytest.mark.core
def test_only_large_clusters_need_numpy() -> None:
    done = subprocess.run([sys.executable, "-c", PROGRAM], capture_output=True, text=True)
    assert done.stdout.split("\n")[:3] == ["1 False", "99 False", "100 True"], done.stderr
