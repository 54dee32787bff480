"""Benchmark cluster startup time, memory use and pod start latency on this machine.

Run with `make bench`. Needs busybox. Starts and stops its own clusters; nothing is asserted.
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

from bench_apiserver import process_tree
from bench_machines import MIB, PAGE_BYTES, resident_pages

from pybernetes.cluster import control, run_dir
from pybernetes.component.supervision import STABLE_AFTER_S
from tests.benchmarks.results import record_cluster
from tests.support import interpreter
from tests.support.local_cluster import LocalCluster, running
from tests.support.python_image import IMAGE, provide_python_image

PODS = 20
STARTS = 5
IDLE_S = 2.0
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
            {"name": "main", "image": IMAGE, "command": ["sleep", "86400"]},
        ],
    },
}


def main() -> None:
    print(f"# {interpreter.machine()}")
    sizes = {"1 store and 1 node": (1, 1), "3 stores and 2 nodes": (3, 2)}
    for title, (stores, nodes) in sizes.items():
        with tempfile.TemporaryDirectory() as scratch:
            first, *others = (
                LocalCluster(
                    Path(scratch, f"c{number}"), stores=stores, nodes=nodes, loads_shell=False
                )
                for number in range(1 + STARTS)
            )
            measure(title, first)  # also compiles the bytecode
            first_starts(title, others)


def first_starts(title: str, clusters: list[LocalCluster]) -> None:
    starts = []
    memory = []
    for cluster in clusters:
        started_s = time.perf_counter()
        with running(cluster):
            starts.append(time.perf_counter() - started_s)
            if os.geteuid() == 0:
                time.sleep(IDLE_S)
                memory.append(physical_mib(cluster))
    record_cluster(f"first start, {title}", "s", starts)
    if memory:
        record_cluster(f"idle memory, {title}", "MiB", memory)


def physical_mib(cluster: LocalCluster) -> float:
    """Count physical pages: PSS would favour the libraries that this process also maps."""
    assert os.geteuid() == 0, "only root can read page frame numbers"
    pids = process_tree(run_dir.supervisor_pid(cluster.data_dir / "run"))
    pages = set().union(*(resident_pages(Path(f"/proc/{pid}")) for pid in pids))
    return len(pages) * PAGE_BYTES / MIB


def measure(title: str, cluster: LocalCluster) -> None:
    starts = []
    stops = []
    for _ in range(STARTS):
        starts.append(duration_s(cluster.up))
        stops.append(duration_s(cluster.down))
    record_cluster(f"later start, {title}", "s", starts[1:])
    record_cluster(f"stop, {title}", "s", stops)
    with running(cluster):
        for name in ("store-1", "apiserver", "controller"):
            restarts = [restart_s(cluster, name) for _ in range(KILLS)]
            record_cluster(f"restart of a killed {name}, {title}", "s", restarts)
        memory = cluster.memory_mib()
        summary = ", ".join(f"{name} {mib:.0f}" for name, mib in memory.items())
        print(f"{title}: PSS in MiB: {summary}; in all {sum(memory.values()):.0f}")
        provide_python_image(cluster)
        one_by_one = [start_latency_s(cluster, f"one-{i}") * 1e3 for i in range(PODS)]
        record_cluster(f"pod start, {title}", "ms", one_by_one)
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
