"""The node autoscaler: the time to a new real node, and to hundreds of simulated ones.

Usage: bench_autoscaler.py [PODS] [--baseline CHECKOUT] [--rounds N]

With a baseline, which needs its own .venv (`make setup`), the two take turns with simulated nodes.
"""

import argparse
import asyncio
import statistics
import tempfile
import time
from functools import partial
from pathlib import Path

from scale_load import NAMESPACE, POLL_S, CpuUsage, deployment, rolled_out

from pybernetes.api.apps_v1 import Deployment
from pybernetes.api.core_v1 import Node, Pod
from pybernetes.client.connect import connect
from pybernetes.client.objects import ObjectsClient
from tests.benchmarks.results import compare_with_baseline
from tests.support.local_cluster import PYBERNETES, LocalCluster

ROUNDS = 5
PODS = 10_000
PODS_PER_NODE = 20


async def real(cluster: LocalCluster) -> None:
    """Create pods that each need a whole node, one after the other."""
    container = {"name": "main", "image": "shell:1", "command": ["sleep", "900"]}
    spec = {"containers": [{**container, "resources": {"requests": {"cpu": "1"}}}]}
    async with connect(cluster.kubeconfig) as client:

        async def start(name: str) -> float:
            started_s = time.monotonic()
            await client.create(Pod, {"metadata": {"name": name}, "spec": spec}, NAMESPACE)
            while (await client.get(Pod, name, NAMESPACE)).status.phase != "Running":  # noqa: ASYNC110
                await asyncio.sleep(POLL_S / 5)
            return time.monotonic() - started_s

        await start("first")
        before = CpuUsage.now(cluster)
        times = [await start(f"pod-{number}") for number in range(ROUNDS)]
    print(f"Pending to Running on a new node: median {statistics.median(times):.2f} s,", end=" ")
    print(f"max {max(times):.2f} s; CPU each: {CpuUsage.now(cluster).since(before, each=ROUNDS)}")


async def _node_count(client: ObjectsClient) -> int:
    conditions = (each for x in (await client.list(Node)).items for each in x.status.conditions)
    return sum((each.type, each.status) == ("Ready", "True") for each in conditions)


def configure(file: Path, maximum: int) -> None:
    file.write_text(f"nodes: [{{max: {maximum}, capacity: {{cpu: {10 * PODS_PER_NODE}m}}}}]")


async def simulated(cluster: LocalCluster, file: Path, pods: int, *, is_compared: bool) -> float:
    """Create pods while the group's maximum is zero, then raise it; return the time to Ready."""
    needed = pods // PODS_PER_NODE
    async with connect(cluster.kubeconfig, timeout_s=60) as client:
        await client.create(Deployment, deployment("web", pods), NAMESPACE)
        while (await client.get(Deployment, "web", NAMESPACE)).status.replicas < pods:  # noqa: ASYNC110
            await asyncio.sleep(5 * POLL_S)
        before = CpuUsage.now(cluster)
        started_s = time.monotonic()

        def report(what: str) -> float:
            elapsed_s = time.monotonic() - started_s
            cpu = CpuUsage.now(cluster).since(before, each=1)
            print(f"{what} after {elapsed_s:.1f} s; CPU: {cpu}", flush=True)
            return elapsed_s

        configure(file, 2 * needed)
        while await _node_count(client) < needed:  # noqa: ASYNC110
            await asyncio.sleep(5 * POLL_S)
        ready_s = report(f"{pods} pending pods have their {needed} Ready nodes")
        if not is_compared:
            await rolled_out(client, "web")
            report(f"They run on {await _node_count(client)} nodes")
        return ready_s


def simulated_s(program: Path, pods: int, *, is_compared: bool) -> float:
    with tempfile.TemporaryDirectory() as directory:
        cluster = LocalCluster(Path(directory, "simulated"), nodes=0, program=program)
        configure(file := Path(directory, "groups.yaml"), 0)
        try:
            cluster.up(f"--simulated-config={file}")
            return asyncio.run(simulated(cluster, file, pods, is_compared=is_compared))
        finally:
            cluster.down()


def compare(baseline: Path, pods: int, rounds: int) -> None:
    measure = partial(simulated_s, pods=pods, is_compared=True)
    pairs = [
        (measure(PYBERNETES), measure(baseline / ".venv/bin/pybernetes")) for _ in range(rounds)
    ]
    title = f"time to add nodes for {pods:,} pending pods"
    compare_with_baseline(title, "s", *zip(*pairs, strict=True))


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("pods", nargs="?", type=int, default=PODS)
    parser.add_argument("--baseline", type=Path, metavar="CHECKOUT")
    parser.add_argument("--rounds", type=int, default=3)
    arguments = parser.parse_args()
    if arguments.baseline:
        compare(arguments.baseline.resolve(), arguments.pods, arguments.rounds)
        return
    with tempfile.TemporaryDirectory() as directory:
        cluster = LocalCluster(Path(directory, "real"))
        try:
            cluster.up("--node-cpu=1", f"--max-nodes={ROUNDS + 1}")
            asyncio.run(real(cluster))
        finally:
            cluster.down()
    simulated_s(PYBERNETES, arguments.pods, is_compared=False)


if __name__ == "__main__":
    main()
