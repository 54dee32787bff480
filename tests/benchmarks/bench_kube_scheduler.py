"""Compare the scheduler with kube-scheduler on thousands of nodes and pending pods.

Run: .venv/bin/python tests/benchmarks/bench_kube_scheduler.py [--nodes 5000] [--pods 10000]

kube-scheduler is found on the PATH or set with --kube-scheduler=PATH. The schedulers take turns on
one Pybernetes API server, with new pods and no client rate limit. Time is measured from the first
binding until every pod has its Scheduled Event.
The quickest comparison is `--only plain --pods 2000`.
"""

import argparse
import asyncio
import shutil
import subprocess
import sys
import tempfile
import time
from collections.abc import AsyncIterator, Callable, Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import uvloop
import yaml
from bench_apiserver import cpu_s
from controller_load import NAMESPACE, SETTLE_S, BenchEnv, bench_env, run_concurrently

from pybernetes.api.core_v1 import Event, Node, Pod
from pybernetes.machinery.resource import Json
from pybernetes.testing.ports import free_port
from tests.benchmarks.results import record, version
from tests.support import interpreter
from tests.support.builders import node_tree, pod_tree
from tests.support.local_cluster import memory_mib

ZONE = "topology.kubernetes.io/zone"
HOST = "kubernetes.io/hostname"
ZONES = 3
GROUP = 100
"""Pods per application."""

Start = Callable[[BenchEnv], list[str]]
"""Returns a scheduler's command line."""


def plain(number: int) -> Json:
    """Return a pod with resource requests only."""
    return _pod(number)


def anti_affinity(number: int) -> Json:
    """Return a pod with required anti-affinity to its own application on the same node."""
    term = {"topologyKey": HOST, "labelSelector": {"matchLabels": _labels(number)}}
    rules = {"requiredDuringSchedulingIgnoredDuringExecution": [term]}
    return _pod(number, affinity={"podAntiAffinity": rules})


def spread(number: int) -> Json:
    """Return a pod with topology spread constraints: required for zones, preferred for nodes."""
    selector = {"matchLabels": _labels(number)}
    constraints = [
        {"maxSkew": 1, "topologyKey": key, "whenUnsatisfiable": when, "labelSelector": selector}
        for key, when in ((ZONE, "DoNotSchedule"), (HOST, "ScheduleAnyway"))
    ]
    return _pod(number, topologySpreadConstraints=constraints)


CASES = {"plain": plain, "apart": anti_affinity, "spread": spread}


def _labels(number: int) -> dict[str, str]:
    return {"app": f"app-{number // GROUP}"}


def _pod(number: int, **spec: object) -> Json:
    requests = {"cpu": "100m", "memory": "128Mi"}
    return pod_tree(f"pod-{number}", labels=_labels(number), requests=requests, **spec)


def node(number: int) -> Json:
    """Return a node in one of the zones."""
    name = f"node-{number}"
    return node_tree(name, labels={HOST: name, ZONE: f"zone-{number % ZONES}"})


def pybernetes_scheduler(env: BenchEnv) -> list[str]:
    """Return the command line of the Pybernetes scheduler."""
    tls = env.server.certificates["kube-apiserver"]
    return [
        str(Path(sys.executable).with_name("pybernetes-scheduler")),
        f"--listen=127.0.0.1:{free_port()}",
        f"--apiserver=127.0.0.1:{env.server.grpc_port}",
        "--leader-elect=false",
        f"--tls-ca={tls.ca}",
        f"--tls-cert={tls.cert}",
        f"--tls-key={tls.key}",
    ]


def kube_scheduler(program: str) -> Start:
    """Return a launcher for kube-scheduler, without its default limit of 50 QPS."""

    def start(env: BenchEnv) -> list[str]:
        kubeconfig = env.server.environment()["KUBECONFIG"]
        settings = {
            "apiVersion": "kubescheduler.config.k8s.io/v1",
            "kind": "KubeSchedulerConfiguration",
            "leaderElection": {"leaderElect": False},
            "clientConnection": {"kubeconfig": kubeconfig, "qps": 100_000, "burst": 100_000},
        }
        file = env.directory / "scheduler.yaml"
        file.write_text(yaml.safe_dump(settings))
        return [program, f"--config={file}", "--secure-port=0"]

    return start


