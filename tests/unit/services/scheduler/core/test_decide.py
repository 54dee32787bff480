"""Scheduling decisions on small and large clusters."""

import random
import re
import subprocess
import sys

import pytest

from pybernetes.services.scheduler.config import Config
from pybernetes.services.scheduler.core.cluster import COLUMNS_MIN, Cluster
from pybernetes.services.scheduler.core.decide import decide
from pybernetes.services.scheduler.core.framework import PluginError, PodInfo
from pybernetes.services.scheduler.core.nominations import Nominations
from pybernetes.services.scheduler.profiles import profiles_of
from pybernetes.services.scheduler.settings import read
from tests.support.builders import node, pod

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


def decide_preferring(operator, value, *, node_count):
    cluster = Cluster()
    for number in range(node_count):
        cluster.set_node(node(f"node-{number}"))
    config = Config()
    (profile,) = profiles_of(config, read(None, config.release), cluster)
    expression = {"key": "size", "operator": operator, "values": [value]}
    terms = [{"weight": 1, "preference": {"matchExpressions": [expression]}}]
    affinity = {"nodeAffinity": {"preferredDuringSchedulingIgnoredDuringExecution": terms}}
    info = PodInfo.of(pod(affinity=affinity))
    return decide(info, profile, cluster, Nominations(cluster), random.Random(1))


@pytest.mark.parametrize("node_count", [2, COLUMNS_MIN])
@pytest.mark.parametrize(
    ("operator", "value", "error"),
    [
        ("In", "a b", 'values[0][size]: Invalid value: "a b": a valid label must be'),
        ("Gt", "1.5", "values[0]: Invalid value: \"1.5\": for 'Gt', 'Lt' operators"),
    ],
)
def test_an_invalid_preference_fails_only_a_choice_among_nodes(operator, value, error, node_count):
    message = f'running PreScore plugin "NodeAffinity": [0].matchExpressions[0].{error}'
    with pytest.raises(PluginError, match=re.escape(message)):
        decide_preferring(operator, value, node_count=node_count)
    assert decide_preferring(operator, value, node_count=1).node == "node-0"
    assert decide_preferring(operator, "4", node_count=node_count).node
