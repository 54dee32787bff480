"""An in-process node agent with an in-memory API server, for pod lifecycle tests."""

import asyncio
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from dataclasses import replace
from pathlib import Path
from typing import Any

from pybernetes.api.core_v1 import ContainerStateTerminated, Event, Node, Pod
from pybernetes.component.clock import SystemClock
from pybernetes.component.ids import SystemIds
from pybernetes.component.run import serve
from pybernetes.machinery.errors import NotFound
from pybernetes.machinery.resource import Json
from pybernetes.services.nodeagent.app import start
from pybernetes.services.nodeagent.config import Config
from pybernetes.services.nodeagent.node.runtimes import cleanup
from pybernetes.testing.ports import free_port

from . import one_node
from .builders import pod_tree
from .object_store import ObjectRef
from .objects import FakeObjects

IMAGE = "python:3.14-slim"
WITHIN_S = 60.0
SLEEP = "trap exit TERM; sleep 1000 & wait"
"""A script that runs until SIGTERM."""


class PodBench:
    """One node, with access to the pod statuses and events that its agent reports."""

    def __init__(self, api: FakeObjects, config: Config) -> None:
        self.api = api
        self.config = config

    def run(self, name: str, script: str = "", /, containers: Any = None, **spec: Any) -> None:
        """Create a pod with the given containers, or with one that runs a shell script."""
        mains = containers or [container("main", script)]
        settings: Json = {"restartPolicy": "Never", "terminationGracePeriodSeconds": 5} | spec
        node = self.config.node_name
        self.api.put(Pod, pod_tree(name, node=node, containers=mains, **settings))

    def pod(self, name: str) -> Pod:
        """Return a pod from the API server."""
        return self.api.get(Pod, name, "default")

    def change(self, name: str, patch: Json) -> None:
        """Patch a pod's spec or status, as a client other than the node would."""
        ref = ObjectRef("", "pods", "default", name)
        self.api.store.patch(ref, patch, "strategic", "status" if "status" in patch else "")

    def delete(self, name: str, grace_s: int | None = None) -> None:
        """Request graceful deletion of a pod."""
        options = {} if grace_s is None else {"gracePeriodSeconds": grace_s}
        self.api.store.delete(ObjectRef("", "pods", "default", name), options)

    async def watch_until(self, predicate: Callable[[], Any]) -> None:
        """Wait until a predicate on the API server's state holds."""
        changed = asyncio.Event()
        self.api.watchers.add(changed)
        try:
            async with asyncio.timeout(WITHIN_S):
                while not predicate():
                    changed.clear()
                    await changed.wait()
        except TimeoutError:
            statuses = {each.metadata.name: each.status for each in self.api.list(Pod)}
            events = [(each.reason, each.message) for each in self.api.list(Event)]
            raise AssertionError(f"timed out: {statuses}, {events}") from None
        finally:
            self.api.watchers.discard(changed)

    async def ended(self, name: str, container: str = "main") -> ContainerStateTerminated:
        """Wait until a pod has terminated; return the terminated state of its container."""
        await self.watch_until(lambda: self.pod(name).status.phase in ("Succeeded", "Failed"))
        status = self.pod(name).status
        for each in (*status.init_container_statuses, *status.container_statuses):
            if each.name == container and each.state.terminated is not None:
                return each.state.terminated
        raise AssertionError(f"{container} did not end: {status}")

    async def gone(self, name: str) -> None:
        """Wait until a pod has been removed."""

        def is_gone() -> bool:
            try:
                self.pod(name)
            except NotFound:
                return True
            return False

        await self.watch_until(is_gone)

    def events(self, name: str) -> list[tuple[str, str]]:
        """Return the reason and message of each event of a pod."""
        matching = [each for each in self.api.list(Event) if each.involved_object.name == name]
        return [(each.reason, each.message) for each in matching]


def container(name: str, script: str, **more: Any) -> Json:
    """Return a container that runs a shell script."""
    return {"name": name, "image": IMAGE, "command": ["sh", "-c", script], **more}


@asynccontextmanager
async def running(
    directory: Path, network: str, runtime: str, **flags: Any
) -> AsyncIterator[PodBench]:
    """Run a node agent for the duration of the context, then clean up the node."""
    async with FakeObjects(ids=SystemIds()) as api:
        config = replace(
            one_node.config(directory, network, runtime),
            apiserver=api.target,
            pod_manifest_path=directory / "manifests",
            listen=f"127.0.0.1:{free_port()}",
            **flags,
        )
        stop = asyncio.Event()
        serving = asyncio.ensure_future(serve(start, config, stop))
        bench = PodBench(api, config)
        try:
            await bench.watch_until(lambda: api.list(Node) and api.list(Node)[0].status.conditions)
            yield bench
        finally:
            stop.set()
            await serving
            await cleanup(config, SystemClock())
