"""Fixtures for bench_controllers.py: a dedicated API server and a fake node."""

import asyncio
import subprocess
import sys
import time
from collections.abc import AsyncIterator, Callable, Iterable, Iterator
from contextlib import aclosing, asynccontextmanager, contextmanager, suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from pybernetes.api.core_v1 import ConfigMap, Namespace, Pod
from pybernetes.client.kinds import Kind
from pybernetes.client.objects import Event, ObjectsClient
from pybernetes.client.settle import components
from pybernetes.component.rpc.channel import dial
from pybernetes.machinery import errors
from pybernetes.machinery.resource import Json
from pybernetes.testing.ports import free_port
from tests.support.apiserver_process import ADMIN, ApiServerProcess, running_apiserver

NAMESPACE = "default"
NODE = "played"
CONCURRENCY = 32
SETTLE_S = 300
FIXED_TIME = "2026-01-01T00:00:00Z"


@dataclass(frozen=True, slots=True)
class BenchEnv:
    """An API server with its store, and a client."""

    server: ApiServerProcess
    client: ObjectsClient
    directory: Path

    async def fill(self, kind: type[Any], trees: Iterable[Json]) -> None:
        """Create many objects concurrently."""
        await run_concurrently(self.client.create(kind, tree, NAMESPACE) for tree in trees)

    @asynccontextmanager
    async def events[T: Kind](self, kind: type[T]) -> AsyncIterator[AsyncIterator[Event[T]]]:
        """Watch all objects of a kind, starting now."""
        since = (await self.client.list(kind, NAMESPACE)).resource_version
        stream = self.client.watch(kind, NAMESPACE, resource_version=since)
        async with aclosing(stream):
            yield stream


@asynccontextmanager
async def bench_env(directory: Path) -> AsyncIterator[BenchEnv]:
    """Run an empty store and an API server for the duration of the context."""
    directory.mkdir(parents=True)
    with running_apiserver(directory, "pybernetes", has_store_tls=True) as server:
        async with dial(f"127.0.0.1:{server.grpc_port}", server.certificates[ADMIN]) as channel:
            await asyncio.to_thread(server.add_namespace, NAMESPACE)
            yield BenchEnv(server, ObjectsClient(channel, field_manager="bench"), directory)


async def run_concurrently(calls: Iterable[Any]) -> None:
    """Await many calls with bounded concurrency."""
    waiting: Iterator[Any] = iter(calls)

    async def one_by_one() -> None:
        for call in waiting:
            await call

    async with asyncio.TaskGroup() as tasks:
        for _ in range(CONCURRENCY):
            tasks.create_task(one_by_one())


async def create_namespaces(client: ObjectsClient, count: int) -> set[str]:
    """Create namespaces with one ConfigMap each; return their names."""

    async def create(name: str) -> None:
        await client.create(Namespace, {"metadata": {"name": name}})
        await client.create(ConfigMap, {"metadata": {"name": "a"}, "data": {"b": "c"}}, name)

    names = {f"deleted-{number}" for number in range(count)}
    await run_concurrently(map(create, names))
    return names


async def delete_namespaces(client: ObjectsClient, names: set[str]) -> float:
    """Return the seconds from the first request until the last namespace is gone."""
    since = (await client.list(Namespace)).resource_version
    events = client.watch(Namespace, resource_version=since)
    async with aclosing(events), asyncio.TaskGroup() as tasks:
        started_s = time.perf_counter()
        tasks.create_task(run_concurrently(client.delete(Namespace, name) for name in list(names)))
        async for event in events:
            if event.type == "DELETED":
                names.remove(event.object.metadata.name)
                if not names:
                    return time.perf_counter() - started_s
    raise AssertionError("the watch ended")


Start = Callable[[BenchEnv, str], tuple[list[str], int]]
"""Returns the command line and port of a controller manager running the given controllers."""


def pybernetes_controller(env: BenchEnv, controllers: str) -> tuple[list[str], int]:
    """Return the command line and port of the Pybernetes controller manager."""
    port = free_port()
    tls = env.server.certificates["kube-apiserver"]
    return [
        str(Path(sys.executable).with_name("pybernetes-controller")),
        f"--listen=127.0.0.1:{port}",
        f"--apiserver=127.0.0.1:{env.server.grpc_port}",
        "--leader-elect=false",
        f"--controllers={controllers}",
        f"--tls-ca={tls.ca}",
        f"--tls-cert={tls.cert}",
        f"--tls-key={tls.key}",
    ], port


