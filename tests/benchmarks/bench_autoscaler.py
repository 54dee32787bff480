"""The node autoscaler: the time to a new real node, and to hundreds of simulated ones.

Usage: bench_autoscaler.py [PODS]
"""

import asyncio
import statistics
import sys
import tempfile
import time
from pathlib import Path

from scale_load import NAMESPACE, POLL_S, CpuUsage, deployment, rolled_out

from pybernetes.api.apps_v1 import Deployment
from pybernetes.api.core_v1 import Node, Pod
from pybernetes.client.connect import connect
from pybernetes.client.objects import ObjectsClient
from tests.support.local_cluster import LocalCluster, run

ROUNDS = 5
PODS = 10_000
PODS_PER_NODE = 20


async def real(cluster: LocalCluster) -> None:
    """Create pods that each need a whole node, one after the other."""
    container = {"name": "main", "image": "none", "command": ["sleep", "900"]}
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
    return sum(bool(node.status.conditions) for node in (await client.list(Node)).items)


def configure(file: Path, maximum: int) -> None:
    file.write_text(f"nodes: [{{max: {maximum}, capacity: {{cpu: {10 * PODS_PER_NODE}m}}}}]")


async def simulated(cluster: LocalCluster, file: Path, pods: int) -> None:
    """Create pods while the group's maximum is zero, then raise it."""
    needed = pods // PODS_PER_NODE
    async with connect(cluster.kubeconfig) as client:
        await client.create(Deployment, deployment("web", pods), NAMESPACE)
        while (await client.get(Deployment, "web", NAMESPACE)).status.replicas < pods:  # noqa: ASYNC110
            await asyncio.sleep(5 * POLL_S)
        before, started_s = CpuUsage.now(cluster), time.monotonic()

        def report(what: str) -> None:
            cpu = CpuUsage.now(cluster).since(before, each=1)
            print(f"{what} after {time.monotonic() - started_s:.1f} s; CPU: {cpu}", flush=True)

        configure(file, 2 * needed)
        while await _node_count(client) < needed:  # noqa: ASYNC110
            await asyncio.sleep(5 * POLL_S)
        report(f"{pods} pending pods have their {needed} Ready nodes")
        await rolled_out(client, "web")
        report(f"They run on {await _node_count(client)} nodes")


def main() -> None:
    pods = int(sys.argv[1]) if sys.argv[1:] else PODS
    with tempfile.TemporaryDirectory() as directory:
        cluster = LocalCluster(Path(directory, "real"))
        try:
            run(*cluster.up_command, "--node-cpu=1", f"--max-nodes={ROUNDS + 1}")
            asyncio.run(real(cluster))
        finally:
            cluster.down()
        cluster, file = (
            LocalCluster(Path(directory, "simulated"), nodes=0),
            Path(directory, "groups.yaml"),
        )
        configure(file, 0)
        try:
            run(*cluster.up_command, f"--simulated-config={file}")
            asyncio.run(simulated(cluster, file, pods))
        finally:
            cluster.down()


if __name__ == "__main__":
    main()
