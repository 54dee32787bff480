"""Benchmark scheduling decisions in process: 5,000 nodes with 30 pods each, no API server.

Run: .venv/bin/python tests/benchmarks/bench_scheduler.py [--nodes 5000]    (about 30 seconds)

Each pod is assumed on its node before the next decision. For each kind of pod, prints decisions per
CPU second and the p50, p99 and maximum latency.
"""

import argparse
import random
import statistics
import sys
import time
from collections.abc import Callable, Iterator
from typing import Any

from pybernetes.services.scheduler.core.cluster import Cluster
from pybernetes.services.scheduler.core.decide import decide
from pybernetes.services.scheduler.core.framework import PodInfo
from pybernetes.services.scheduler.core.nominations import Nominations
from pybernetes.services.scheduler.core.plugins.registry import default_profile
from pybernetes.services.scheduler.core.preemption import Preemption, PreemptionEvaluator
from pybernetes.services.scheduler.core.schedule import Assigned, Unschedulable
from tests.support import interpreter
from tests.support.builders import node, pod

HOST = "kubernetes.io/hostname"
ZONE = "topology.kubernetes.io/zone"
PODS_PER_NODE = 30
APPS = 200
SMALL = {"cpu": "100m", "memory": "100Mi"}
P99_MAX_MS = 20.0
"""The limit on the p99 latency of a decision."""

Spec = dict[str, Any]


def world(nodes: int) -> Cluster:
    """Return a cluster in four zones whose nodes have 30 pods of 200 applications."""
    cluster = Cluster()
    for number in range(nodes):
        name = f"node-{number}"
        labels = {HOST: name, ZONE: "abcd"[number % 4]}
        cluster.set_node(node(name, labels=labels, cpu="32", memory="64Gi"))
    for number in range(nodes * PODS_PER_NODE):
        app = f"app-{number % APPS}"
        node_name = f"node-{number % nodes}"
        cluster.set_pod(pod(f"old-{number}", labels={"app": app}, requests=SMALL, node=node_name))
    return cluster


def selector_for(app: str) -> Spec:
    return {"labelSelector": {"matchLabels": {"app": app}}}


def workloads() -> Iterator[tuple[str, int, Callable[[str], Spec]]]:
    """Yield the workloads: name, pod count and a function that builds the pod spec."""
    rule = "requiredDuringSchedulingIgnoredDuringExecution"
    yield "plain", 2000, lambda app: {}
    yield (
        "anti-affinity",
        1000,
        lambda app: {
            "affinity": {"podAntiAffinity": {rule: [{"topologyKey": HOST, **selector_for(app)}]}}
        },
    )
    for name, key in (("spread over zones", ZONE), ("spread over nodes", HOST)):
        yield (
            name,
            1000,
            lambda app, key=key: {
                "topologySpreadConstraints": [
                    {
                        "maxSkew": 2,
                        "topologyKey": key,
                        "whenUnsatisfiable": "DoNotSchedule",
                        **selector_for(app),
                    }
                ]
            },
        )
    yield "too large", 1000, lambda app: {"requests": {"cpu": "40"}}
    yield "no room", 300, lambda app: {"requests": {"cpu": "31"}}
    yield "preempting", 300, lambda app: {"requests": {"cpu": "30"}, "priority": 10}
    yield (
        "preempting, spread",
        300,
        lambda app: {
            "requests": {"cpu": "30"},
            "priority": 10,
            "topologySpreadConstraints": [
                {
                    "maxSkew": 2,
                    "topologyKey": HOST,
                    "whenUnsatisfiable": "DoNotSchedule",
                    **selector_for(app),
                }
            ],
        },
    )


def report(name: str, spent_s: list[float]) -> float:
    """Print decision latencies; return the p99 in milliseconds."""
    p50, p99 = (statistics.quantiles(spent_s, n=100)[index] * 1e3 for index in (49, 98))
    rate = len(spent_s) / sum(spent_s)
    worst = max(spent_s) * 1e3
    print(f"{name:22}{rate:6.0f}/s   p50{p50:7.2f} ms   p99{p99:7.2f} ms   most{worst:7.1f} ms")
    return p99


def main() -> int:
    """Print the results; fail if a p99 exceeds the limit."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--nodes", type=int, default=5000)
    nodes = parser.parse_args().nodes
    print(f"# {interpreter.machine()}; {nodes} nodes, {nodes * PODS_PER_NODE} pods")
    cluster = world(nodes)
    rng = random.Random(1)
    profile = default_profile(cluster)
    nominations = Nominations(cluster)
    preempting = PreemptionEvaluator(cluster, nominations, rng)
    worst = 0.0
    for name, count, spec in workloads():
        spent_s = []
        for number in range(count):
            app = f"app-{rng.randrange(APPS)}"
            fields = {"requests": SMALL} | spec(app)
            info = PodInfo.of(pod(f"{name}-{number}", labels={"app": app}, **fields))
            before = time.process_time()
            decision = decide(info, profile, cluster, nominations, rng)
            if isinstance(decision, Assigned):
                cluster.assume(info, decision.node)
            else:
                assert decision.message
                preemption = preempting.choose(info, decision, profile)
            spent_s.append(time.process_time() - before)
            if isinstance(decision, Unschedulable) and isinstance(preemption, Preemption):
                for victim in preemption.victims:
                    cluster.remove_pod(victim.uid)
                cluster.assume(info, preemption.node)
        worst = max(worst, report(name, spent_s))
    return int(worst > P99_MAX_MS)


if __name__ == "__main__":
    sys.exit(main())