@contextmanager
def running(env: BenchEnv, start: Start) -> Iterator[int]:
    """Run a scheduler for the duration of the context; yield its pid."""
    command = start(env)
    with (env.directory / "scheduler.log").open("wb") as log:
        process = subprocess.Popen(command, stdout=log, stderr=log)
        try:
            yield process.pid
        finally:
            process.kill()
            process.wait()


async def add_nodes(env: BenchEnv, count: int) -> None:
    await run_concurrently(env.client.create(Node, node(each)) for each in range(count))
    ready = {"spec": {"taints": []}}  # remove the not-ready taint, as a controller would
    await run_concurrently(env.client.patch(Node, f"node-{each}", ready) for each in range(count))


async def bound_s(changes: AsyncIterator[Any], pods: int) -> list[float]:
    """Return the time of each binding."""
    times_s: dict[str, float] = {}
    while len(times_s) < pods:
        change = await anext(changes)
        if change.type != "BOOKMARK" and change.object.spec.node_name:
            times_s.setdefault(change.object.metadata.name, time.perf_counter())
    return list(times_s.values())


async def scheduled_events(changes: AsyncIterator[Any], pods: int) -> list[str]:
    """Wait for each pod's Event, and return their names. A dropped Event causes a timeout."""
    names: list[str] = []
    while len(names) < pods:
        async with asyncio.timeout(SETTLE_S):
            while (change := await anext(changes)).type != "ADDED":
                pass
        if change.object.reason == "Scheduled":
            names.append(change.object.metadata.name)
    return names


async def measure(env: BenchEnv, start: Start, pod: Callable[[int], Json], pods: int) -> float:
    """Print a scheduler's measurements; return its throughput in pods per second."""
    await env.fill(Pod, (pod(each) for each in range(pods)))
    async with env.events(Pod) as changes, env.events(Event) as events:
        with running(env, start) as pid:
            times_s, names = await asyncio.gather(
                bound_s(changes, pods), scheduled_events(events, pods)
            )
            rate = pods / (time.perf_counter() - times_s[0])
            each_ms = 1000 * cpu_s(pid) / pods
            memory = memory_mib(pid)
    await run_concurrently(
        env.client.delete(Pod, f"pod-{each}", NAMESPACE, grace_period_s=0) for each in range(pods)
    )
    await run_concurrently(env.client.delete(Event, name, NAMESPACE) for name in names)
    print(f"  {rate:7.0f} pods/s  {each_ms:6.2f} ms of CPU each, start included  {memory:5.0f} MiB")
    return rate


async def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--nodes", type=int, default=5_000)
    parser.add_argument("--pods", type=int, default=10_000)
    parser.add_argument("--only", default=",".join(CASES), help="cases, separated by commas")
    parser.add_argument("--kube-scheduler", default=shutil.which("kube-scheduler"))
    parser.add_argument("--rounds", type=int, default=1)
    args = parser.parse_args()
    print(interpreter.build())
    starts = [pybernetes_scheduler]
    if args.kube_scheduler:
        starts.append(kube_scheduler(args.kube_scheduler))
    with tempfile.TemporaryDirectory() as directory:
        async with bench_env(Path(directory) / "api") as env:
            await add_nodes(env, args.nodes)
            for case in args.only.split(","):
                title = f"{args.pods:,} {case} pods on {args.nodes:,} nodes"
                print(title)
                rounds = [
                    [await measure(env, start, CASES[case], args.pods) for start in starts]
                    for _ in range(args.rounds)
                ]
                if args.kube_scheduler:
                    peer = f"kube-scheduler {version(args.kube_scheduler)}"
                    record(title, "/s", *zip(*rounds, strict=True), peer=peer)


if __name__ == "__main__":
    uvloop.run(main())
