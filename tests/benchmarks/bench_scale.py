"""Benchmark the control plane with many simulated nodes: CPU time per pod and at idle.

Run: .venv/bin/python tests/benchmarks/bench_scale.py [--nodes 500] [--pods 1000] [--running 0]

First `--running` copies of one pod are written directly into the store. Then a Deployment with
`--pods` replicas is created and restarted with a rolling update.

`--transports` instead starts a cluster on each transport. They take turns to start the pods.
"""

import argparse
import asyncio
import os
import tempfile
import time
from collections.abc import AsyncIterator
from contextlib import ExitStack, asynccontextmanager
from pathlib import Path

import uvloop
from scale_load import NAMESPACE, CpuUsage, deployment, fill, restarted, rolled_out

from pybernetes.api.apps_v1 import Deployment
from pybernetes.api.core_v1 import Pod
from pybernetes.client.objects import ObjectsClient
from pybernetes.component.rpc.channel import dial
from pybernetes.component.rpc.transports import VARIABLE, Pair
from tests.benchmarks.results import record
from tests.support import interpreter
from tests.support.local_cluster import LocalCluster, running

IDLE_S = 30.0
SETTLE_S = 600.0


async def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--nodes", type=int, default=500)
    parser.add_argument("--pods", type=int, default=1_000)
    parser.add_argument("--running", type=int, default=0)
    parser.add_argument("--transports", action="store_true", help="compare grpcio with h2")
    parser.add_argument("--rounds", type=int, default=5, help="for --transports")
    args = parser.parse_args()
    print(f"# {interpreter.machine()}")
    with tempfile.TemporaryDirectory() as scratch:
        if args.transports:
            await compare_transports(Path(scratch), args.nodes, args.pods, args.rounds)
            return
        cluster = LocalCluster(Path(scratch) / "c", nodes=0, simulated_nodes=args.nodes)
        started_s = time.perf_counter()
        with running(cluster):
            report(f"{args.nodes:,} nodes are up", started_s)
            await measure(cluster, args.pods, args.running)


async def compare_transports(directory: Path, nodes: int, pods: int, rounds: int) -> None:
    with ExitStack() as stack:
        clusters = {}
        for transport in Pair:
            os.environ[VARIABLE] = transport
            cluster = LocalCluster(directory / transport, nodes=0, simulated_nodes=nodes)
            clusters[transport] = stack.enter_context(running(cluster))
        del os.environ[VARIABLE]
        times_s: dict[Pair, list[float]] = {transport: [] for transport in Pair}
        for _ in range(rounds):
            for transport, cluster in clusters.items():
                times_s[transport].append(await time_start(cluster, pods))
            clusters = dict(reversed(clusters.items()))  # so that neither is always the first
    title = f"on grpcio: start of {pods:,} pods on {nodes:,} nodes"
    record(title, "s", times_s[Pair.GRPCIO], times_s[Pair.H2], peer="ours on h2", transport="")


async def time_start(cluster: LocalCluster, pods: int) -> float:
    """Return how long the pods of a new Deployment take to start, and delete them again."""
    async with client_of(cluster) as client:
        await settled(cluster)
        started_s = time.perf_counter()
        await client.create(Deployment, deployment("web", pods), NAMESPACE)
        await rolled_out(client, "web")
        duration_s = time.perf_counter() - started_s
        await client.delete(Deployment, "web", NAMESPACE)
        await settled(cluster)
        assert not (await client.list(Pod, NAMESPACE)).items
    return duration_s


@asynccontextmanager
async def client_of(cluster: LocalCluster) -> AsyncIterator[ObjectsClient]:
    async with dial(f"127.0.0.1:{cluster.spec.ports['apiserver-grpc']}", cluster.admin) as channel:
        yield ObjectsClient(channel, field_manager="bench")


async def measure(cluster: LocalCluster, pods: int, preloaded: int) -> None:
    """Fill the cluster, then measure it under load and at idle."""
    spec = cluster.spec
    async with client_of(cluster) as client:
        await settled(cluster)
        if preloaded:
            started_s = time.perf_counter()
            await fill(client, spec, preloaded)
            await settled(cluster)
            report(f"{preloaded:,} pods that run are known to all", started_s)
        size = f"{pods:,} pods on {cluster.simulated_nodes:,} nodes"
        size += f", beside {preloaded:,}" if preloaded else ""
        await work(cluster, client, pods, size)
        await settled(cluster)
        used = CpuUsage.now(cluster)
        await asyncio.sleep(IDLE_S)
        print(f"idle, CPU in a second: {CpuUsage.now(cluster).since(used, each=IDLE_S)}")
    memory = cluster.memory_mib()
    summary = ", ".join(f"{name} {mib:.0f}" for name, mib in memory.items())
    print(f"memory MiB: {summary}")
    record(f"memory with {size}", "MiB", [sum(memory.values())], transport=spec.transport)


async def work(cluster: LocalCluster, client: ObjectsClient, pods: int, size: str) -> None:
    """Create a Deployment and restart it with a rolling update."""
    transport = cluster.spec.transport
    used = CpuUsage.now(cluster)
    started_s = time.perf_counter()
    await client.create(Deployment, deployment("web", pods), NAMESPACE)
    await rolled_out(client, "web")
    record(f"start of {size}", "s", [time.perf_counter() - started_s], transport=transport)
    print(f"CPU for each: {CpuUsage.now(cluster).since(used, each=pods)}", flush=True)
    used = CpuUsage.now(cluster)
    started_s = time.perf_counter()
    await client.patch(Deployment, "web", restarted("now"), NAMESPACE)
    await rolled_out(client, "web")
    record(f"rolling update of {size}", "s", [time.perf_counter() - started_s], transport=transport)
    print(f"CPU for each: {CpuUsage.now(cluster).since(used, each=pods)}", flush=True)


async def settled(cluster: LocalCluster) -> None:
    """Wait until all components are idle."""
    async with cluster.components() as components:
        await components.settle(SETTLE_S)


def report(label: str, started_s: float) -> None:
    """Print the time elapsed since `started_s`."""
    print(f"{label}: {time.perf_counter() - started_s:.1f} s", flush=True)


if __name__ == "__main__":
    uvloop.run(main())