def pybernetes_controller_with_many_workers(
    env: BenchEnv, controllers: str
) -> tuple[list[str], int]:
    """Like `pybernetes_controller`, with many workers to speed up the initial sync."""
    command, port = pybernetes_controller(env, controllers)
    return [*command, f"--concurrent-syncs={2 * CONCURRENCY}"], port


def kube_controller_manager(program: str) -> Start:
    """Return a launcher for kube-controller-manager, without its default limit of 20 QPS."""

    def start(env: BenchEnv, controllers: str) -> tuple[list[str], int]:
        port = free_port()
        kubeconfig = env.server.environment()["KUBECONFIG"]
        return [
            program,
            f"--kubeconfig={kubeconfig}",
            "--leader-elect=false",
            f"--controllers={controllers}",
            "--kube-api-qps=100000",
            "--kube-api-burst=100000",
            "--bind-address=127.0.0.1",
            f"--secure-port={port}",
            f"--cert-dir={env.directory / 'certificates'}",
        ], port

    return start


@contextmanager
def running(env: BenchEnv, start: Start, controllers: str) -> Iterator[tuple[int, int]]:
    """Run a controller manager for the duration of the context; yield its pid and port."""
    command, port = start(env, controllers)
    with (env.directory / "controller.log").open("wb") as log:
        process = subprocess.Popen(command, stdout=log, stderr=log)
        try:
            yield process.pid, port
        finally:
            process.kill()
            process.wait()


async def settled(env: BenchEnv, port: int) -> None:
    """Wait until the Pybernetes controller manager is idle."""
    server = env.server
    tls = env.server.certificates[ADMIN]
    addresses = {"controller": f"127.0.0.1:{port}"}
    async with components(f"127.0.0.1:{server.grpc_port}", addresses, tls) as cluster:
        await cluster.settle(SETTLE_S)


@asynccontextmanager
async def fake_node(env: BenchEnv, *, completes: bool) -> AsyncIterator[None]:
    """Mark pods Running immediately (Succeeded with `completes`), and finish their deletion."""
    since = (await env.client.list(Pod, NAMESPACE)).resource_version
    container = {"name": "main", "ready": not completes, "image": "none", "imageID": "none"}
    state: Json = {"startedAt": FIXED_TIME}
    if completes:
        state = {"terminated": state | {"exitCode": 0, "finishedAt": FIXED_TIME}}
    else:
        state = {"running": state}
    status = {
        "phase": "Succeeded" if completes else "Running",
        "startTime": FIXED_TIME,
        "containerStatuses": [container | {"state": state, "restartCount": 0}],
        "conditions": [
            {"type": "Ready", "status": str(not completes), "lastTransitionTime": FIXED_TIME}
        ],
    }

    async def play(pod: Pod) -> None:
        name = pod.metadata.name
        with suppress(errors.NotFound):
            if pod.metadata.deletion_timestamp is not None:
                await env.client.delete(Pod, name, NAMESPACE, grace_period_s=0)
            elif pod.status.phase == "Pending":
                patch = {"status": status}
                await env.client.patch(Pod, name, patch, NAMESPACE, subresource="status")

    async def follow(tasks: asyncio.TaskGroup) -> None:
        events = env.client.watch(Pod, NAMESPACE, resource_version=since)
        async with aclosing(events):
            async for event in events:
                if event.type in ("ADDED", "MODIFIED"):
                    tasks.create_task(play(event.object))

    async with asyncio.TaskGroup() as tasks:
        watch_task = tasks.create_task(follow(tasks))
        yield
        watch_task.cancel()


def template(**spec: Any) -> Json:
    """Return a pod template with `nodeName` set, so that no scheduler is needed."""
    container = {"name": "main", "image": "none"}
    return {
        "metadata": {"labels": {"app": "bench"}},
        "spec": {"nodeName": NODE, "containers": [container], **spec},
    }
