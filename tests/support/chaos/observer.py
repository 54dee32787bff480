"""Records a cluster's watch events, Raft leaders and final state after the faults."""

import asyncio
from collections.abc import Coroutine
from contextlib import AsyncExitStack, aclosing
from pathlib import Path
from typing import Any

import aiohttp
import grpc
import orjson

from pybernetes.api.apps_v1 import ControllerRevision, Deployment, ReplicaSet, StatefulSet
from pybernetes.api.batch_v1 import Job
from pybernetes.api.core_v1 import ConfigMap, Node, Pod, Service
from pybernetes.api.discovery_v1 import EndpointSlice
from pybernetes.client.objects import ObjectsClient
from pybernetes.cluster import control, plan
from pybernetes.cluster.spec import ClusterSpec
from pybernetes.component.rpc.channel import dial
from pybernetes.component.tls import TlsFiles
from pybernetes.machinery.errors import ApiError, Gone
from pybernetes.machinery.resource import Json, Resource
from pybernetes.operations.chaos.load import TIMEOUT_S, fetch
from pybernetes.operations.inspection import status
from pybernetes.rpc.etcd import rpc_pb2 as pb
from pybernetes.rpc.etcd.rpc_pb2_grpc import MaintenanceStub

from . import workload
from .history import History, State, WatchLog
from .load import NAMESPACE

KINDS = (
    Pod,
    ConfigMap,
    EndpointSlice,
    ControllerRevision,
    ReplicaSet,
    Job,
    StatefulSet,
    Deployment,
    Service,
    Node,
)
"""Resources in listing order: dependents come first, so that a new dependent's owner is also
listed.
"""
RETRY_S = 0.1
LEADER_INTERVAL_S = 0.25


class Observer:
    """A read-only client that records the history."""

    def __init__(
        self, spec: ClusterSpec, client: ObjectsClient, history: History, stack: AsyncExitStack
    ) -> None:
        self._spec = spec
        self._client = client
        self._history = history
        self._stores: dict[str, Any] = {}
        environment = plan.store_environment(spec)
        tls = TlsFiles(*(Path(environment[f"ETCDCTL_{x}"]) for x in ("CACERT", "CERT", "KEY")))
        for process in plan.processes(spec)[: spec.stores]:
            channel = dial(process.health, tls)
            stack.push_async_callback(channel.close, None)
            self._stores[process.name] = MaintenanceStub(channel)

    def loops(self) -> list[Coroutine[Any, Any, None]]:
        """Return the recording loops, which run until cancelled."""
        return [
            self._watch(ConfigMap.resource, self._history.configmaps),
            self._watch(Pod.resource, self._history.pods),
            self._watch(Deployment.resource, self._history.deployments),
            *map(self._record_leaders, self._stores.values()),
        ]

    async def _watch(self, resource: Resource, logs: list[WatchLog]) -> None:
        log = None
        while True:
            try:
                if log is None:
                    items, revision = await self._client.list_raw_at(resource, NAMESPACE)
                    logs.append(log := WatchLog(int(revision), items))
                events = self._client.watch_raw(
                    resource, NAMESPACE, resource_version=str(log.end), bookmarks=False
                )
                async with aclosing(events):
                    async for event in events:
                        log.events.append(event.object)
            except Gone:
                log = None
            except ApiError:  # the API server is down: resume from the last revision
                await asyncio.sleep(RETRY_S)

    async def _record_leaders(self, store: Any) -> None:
        while True:
            await asyncio.sleep(LEADER_INTERVAL_S)
            try:
                response = await store.Status(pb.StatusRequest(), timeout=TIMEOUT_S)
            except grpc.RpcError:  # this member is down
                continue
            if response.leader:
                self._history.leaders.setdefault(response.raftTerm, set()).add(response.leader)

    async def state(self, http: aiohttp.ClientSession, url: str, witness: Path) -> State:
        """Return the current state. Anything that cannot be read counts as not ready."""
        state = State(containers=workload.running_containers(witness))
        observed = await asyncio.to_thread(status.observe, self._spec)
        state.unready = control.unready(self._spec, observed) if observed else ["the supervisor"]
        try:
            async with asyncio.timeout(TIMEOUT_S):
                state.objects = await self._objects()
                state.hashes = await self._hashes()
                state.guestbook = orjson.loads(await fetch(http, f"{url}/entries"))
        except (OSError, aiohttp.ClientError, ApiError, grpc.RpcError) as error:
            state.unready.append(f"a request that fails: {type(error).__name__}: {error}")
        return state

    async def _objects(self) -> list[Json]:
        return [
            {**each, "kind": kind.resource.kind}
            for kind in KINDS
            for each in await self._client.list_raw(kind.resource, NAMESPACE)
        ]

    async def _hashes(self) -> dict[str, tuple[int, int]]:
        """Hash each member's store at the latest acknowledged write; a lagging member returns an
        error.
        """
        revision = max((each.revision for each in self._history.writes), default=1)
        hashes = {}
        for name, store in self._stores.items():
            response = await store.HashKV(pb.HashKVRequest(revision=revision))
            hashes[name] = response.compact_revision, response.hash
        return hashes
