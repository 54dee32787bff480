"""The soak test's overload phase: ten times the writers that saturate a new cluster."""

import asyncio
import os
import time
from collections.abc import Awaitable, Callable
from contextlib import aclosing, closing, suppress
from datetime import UTC, datetime
from pathlib import Path

import uvloop

from pybernetes.api.coordination_v1 import Lease
from pybernetes.api.core_v1 import ConfigMap, Namespace, Node
from pybernetes.client import kubeconfig
from pybernetes.client.connect import connect
from pybernetes.client.informer import Informers
from pybernetes.client.objects import ObjectsClient
from pybernetes.client.rest import Rest, path_of
from pybernetes.machinery.errors import ApiError
from pybernetes.machinery.resource import Json
from tests.support.local_cluster import LocalCluster
from tests.support.waiting import STALL_S

from . import logs, usage
from .overload_checks import Observations, saturating_writers
from .run import COMPACTION_S, FAILURE_CHARS
from .writers import Writers

OVERLOAD_FACTOR = 10
WRITER_COUNTS = (8, 16, 32, 64)
"""The steps of the search. Below the first, noise can end it too early for any overload. Ten times
the last fits the usual limit of 1,024 descriptors.
"""
FLAT_STEPS = 2
"""The search ends after this many doublings without growth; a single one may be noise."""
STEP_S = 3.0
PROBE_INTERVAL_S = 0.5
MARKER = "marker"
"""The ConfigMap whose changes measure the delay of a watch."""

Echo = Callable[[str], None]


def run(
    seconds: float, directory: Path, echo: Echo, *, transport: str = "", step_s: float = STEP_S
) -> Observations:
    """Run the phase in an empty directory. The cluster is stopped afterwards; its files stay."""
    seen = Observations()
    cluster = LocalCluster(directory / "cluster", runtime="fake", transport=transport)
    env = {**os.environ, "PYBERNETES_APISERVER_COMPACTION_INTERVAL_S": str(COMPACTION_S)}

    async def search_and_overload() -> None:
        with closing(Writers(cluster)) as writers:
            seen.writers = OVERLOAD_FACTOR * await _find_saturation(writers, step_s, echo)
            echo(f"Running {seen.writers} writers for {seconds:.0f} s on {cluster.spec.transport}.")
            await writers.grow_to(seen.writers)
            await _overload(cluster, writers, seconds, seen)

    try:
        cluster.up(env=env)
        pids = usage.pids(cluster.spec)
        try:
            uvloop.run(search_and_overload())
        except* (AssertionError, ApiError, OSError) as group:
            seen.failures += [repr(error)[:FAILURE_CHARS] for error in group.exceptions]
        for name, pid in usage.pids(cluster.spec).items():
            if pid != pids[name]:
                seen.failures.append(f"{name} restarted; see supervisor.log")
    finally:
        if (cluster.data_dir / "cluster.json").exists():
            cluster.down()
    seen.failures += logs.problems(cluster.data_dir / "logs")
    return seen


async def _find_saturation(writers: Writers, step_s: float, echo: Echo) -> int:
    """Double the writers until the rate stops growing; return how many reached that rate."""
    rates: dict[int, float] = {}
    for count in WRITER_COUNTS:
        await writers.grow_to(count)
        rates[count] = await writers.write(step_s)
        echo(f"{count:4} writers: {rates[count]:5.0f} writes/s")
        if count >= saturating_writers(rates) * 2**FLAT_STEPS:
            break
    return saturating_writers(rates)


async def _overload(
    cluster: LocalCluster, writers: Writers, seconds: float, seen: Observations
) -> None:
    async with (
        connect(cluster.kubeconfig, timeout_s=STALL_S) as client,
        asyncio.TaskGroup() as tasks,
    ):
        await client.create_raw(ConfigMap.resource, {"metadata": {"name": MARKER}}, "default")
        informers = Informers(client, tasks)
        probes = _Probes(cluster, client, informers, seen)
        informers.start()
        await informers.wait_synced()
        probing = tasks.create_task(probes.run(seconds))
        try:
            seen.writes_per_s = await writers.write(seconds)
        finally:
            seen.writes_s = writers.latencies_s()
        await probing
        informers.stop()


class _Probes:
    """The cluster's other clients. Each repeats on its own, so that a slow one delays no other."""

    def __init__(
        self, cluster: LocalCluster, client: ObjectsClient, informers: Informers, seen: Observations
    ) -> None:
        self._client = client
        self._seen = seen
        access = kubeconfig.load(cluster.data_dir.parent, cluster.kubeconfig, "")
        self._rest = Rest(access, timeout_s=STALL_S)
        self._pids = usage.pids(cluster.spec)
        self._has_event = asyncio.Event()
        self._config_maps = informers.of(ConfigMap, namespace="default")
        self._config_maps.add_handler(lambda _old, _new: self._has_event.set())

    async def run(self, seconds: float) -> None:
        probes = {
            "GET of a namespace": self._get_namespace,
            "LIST of nodes": self._check_nodes,
            "LIST of Leases": self._check_leases,
            "write for the watch": self._check_watch,
            "memory measurement": self._measure_memory,
        }
        async with aclosing(self._rest), asyncio.TaskGroup() as tasks:
            for name, probe in probes.items():
                tasks.create_task(self._repeat(name, probe, seconds))

    async def _repeat(
        self, name: str, probe: Callable[[], Awaitable[None]], seconds: float
    ) -> None:
        end_s = time.monotonic() + seconds
        while time.monotonic() < end_s:
            try:
                await probe()
            except (ApiError, OSError) as error:
                self._seen.failures.append(f"a {name} failed: {error}")
            await asyncio.sleep(PROBE_INTERVAL_S)

    async def _read(self, path: str) -> Json:
        """Read through REST, because the gRPC client hides failures by retrying."""
        started_s = time.monotonic()
        response = await self._rest.get(path)
        self._seen.reads_s.append(time.monotonic() - started_s)
        return response

    async def _get_namespace(self) -> None:
        await self._read(path_of(Namespace.resource, name="default"))

    async def _check_nodes(self) -> None:
        nodes = await self._read(path_of(Node.resource))
        for node in nodes["items"]:
            self._seen.check_node(node)

    async def _check_leases(self) -> None:
        requested_at = datetime.now(UTC)
        leases = await self._read(path_of(Lease.resource))
        for lease in leases["items"]:
            self._seen.check_lease(lease, requested_at)

    async def _check_watch(self) -> None:
        patch = {"data": {"time": str(time.monotonic())}}
        written = await self._client.patch_raw(ConfigMap.resource, MARKER, patch, "default")
        written_s = time.monotonic()
        with suppress(TimeoutError):
            async with asyncio.timeout(STALL_S):
                while self._config_maps.revision < int(written["metadata"]["resourceVersion"]):
                    self._has_event.clear()
                    await self._has_event.wait()
        self._seen.check_watch_delay(time.monotonic() - written_s)

    async def _measure_memory(self) -> None:
        for name, pid in self._pids.items():
            self._seen.memory_mib[name].append(usage.anonymous_mib(pid))
