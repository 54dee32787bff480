"""The CPU time that enforcing 50 memory limits takes on a node without cgroups.

Run as root: .venv/bin/python tests/benchmarks/bench_memory_limits.py [--seconds N] [--rounds N]
docs/performance-methods.md has the method.
"""

import argparse
import time

from pybernetes.engine.shim.memory.readings import cpu_ns
from tests.benchmarks.results import record
from tests.support.data_histories.clusters import Cluster
from tests.support.memory_limits import cluster_of, container, create_pods, python, watcher_pids

PODS = 50
WARM_UP_S = 5
NEAR_THE_LIMIT = """
import os, time
heap = b'x' * (24 << 20)
os.fork()
while True:
    len(b'x' * (256 << 10))
    time.sleep(0.1)
"""
"""Two processes that share about 29 MiB, so that only their page tables show that they fit."""
WORKLOADS = {
    "idle": container(["sleep", "86400"], "32Mi"),
    "busy near their limit": container(python(NEAR_THE_LIMIT), "32Mi"),
}


def percent_of_a_core(pid: int, seconds: float) -> float:
    started_ns = time.monotonic_ns()
    before_ns = cpu_ns(pid)
    time.sleep(seconds)
    after_ns = cpu_ns(pid)
    if before_ns is None or after_ns is None:
        raise AssertionError("the watcher has exited")
    return 100 * (after_ns - before_ns) / (time.monotonic_ns() - started_ns)


def measure(cluster: Cluster, title: str, *, seconds: float, rounds: int) -> None:
    spec = {"containers": [WORKLOADS[title]]}
    create_pods(cluster, {f"pod-{number}": spec for number in range(PODS)})
    cluster.kubectl("wait", "pods", "--all", "--for=condition=Ready", "--timeout=100s")
    time.sleep(WARM_UP_S)
    (watcher_pid,) = watcher_pids(cluster)
    percents = [percent_of_a_core(watcher_pid, seconds) for _ in range(rounds)]
    phases = cluster.kubectl("get", "pods", "-o=jsonpath={..status.phase}").split()
    assert phases == ["Running"] * PODS, phases
    record(f"measuring the memory of {PODS} pods, {title}", "%", percents, transport="")
    cluster.kubectl("delete", "pods", "--all")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--seconds", type=float, default=10)
    parser.add_argument("--rounds", type=int, default=3)
    options = parser.parse_args()
    with cluster_of("rootless") as cluster:
        for title in WORKLOADS:
            measure(cluster, title, seconds=options.seconds, rounds=options.rounds)


if __name__ == "__main__":
    main()
