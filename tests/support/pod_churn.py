"""Pod churn: pods are deleted at every stage of startup, while the node agent is killed.

    python -m tests.support.pod_churn --pods 3000

Afterwards no pod resources may be left on the machine, and the long-running pods must have reached
their Service throughout.
"""

import argparse
import asyncio
import os
import random
import sys
import tempfile
import time
from collections.abc import Iterator
from contextlib import aclosing, suppress
from dataclasses import field
from datetime import datetime
from pathlib import Path

from pybernetes.api.coordination_v1 import Lease
from pybernetes.api.core_v1 import Service
from pybernetes.client.objects import ObjectsClient
from pybernetes.cluster import plan
from pybernetes.component import config as configuration
from pybernetes.component.clock import SystemClock
from pybernetes.machinery.resource import Json
from pybernetes.operations.faults import service_faults
from pybernetes.primitives.dataclass import dataclass
from pybernetes.services.nodeagent.config import Config
from pybernetes.services.nodeagent.core.node.lease import LEASE_NAMESPACE

from . import one_node
from .live_pods import CHANGED_S, NAMESPACE, Pods, is_ready, pods_of
from .local_cluster import LocalCluster, running
from .python_image import IMAGE, provide_python_image

NODE = "node-1"
START_S = 1.5
"""Pods are deleted at a random time within this window; startup takes a fraction of it."""
CLEANUP_TIMEOUT_S = 60.0
POLL_S = 0.5
SERVER = """
import socketserver
class Answer(socketserver.BaseRequestHandler):
    def handle(self): self.request.sendall(b"here")
class Server(socketserver.ThreadingTCPServer):
    allow_reuse_address, daemon_threads, request_queue_size = True, True, 128
Server(("", 8000), Answer).serve_forever()
"""
CLIENT = """
import os, socket, time
where = os.environ["STEADY_SERVICE_HOST"], 8000
reached = 0
while True:
    try:
        with socket.create_connection(where, 5) as connection:
            reply = connection.recv(9)
    except OSError as error:
        reply = error
    if reply == b"here":
        reached += 1
        if reached % 100 == 1:
            print("reached", reached, flush=True)
    elif reached:  # until then, the server and the proxy are still starting
        print("lost", repr(reply), flush=True)
    time.sleep(0.01)
"""


@dataclass(frozen=True, slots=True, kw_only=True)
class Churn:
    """The number of short-lived pods, and the interval between agent kills."""

    pods: int
    concurrency: int
    kill_every_s: float
    """The interval between agent kills, measured from the agent's first heartbeat."""
    seed: int = 1


@dataclass(slots=True)
class Outcome:
    """The results of a churn run."""

    kills: int = 0
    reached: int = 0
    """Successful requests of the long-running client to its Service."""
    failures: list[str] = field(default_factory=list)
    """Log lines of the long-running client's failed requests."""
    restarts: int = 0
    """Container restarts of the long-running pods."""
    leaked: list[str] = field(default_factory=list)
    """Pod resources leaked on the machine after all pods were deleted."""


async def run(cluster: LocalCluster, churn: Churn) -> Outcome:
    """Churn pods on a running single-node cluster, then delete all pods."""
    outcome = Outcome()
    finished = asyncio.Event()
    await asyncio.to_thread(provide_python_image, cluster)
    async with pods_of(cluster) as pods, asyncio.TaskGroup() as background:
        await _start_steady_pods(pods)
        await asyncio.to_thread(_wait_until_reached, cluster)
        killer = background.create_task(_kill(cluster, pods, churn, finished), name="killing")
        slots = asyncio.Semaphore(churn.concurrency)
        async with asyncio.TaskGroup() as churn_tasks:
            for after_s in _lifetimes(churn):
                await slots.acquire()
                task = churn_tasks.create_task(_create_and_delete(pods, after_s))
                task.add_done_callback(lambda _: slots.release())
        finished.set()
        outcome.kills = await killer
        log = await asyncio.to_thread(cluster.kubectl, "logs", "caller")
        outcome.failures = [line for line in log.splitlines() if line.startswith("lost")]
        outcome.reached = int(log[log.rindex("reached") :].split()[1])
        for pod in pods.informer.list():
            outcome.restarts += sum(each.restart_count for each in pod.status.container_statuses)
            await pods.delete(pod.metadata.name)
    outcome.leaked = await asyncio.to_thread(_wait_for_cleanup, node_of(cluster))
    return outcome


def node_of(cluster: LocalCluster) -> Config:
    """Return the settings of a cluster's first node."""
    flags = plan.node_flags(cluster.spec, 1)
    return configuration.parse(Config, "pybernetes-nodeagent", flags, {})


