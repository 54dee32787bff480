"""The CPU cost of the console's health, map and relations views, on generated objects.

Run: .venv/bin/python tests/benchmarks/bench_console_model.py    (about 30 seconds)

An in-memory API server in another process serves Deployments of 100 pods, each with a Service. All
times are CPU time.
"""

import asyncio
import multiprocessing
import os
import time
from collections.abc import Callable
from datetime import UTC, datetime
from multiprocessing.connection import Connection

import msgspec

from pybernetes.api.core_v1 import Pod
from pybernetes.client.objects import ObjectsClient
from pybernetes.component.rpc.channel import dial
from pybernetes.console import live
from pybernetes.console.core.cards import Cards
from pybernetes.console.core.cluster_map import cluster_map
from pybernetes.console.core.health import health
from pybernetes.console.core.model import Model
from pybernetes.console.core.relations import relations
from pybernetes.console.feeds import Feed
from pybernetes.diagnosis.core import diagnose
from pybernetes.diagnosis.core.findings import Ref
from pybernetes.diagnosis.core.snapshot import BY_KIND, KINDS
from tests.support import console_objects as objects
from tests.support import interpreter
from tests.support.local_cluster import memory_mib
from tests.support.objects import FakeObjects

NODES = 5_000
DEPLOYMENTS = 500
REPLICAS = 100
REPEATS = 5
IDLE_TURN_S = 0.001
"""Loop iterations shorter than this count as idle: they only wait for the server."""
SPAWN = multiprocessing.get_context("spawn")


async def serve_objects(parent: Connection) -> None:
    """Serve generated objects until the process is ended."""
    async with FakeObjects() as fake:
        trees = [objects.node(f"node-{number}") for number in range(NODES)]
        for number in range(DEPLOYMENTS):
            first = number * REPLICAS % NODES
            trees += objects.application(f"app-{number}", REPLICAS, range(first, first + REPLICAS))
        for tree in trees:
            fake.put(BY_KIND[tree["apiVersion"], tree["kind"]], tree)
        parent.send(fake.target)
        await asyncio.Event().wait()


def api_server(parent: Connection) -> None:
    """The entry point of the API server's process."""
    asyncio.run(serve_objects(parent))


async def first_list(target: str) -> Model:
    """Fill a model, and print the cost."""
    model = Model()
    longest_s = 0.0
    before_mib = memory_mib(os.getpid())
    async with dial(target, None) as channel, asyncio.TaskGroup() as tasks:
        client = ObjectsClient(channel, field_manager="bench")
        others = asyncio.all_tasks()
        feeds = [Feed(client, kind, model, tasks, lambda: None) for kind in KINDS]
        total_s = 0.0
        while not all(each.is_settled for each in feeds):
            before_s = time.thread_time()
            await asyncio.sleep(0)
            iteration_s = time.thread_time() - before_s
            total_s += iteration_s if iteration_s >= IDLE_TURN_S else 0
            longest_s = max(longest_s, iteration_s)
        for task in asyncio.all_tasks() - others:
            task.cancel()
    print(
        f"first list: {total_s:.1f} s, longest loop iteration {longest_s * 1e3:.0f} ms,"
        f" {memory_mib(os.getpid()) - before_mib:.0f} MiB"
    )
    return model


def cost_ms(work: Callable[[], object]) -> float:
    """Return the mean cost of a call, after one warm-up call."""
    work()
    start_s = time.thread_time()
    for _ in range(REPEATS):
        work()
    return (time.thread_time() - start_s) / REPEATS * 1e3


def pushes(model: Model) -> None:
    """Print the cost of the findings, and of each view's value with its JSON."""
    now = datetime.now(UTC)
    snapshot = model.snapshot
    findings = diagnose.everything(snapshot, now)
    ms = cost_ms(lambda: diagnose.everything(snapshot, now))
    print(f"  {len(findings)} findings: {ms:.0f} ms")
    ref = Ref("deployments.apps", "Deployment", "default", "app-1")
    views: dict[str, Callable[[], object]] = {
        "health": lambda: health(model, "", findings),
        "map": lambda: cluster_map(model, "", "", findings),
        "relations": lambda: relations(
            Cards(model, findings), ref, snapshot.find(ref), diagnose.explain(snapshot, ref, now)
        ),
    }
    for name, view in views.items():
        ms = cost_ms(lambda view=view: msgspec.json.encode(view()))
        print(f"  {name}: {ms:.1f} ms, {len(msgspec.json.encode(view())) / 1e3:.0f} KB")


def main() -> None:
    """Print the costs on a healthy cluster, and with a tenth of the nodes down."""
    print(f"# {interpreter.machine()}\n{NODES:,} nodes, {DEPLOYMENTS * REPLICAS:,} pods")
    live.prepare()
    parent_end, child_end = SPAWN.Pipe()
    server = SPAWN.Process(target=api_server, args=(child_end,))
    server.start()
    try:
        model = asyncio.run(first_list(parent_end.recv()))
    finally:
        server.terminate()
        server.join()
    pods = list(model.snapshot.list(Pod))[:1000]
    print(f"pod event: {cost_ms(lambda: [model.apply(each, each) for each in pods]):.0f} us")
    print("healthy:")
    pushes(model)
    for name in (f"node-{number}" for number in range(0, NODES, 10)):
        objects.put(model, objects.node(name, ready="Unknown"))
        for pod in list(model.snapshot.pods_on(name)):
            status = msgspec.structs.replace(pod.status, conditions=())
            model.apply(pod, msgspec.structs.replace(pod, status=status))
    print("a tenth of the nodes down:")
    pushes(model)


if __name__ == "__main__":
    main()
