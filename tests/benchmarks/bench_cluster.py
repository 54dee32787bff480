"""Benchmark cluster startup time, memory use and pod start latency on this machine.

Run with `make bench`. Starts and stops its own clusters; nothing is asserted.
"""

import asyncio
import json
import os
import signal
import statistics
import subprocess
import tempfile
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any

from pybernetes.cluster import control
from pybernetes.component.supervision import STABLE_AFTER_S
from tests.support import interpreter
from tests.support.local_cluster import LocalCluster, running

PODS = 20
STARTS = 6
KILLS = 3
SETTLES = 50
SETTLE_PAUSE_S = 0.1
"""Pause so that heartbeats arrive between settles, as they do in a test."""

POD = {
    "apiVersion": "v1",
    "kind": "Pod",
    "spec": {
        "terminationGracePeriodSeconds": 0,
        "containers": [
            {"name": "main", "image": "none", "command": ["sleep", "86400"]},
        ],
    },
}


def main() -> None:
    print(f"# {interpreter.machine()}")
    with tempfile.TemporaryDirectory() as scratch:
        for stores, nodes in ((1, 1), (3, 2)):
            measure(LocalCluster(Path(scratch) / f"c{stores}", stores=stores, nodes=nodes))


def measure(cluster: LocalCluster) -> None:
    """Print the measurements for one cluster topology."""
    title = f"{cluster.stores} store(s), {cluster.nodes} node(s)"
    starts, stops = [], []
    for _ in range(STARTS):
        starts.append(duration_s(cluster.up))
        stops.append(duration_s(cluster.down))
    first, rest, down = starts[0], statistics.median(starts[1:]), statistics.median(stops)
    print(f"{title}: up to Ready: first {first:.2f} s, again {rest:.2f} s; down {down:.2f} s")
    with running(cluster):
        for name in ("store-1", "apiserver", "controller"):
            recovery_s = statistics.median(restart_s(cluster, name) for _ in range(KILLS))
            print(f"{title}: {name} ready again after kill -9: {recovery_s * 1e3:.0f} ms")
        memory = cluster.memory_mib()
        summary = ", ".join(f"{name} {mib:.0f}" for name, mib in memory.items())
        print(f"{title}: idle memory MiB: {summary}; in all {sum(memory.values()):.0f}")
        one_by_one = [start_latency_s(cluster, f"one-{i}") for i in range(PODS)]
        print(
            f"{title}: pod created to running (process runtime), one at a time:"
            f" p50 {statistics.median(one_by_one) * 1e3:.0f} ms,"
            f" max {max(one_by_one) * 1e3:.0f} ms"
        )
        cluster.kubectl("delete", "pods", "--all", "--wait=false")
        settles = asyncio.run(settle_s(cluster))
        print(
            f"{title}: `settle` of the idle cluster: p50 {statistics.median(settles) * 1e3:.1f} ms,"
            f" max {max(settles) * 1e3:.1f} ms"
        )


def duration_s(work: Callable[[], object]) -> float:
    started_s = time.perf_counter()
    work()
    return time.perf_counter() - started_s


def restart_s(cluster: LocalCluster, name: str) -> float:
    """Kill a stable process; return the seconds until its replacement is ready."""
    time.sleep(STABLE_AFTER_S + 0.1)
    statuses = control.statuses(cluster.spec, timeout_s=60)
    before = child(next(statuses), name)["pid"]
    started_s = time.perf_counter()
    os.kill(before, signal.SIGKILL)
    for status in statuses:
        now = child(status, name)
        if now["pid"] != before and now["state"] == "ready":
            return time.perf_counter() - started_s
    raise AssertionError("the supervisor ended")


def child(status: dict[str, Any], name: str) -> dict[str, Any]:
    """Return the named process's entry in a supervisor status."""
    return next(process for process in status["processes"] if process["name"] == name)


async def settle_s(cluster: LocalCluster) -> list[float]:
    """Return the durations of repeated `settle` calls on an idle cluster."""
    durations_s = []
    async with cluster.components() as components:
        await components.settle()
        for _ in range(SETTLES):
            started_s = time.perf_counter()
            await components.settle()
            durations_s.append(time.perf_counter() - started_s)
            await asyncio.sleep(SETTLE_PAUSE_S)
    return durations_s


def start_latency_s(cluster: LocalCluster, name: str) -> float:
    """Create a pod; return the seconds from its first watch event until it is Running."""
    pod: dict[str, Any] = {**POD, "metadata": {"name": name}}
    watching = subprocess.Popen(
        [
            "kubectl",
            "get",
            "pod",
            "-w",
            "-o",
            "json",
            f"--field-selector=metadata.name={name}",
            "--output-watch-events",
        ],
        stdout=subprocess.PIPE,
        text=True,
        env=cluster.environment,
    )
    cluster.kubectl("create", "-f", "-", stdin=json.dumps(pod))
    assert watching.stdout is not None
    created_s = None
    for line in watching.stdout:
        now_s = time.perf_counter()
        created_s = created_s or now_s
        if json.loads(line)["object"]["status"].get("phase") == "Running":
            watching.terminate()
            watching.wait()
            watching.stdout.close()
            return now_s - created_s
    raise AssertionError(f"the watch ended before pod {name} ran")


if __name__ == "__main__":
    main()
