"""Benchmark pod start latency and the node agent's footprint on a full node, per runtime.

Run with `make bench`, as root. Needs busybox. Nothing is asserted.
"""

import asyncio
import os
import statistics
import tempfile
import time
from pathlib import Path

from pybernetes.services.nodeagent.runtime.docker.runtime import DockerRuntime
from tests.support import interpreter
from tests.support.live_pods import Pods, is_ready, pods_of
from tests.support.local_cluster import LocalCluster, memory_mib, running
from tests.support.python_image import IMAGE, provide_python_image

ONE_BY_ONE = 20
FULL = 110
"""The kubelet's default maxPods."""
IDLE_S = 20.0
SETTLE_S = 5.0
TICKS_PER_S = os.sysconf("SC_CLK_TCK")


def main() -> None:
    print(f"# {interpreter.machine()}")
    runtimes = ["process"] + (["docker"] if asyncio.run(DockerRuntime.is_available()) else [])
    with tempfile.TemporaryDirectory() as scratch:
        for runtime in runtimes:
            cluster = LocalCluster(Path(scratch) / runtime, runtime=runtime)
            with running(cluster):
                provide_python_image(cluster)
                asyncio.run(measure(cluster))


async def measure(cluster: LocalCluster) -> None:
    """Print the measurements for one runtime."""
    name = f"{cluster.runtime} runtime"
    async with pods_of(cluster) as pods:
        starts = [await start_s(pods) for _ in range(ONE_BY_ONE)]
        p50, longest = (round(statistic(starts) * 1e3) for statistic in (statistics.median, max))
        print(f"{name}: pod created to ready, one at a time: p50 {p50} ms, max {longest} ms")
        started_s = time.perf_counter()
        await asyncio.gather(*(start_s(pods) for _ in range(FULL - ONE_BY_ONE)))
        print(f"{name}: {FULL - ONE_BY_ONE} more at once: {time.perf_counter() - started_s:.1f} s")
        await asyncio.sleep(SETTLE_S)
        agent = int(cluster.processes()["node-1"]["pid"])
        before_s = cpu_s(agent)
        await asyncio.sleep(IDLE_S)
        share = (cpu_s(agent) - before_s) / IDLE_S
        print(
            f"{name}: agent with {FULL} idle pods: {share:.1%} of a core,"
            f" {memory_mib(agent):.0f} MiB"
        )
        for pod in pods.informer.list():
            await pods.client.delete(
                type(pod), pod.metadata.name, pod.metadata.namespace, grace_period_s=0
            )


async def start_s(pods: Pods) -> float:
    """Create a pod; return the seconds until it is ready."""
    container = {"name": "main", "image": IMAGE, "command": ["sh", "-c", "sleep 86400"]}
    tree = {"metadata": {"generateName": "idle-"}, "spec": {"containers": [container]}}
    started_s = time.perf_counter()
    await pods.watch_until(await pods.create(tree), is_ready)
    return time.perf_counter() - started_s


def cpu_s(pid: int) -> float:
    """Return the CPU time of a process."""
    fields = Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()
    return (int(fields[11]) + int(fields[12])) / TICKS_PER_S


if __name__ == "__main__":
    main()
