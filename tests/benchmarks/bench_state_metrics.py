"""Benchmark the controller's cost of a /metrics/state scrape, on generated objects.

Run: .venv/bin/python tests/benchmarks/bench_state_metrics.py    (about 30 seconds)

The controller runs in this process, without TLS or control loops. An in-memory API server and the
scraping client are other processes. Pods have one container, with two requests and two limits.
"""

import asyncio
import multiprocessing
import time
import tracemalloc
import urllib.error
import urllib.request
from concurrent.futures import ProcessPoolExecutor
from contextlib import AsyncExitStack
from multiprocessing.connection import Connection
from uuid import uuid4

from pybernetes.api.core_v1 import Node, Pod
from pybernetes.services.controller.app import start
from pybernetes.services.controller.config import Config
from pybernetes.testing.ports import free_port
from tests.support import builders, interpreter
from tests.support.objects import FakeObjects

SIZES = ((10, 100), (5_000, 50_000))
"""The cluster sizes to measure, as (nodes, pods)."""
PODS_PER_OWNER = 100
SPAWN = multiprocessing.get_context("spawn")


async def serve_objects(nodes: int, pods: int, parent: Connection) -> None:
    """Serve generated objects until the process is terminated."""
    async with FakeObjects() as fake:
        types = ("Ready", "MemoryPressure", "DiskPressure", "PIDPressure")
        for number in range(nodes):
            tree = builders.node_tree(f"node-{number}")
            tree["status"]["conditions"] = [{"type": each, "status": "True"} for each in types]
            fake.put(Node, tree)
        amounts = {"cpu": "100m", "memory": "128Mi"}
        for number in range(pods):
            owner = f"web-{number // PODS_PER_OWNER}-5d78c9869d"
            name = f"{owner}-{number:05}"
            node = f"node-{number % nodes}"
            tree = builders.pod_tree(name, uid=str(uuid4()), node=node, phase="Running")
            reference = {"kind": "ReplicaSet", "name": owner, "uid": owner, "controller": True}
            tree["metadata"]["ownerReferences"] = [reference]
            tree["spec"]["containers"][0]["resources"] = {"requests": amounts, "limits": amounts}
            tree["status"] |= {
                "podIP": f"10.1.{number // 256}.{number % 256}",
                "conditions": [{"type": "Ready", "status": "True"}],
                "containerStatuses": [{"name": "main", "state": {"running": {}}}],
            }
            fake.put(Pod, tree)
        parent.send(fake.target)
        await asyncio.Event().wait()


def api_server(nodes: int, pods: int, parent: Connection) -> None:
    """Entry point of the API server process."""
    asyncio.run(serve_objects(nodes, pods, parent))


def scrape(url: str) -> tuple[int, int]:
    """Return series and bytes of the first response that is not 503."""
    while True:
        try:
            with urllib.request.urlopen(url) as response:
                body = response.read()
            return body.count(b"\nkube_"), len(body)
        except urllib.error.HTTPError as error:
            if error.code != 503:
                raise
            time.sleep(0.5)


async def longest_turn_s(scraping: asyncio.Future[tuple[int, int]]) -> float:
    """Return the most CPU time that one iteration of the event loop took."""
    longest_s = 0.0
    while not scraping.done():
        before_s = time.thread_time()
        await asyncio.sleep(0)
        longest_s = max(longest_s, time.thread_time() - before_s)
    return longest_s


async def measure(target: str) -> str:
    """Start a controller, and scrape it: to warm up, for CPU, for latency and for memory."""
    listen = f"127.0.0.1:{free_port()}"
    config = Config(listen=listen, apiserver=target, leader_elect=False, controllers=())
    loop = asyncio.get_running_loop()
    url = f"http://{listen}/metrics/state"
    with ProcessPoolExecutor(1, SPAWN) as client:
        async with AsyncExitStack() as resources, asyncio.TaskGroup() as tasks:
            others = asyncio.all_tasks()
            service = await start(config, tasks, resources)
            series, size = await loop.run_in_executor(client, scrape, url)
            before_s = time.thread_time()
            await loop.run_in_executor(client, scrape, url)
            cpu_s = time.thread_time() - before_s
            turn_s = await longest_turn_s(loop.run_in_executor(client, scrape, url))
            tracemalloc.start()
            await loop.run_in_executor(client, scrape, url)
            _, peak = tracemalloc.get_traced_memory()
            tracemalloc.stop()
            await service.drain()
            for task in asyncio.all_tasks() - others:
                task.cancel()
    return (
        f"{series:,} series, {size / 1e6:.1f} MB, CPU {cpu_s * 1e3:.0f} ms,"
        f" longest loop iteration {turn_s * 1e3:.1f} ms, peak memory {peak / 1e6:.1f} MB"
    )


def main() -> None:
    """Print the cost at each size."""
    print(f"# {interpreter.machine()}")
    for nodes, pods in SIZES:
        parent_pipe, child_pipe = SPAWN.Pipe()
        server = SPAWN.Process(target=api_server, args=(nodes, pods, child_pipe))
        server.start()
        try:
            print(f"{nodes:,} nodes, {pods:,} pods: {asyncio.run(measure(parent_pipe.recv()))}")
        finally:
            server.terminate()
            server.join()


if __name__ == "__main__":
    main()
