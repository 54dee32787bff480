"""The load of a chaos run: API writes, guestbook requests, Jobs, rollouts and bad releases."""

import asyncio
import socket
from collections.abc import AsyncIterator, Coroutine
from contextlib import asynccontextmanager
from itertools import count
from pathlib import Path
from typing import Any

import aiohttp
import orjson

from pybernetes.api.apps_v1 import Deployment, StatefulSet
from pybernetes.api.batch_v1 import Job
from pybernetes.api.core_v1 import ConfigMap, Node, Pod
from pybernetes.client.objects import ObjectsClient
from pybernetes.cluster.spec import ClusterSpec
from pybernetes.component import fault_directory
from pybernetes.contracts.node_faults import Kind
from pybernetes.machinery.conditions import is_ready
from pybernetes.machinery.errors import NotFound
from pybernetes.machinery.resource import Json, Resource
from pybernetes.operations.chaos.load import fetch, repeat
from tests.support.waiting import eventually

from . import workload
from .check import is_settled
from .history import History, Write

NAMESPACE = "default"
NODE_PORT = 30_080
WRITE_INTERVAL_S = 0.1
CONNECT_INTERVAL_S = 0.02
WORKLOAD_INTERVAL_S = 0.5


class Load:
    """Makes requests and records their outcomes."""

    def __init__(
        self,
        spec: ClusterSpec,
        client: ObjectsClient,
        http: aiohttp.ClientSession,
        witness: Path,
        history: History,
    ) -> None:
        self._spec = spec
        self._client = client
        self._http = http
        self._witness = witness
        self._history = history
        self._numbers = count()
        self._revision = 0
        self._guestbook_lock = asyncio.Lock()
        self.url = f"http://{spec.node_ip(1)}:{NODE_PORT}"
        self.jobs = 0
        """The number of completed Jobs."""
        self.rollouts = {"guestbook": 0, workload.STATEFULSET: 0}
        """The number of completed rollouts per workload."""
        self.applies = 0
        """The number of bad releases that were applied and dealt with, repeats included."""
        self.force_deletions = 0
        self.warmed_up = asyncio.Event()
        """Set once a Job, a rollout of each workload and a repeated bad release have completed."""

    def loops(self, slowdown: float) -> list[Coroutine[Any, Any, None]]:
        """Return the loops that make requests, and keep a Job and three rollouts in progress."""
        history = self._history
        changes = (
            self._next_job,
            self._next_bad_release,
            self._force_delete,
            self._next_guestbook_rollout,
            lambda: self._next_rollout(StatefulSet.resource, workload.STATEFULSET),
        )
        write_s = slowdown * WRITE_INTERVAL_S
        return [
            *(repeat(self._write, history.api_requests, write_s) for _ in range(2)),
            repeat(self._get_version, history.http_requests, WRITE_INTERVAL_S),
            repeat(self._post_entry, history.http_requests, 2 * write_s),
            repeat(self._connect, history.connects, slowdown * CONNECT_INTERVAL_S),
            *(repeat(change, [], slowdown * WORKLOAD_INTERVAL_S) for change in changes),
        ]

    @asynccontextmanager
    async def steady_guestbook(self) -> AsyncIterator[None]:
        """Finish the guestbook's rollout, and begin no other during the context.

        While nothing can be written, a pod that exits stays an endpoint, and refuses requests.
        """
        async with self._guestbook_lock:
            await eventually(self._is_guestbook_steady)
            yield

    async def _is_guestbook_steady(self) -> bool:
        """Return whether there is no surplus pod, without which a rollout deletes none."""
        deployment = await self._client.get(Deployment, "guestbook", NAMESPACE)
        selector = f"app=guestbook,role!={workload.NEVER_READY}"
        pods = await self._client.list(Pod, NAMESPACE, label_selector=selector)
        return len(pods.items) == deployment.spec.replicas

    async def _next_guestbook_rollout(self) -> None:
        async with self._guestbook_lock:
            await self._next_rollout(Deployment.resource, "guestbook")

    async def _write(self) -> None:
        name = f"write-{next(self._numbers)}"
        floor = self._revision
        configmap = {"metadata": {"name": name}, "data": {"payload": name}}
        created = await self._client.create_raw(ConfigMap.resource, configmap, NAMESPACE)
        revision = int(created["metadata"].get("resourceVersion") or 0)
        self._revision = max(self._revision, revision)
        self._history.writes.append(Write(name, revision, floor))
        try:
            await self._client.get_raw(ConfigMap.resource, name, NAMESPACE)
        except NotFound:
            self._history.stale_reads.append(name)

    async def _get_version(self) -> None:
        response = orjson.loads(await fetch(self._http, f"{self.url}/whoami"))
        self._history.versions.add(response["version"])

    async def _post_entry(self) -> None:
        # each line is 16 bytes, so a full disk cannot cause a torn write
        entry = f"{next(self._numbers):013}"
        await fetch(self._http, f"{self.url}/entries", entry.encode())
        self._history.entries.append(entry)

    async def _connect(self) -> None:
        with socket.socket() as probe:
            probe.setblocking(False)
            address = self._spec.kubernetes_address, 443
            await asyncio.get_running_loop().sock_connect(probe, address)

    async def _next_job(self) -> None:
        """Delete Jobs that are complete; create the next one when none is left."""
        jobs = await self._client.list_raw(Job.resource, NAMESPACE)
        for each in jobs:
            if is_settled({**each, "kind": "Job"}):
                name = each["metadata"]["name"]
                await self._client.delete_raw(
                    Job.resource, name, NAMESPACE, propagation="Background"
                )
                self.jobs += 1
        if self.jobs and self.applies > 1 and all(self.rollouts.values()):
            self.warmed_up.set()
        if not jobs:
            job = workload.job(f"job-{next(self._numbers)}", self._witness)
            await self._client.create_raw(Job.resource, job, NAMESPACE)

    async def _force_delete(self) -> None:
        """Force-delete a pod that is stuck on a failed node, as an impatient administrator does."""
        pod = await self._client.get(Pod, workload.FORCE_DELETED, NAMESPACE)
        node = pod.spec.node_name
        is_stuck = pod.metadata.deletion_timestamp and fault_directory.read(self._spec.faults).of(
            node
        )
        if not is_stuck or is_ready(await self._client.get(Node, node)):
            return
        uid = pod.metadata.uid
        self._history.abandoned.add(uid)  # first, because a request that fails may still be applied
        await self._client.delete(Pod, pod.metadata.name, NAMESPACE, uid=uid, grace_period_s=0)
        self.force_deletions += 1
        if fault_directory.read(self._spec.faults).has(Kind.STOP, node):
            self._history.abandoned.remove(uid)  # it is dead, and the node must not revive it

    async def _next_bad_release(self) -> None:
        resource = Deployment.resource
        name = workload.RELEASED
        obj = await self._client.get_raw(resource, name, NAMESPACE)
        if is_settled({**obj, "kind": resource.kind}):
            await self._client.patch_raw(resource, name, workload.bad_release(obj), NAMESPACE)
            self.applies = workload.applies(obj)

    async def _next_rollout(self, resource: Resource, name: str) -> None:
        obj = await self._client.get_raw(resource, name, NAMESPACE)
        if is_settled({**obj, "kind": resource.kind}):
            generation = obj["metadata"]["generation"]
            template: Json = {"metadata": {"annotations": {"rollout": str(generation)}}}
            await self._client.patch_raw(
                resource, name, {"spec": {"template": template}}, NAMESPACE
            )
            self.rollouts[name] = generation - 1  # last, so that the warm-up includes the patch