def _wait_for_cleanup(node: Config) -> list[str]:
    """Return the resources that are still leaked after waiting for the agent's cleanup."""
    deadline_s = time.monotonic() + CLEANUP_TIMEOUT_S
    while (leaked := one_node.leaked_resources(node)) and time.monotonic() < deadline_s:
        time.sleep(POLL_S)
    return leaked


def _lifetimes(churn: Churn) -> Iterator[float]:
    """Yield each pod's lifetime in seconds."""
    rng = random.Random(churn.seed)
    for _ in range(churn.pods):
        yield rng.random() * START_S


async def _start_steady_pods(pods: Pods) -> None:
    """Start the long-running server and client pods, which connect through a Service."""
    spec = {"selector": {"app": "steady"}, "ports": [{"port": 8000}]}
    await pods.client.create(Service, {"metadata": {"name": "steady"}, "spec": spec}, NAMESPACE)
    for name, program in (("steady", SERVER), ("caller", CLIENT)):
        manifest = _pod(["python3", "-c", program])
        manifest["metadata"] = {"name": name, "labels": {"app": name}}
        await pods.watch_until(await pods.create(manifest), is_ready)


def _wait_until_reached(cluster: LocalCluster) -> None:
    with cluster.watch("logs", "--follow", "caller") as lines:
        lines.read_until(lambda line: line.startswith("reached"))


async def _create_and_delete(pods: Pods, after_s: float) -> None:
    manifest = _pod(["sh", "-c", "trap exit TERM; sleep 1000 & wait"])
    spec = manifest["spec"]
    spec["volumes"] = [*one_node.VOLUMES]
    spec["initContainers"] = [{"name": "first", "image": IMAGE, "command": ["true"]}]
    spec["containers"][0]["volumeMounts"] = [
        {"name": each["name"], "mountPath": f"/{each['name']}"} for each in one_node.VOLUMES
    ]
    sub_path_mount = {"name": one_node.VOLUMES[0]["name"], "mountPath": "/part", "subPath": "a/b"}
    spec["containers"][0]["volumeMounts"].append(sub_path_mount)
    name = await pods.create(manifest)
    await asyncio.sleep(after_s)
    await pods.delete(name)


async def _kill(cluster: LocalCluster, pods: Pods, churn: Churn, finished: asyncio.Event) -> int:
    """Kill the agent repeatedly until `finished` is set and an agent runs; return the count.

    Each agent gets to send a heartbeat. Otherwise a busy machine would make the node NotReady,
    which correctly removes its pods from their Services.
    """
    kills = 0
    while True:
        with suppress(TimeoutError):
            await asyncio.wait_for(finished.wait(), churn.kill_every_s)
            return kills
        await asyncio.to_thread(service_faults.kill, cluster.spec, NODE)
        kills += 1
        await _heartbeat_after(pods.client, SystemClock().now())


async def _heartbeat_after(client: ObjectsClient, since: datetime) -> None:
    async with asyncio.timeout(CHANGED_S):
        while True:
            lease = await client.get(Lease, NODE, LEASE_NAMESPACE)
            if lease.spec.renew_time is not None and lease.spec.renew_time > since:
                return
            version = lease.metadata.resource_version
            changes = client.watch(Lease, LEASE_NAMESPACE, resource_version=version)
            async with aclosing(changes):
                await anext(changes, None)


def _pod(command: list[str]) -> Json:
    container = {"name": "main", "image": IMAGE, "command": command}
    return {"metadata": {"generateName": "fleeting-"}, "spec": {"containers": [container]}}


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--runtime", default="process")
    parser.add_argument("--pods", type=int, default=3000)
    parser.add_argument("--at-once", type=int, default=50)
    parser.add_argument("--kill-every", type=float, default=20)
    parser.add_argument("--seed", type=int, default=1)
    arguments = parser.parse_args()
    churn = Churn(
        pods=arguments.pods,
        concurrency=arguments.at_once,
        kill_every_s=arguments.kill_every,
        seed=arguments.seed,
    )
    with tempfile.TemporaryDirectory() as scratch:
        cluster = LocalCluster(Path(scratch) / "cluster", runtime=arguments.runtime)
        with running(cluster):
            started_s = time.monotonic()
            outcome = asyncio.run(run(cluster, churn))
            duration_s = time.monotonic() - started_s
    sys.stdout.write(
        f"{churn.pods} pods came and went in {duration_s:.0f} s,"
        f" {outcome.kills} agents were killed;"
        f" the Service was reached {outcome.reached} times,"
        f" and not {len(outcome.failures)} times;"
        f" {outcome.restarts} restarts{os.linesep}"
    )
    for line in (*outcome.failures[:20], *outcome.leaked[:20]):
        sys.stdout.write(f"  {line}{os.linesep}")
    return bool(outcome.failures or outcome.leaked or outcome.restarts)


if __name__ == "__main__":
    sys.exit(main())
