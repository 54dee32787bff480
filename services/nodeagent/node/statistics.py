"""Usage statistics of the node and its pods, for eviction, `/stats/summary` and metrics.

Node statistics take under a millisecond. Pods are measured on demand; until the node is under
pressure, the eviction manager measures only pods with storage limits.
"""

import os
from collections.abc import Callable, Iterable, Mapping, Sequence
from datetime import UTC, datetime
from functools import cached_property
from pathlib import Path
from typing import Final

from pybernetes.api.core_v1 import Pod
from pybernetes.component.clock import Clock
from pybernetes.linux import machine
from pybernetes.linux.pids import read_proc_file
from pybernetes.uninterrupted import in_thread

from ..cgroups.pods import PodGroups
from ..config import Config
from ..core.node.stats import NetworkStats, NodeStats, PodStats, Summary
from ..core.node.usage import NANOS, Run
from ..core.resources.files import Usage, total
from ..core.resources.psi import KINDS, stalls_of
from ..core.resources.storage import SHARED, Disk, DiskUsage, Storage
from ..core.resources.summary import Container, Node, PodMeasurements, node_stats, pod_stats
from ..core.resources.traffic import network_of
from ..host.disks import disk_of, empty_dirs_usage
from ..runtime.protocol import ContainerRuntime
from ..volumes import files
from .meter import Measurement, Meter, ObservedLookup

PROC: Final = Path("/proc")


class Statistics:
    """Measures a node and its pods.

    `groups` manages the pods' cgroups, and `pods` lists the node's pods. `cached` takes a pod's UID
    and returns the last observed state of its containers.
    """

    def __init__(
        self,
        config: Config,
        runtime: ContainerRuntime,
        groups: PodGroups,
        pods: Callable[[], Iterable[Pod]],
        clock: Clock,
        cached: ObservedLookup = lambda _: None,
    ) -> None:
        self._config = config
        self._runtime = runtime
        self._cgroups = groups
        self.meter = Meter(runtime, clock, groups, cached)
        self._list_pods = pods
        self._last_observed = cached
        self._clock = clock

    @property
    def has_image_disk(self) -> bool:
        """Whether images and writable layers are on another file system than the node's data."""
        runtime_dir = self._runtime.folder
        return (
            runtime_dir is not None
            and runtime_dir.stat().st_dev != self._config.data_dir.stat().st_dev
        )

    async def node(self) -> NodeStats:
        """Return the node's statistics; cheap enough to poll."""
        summed_usage = await self._sum_pod_usage()
        return node_stats(await in_thread(self._read_node, summed_usage), self._clock.now())

    async def _sum_pod_usage(self) -> Usage | None:
        """Add up the usage of all containers, or return None if the sum is not needed.

        It is needed if no cgroup reports the total, and the pods may use only part of the machine's
        memory: either `--node-memory` is set, or some memory is reserved for the system.
        """
        # Without reserved memory, the machine runs out of memory before the pods reach their limit.
        has_reserve = self._cgroups.memory_bytes < self._cgroups.capacity_bytes
        has_node_memory_limit = bool(self._cgroups.size.memory_bytes)
        if has_node_memory_limit and await in_thread(self.meter.cgroup_usage) is None:
            measurement = await self.meter.measure({pod.metadata.uid for pod in self._list_pods()})
            return total(measurement.usage.values())
        if has_reserve and not self._runtime.uses_pod_cgroups:
            observed = filter(
                None, (self._last_observed(pod.metadata.uid) for pod in self._list_pods())
            )
            runs = [run for state in observed for run in state.running()]
            return await in_thread(total, filter(None, map(self._cgroups.usage, runs)))
        return None

    def usage_of_pod(self, pod: Pod) -> Usage | None:
        """Return the usage of a pod's cgroup; None if its containers must be summed instead."""
        return self._cgroups.usage_of_pod(pod) if self._runtime.uses_pod_cgroups else None

    async def summary(self, *, with_storage: bool = True) -> Summary:
        """Return the current usage of the node and all pods; storage is the expensive part."""
        pods = list(self._list_pods())
        measurement = await self.meter.measure({pod.metadata.uid for pod in pods})
        image_bytes = sum(image.size_bytes for image in await self._runtime.images())
        node = node_stats(
            await in_thread(self._read_node, total(measurement.usage.values())),
            self._clock.now(),
            nanocores=measurement.node.cpu_nanocores,
            cpu_ns=round(measurement.node.cpu_s * NANOS),
            image_bytes=image_bytes,
            network=_read_network_stats(os.getpid(), self._clock.now()),
            stalls=stalls_of({kind: _read_optional(PROC / "pressure" / kind) for kind in KINDS}),
        )
        pod_stats_list = await self._pod_stats_of(pods, measurement, with_storage=with_storage)
        return Summary(node=node, pods=pod_stats_list)

    async def pods(self, pods: Sequence[Pod]) -> tuple[PodStats, ...]:
        """Return the current usage of those pods that have running containers."""
        measurement = await self.meter.measure({pod.metadata.uid for pod in pods})
        return await self._pod_stats_of(pods, measurement)

    async def _pod_stats_of(
        self, pods: Iterable[Pod], measurement: Measurement, *, with_storage: bool = True
    ) -> tuple[PodStats, ...]:
        running: dict[str, dict[str, Run]] = {}  # by pod uid, then by container name
        for run in measurement.runs:
            running.setdefault(run.uid, {})[run.container] = run
        active = [(pod, running[pod.metadata.uid]) for pod in pods if pod.metadata.uid in running]
        storage: dict[str, Mapping[str, Storage]] = {}
        if with_storage:
            for pod, _ in active:
                storage[pod.metadata.uid] = await self._runtime.storage(pod.metadata.uid)
        disk = disk_of(self._config.data_dir)

        def stats() -> tuple[PodStats, ...]:
            return tuple(
                self._build_pod_stats(pod, runs, measurement, storage.get(pod.metadata.uid), disk)
                for pod, runs in active
            )

        return await in_thread(stats)

    def _build_pod_stats(
        self,
        pod: Pod,
        runs: Mapping[str, Run],
        measurement: Measurement,
        storage: Mapping[str, Storage] | None,
        disk: Disk,
    ) -> PodStats:
        """Build a pod's statistics; `storage` is None if disk usage was not requested."""
        uid = pod.metadata.uid
        now = self._clock.now()
        statuses = (*pod.status.init_container_statuses, *pod.status.container_statuses)
        started_at = {
            status.name: status.state.running.started_at
            for status in statuses
            if status.state.running
        }
        containers = tuple(
            Container(
                name=name,
                started_at=started_at.get(name) or now,
                usage=measurement.usage[run],
                nanocores=measurement.runs[run].cpu_nanocores,
                storage=(storage or {}).get(name, Storage()),
            )
            for name, run in sorted(runs.items())
        )
        pid = measurement.pids[next(iter(runs.values()))]  # any container shows the pod's network
        root = files.root_of(self._config.data_dir, uid)
        volume_usage = empty_dirs_usage(root, pod) if storage is not None else {}
        volumes = {
            name: DiskUsage(usage.bytes, usage.inodes) for name, usage in volume_usage.items()
        }
        memory_volumes = (
            volume for volume in pod.spec.volumes if volume.empty_dir and volume.empty_dir.medium
        )
        has_network = not (pod.spec.host_network or self._runtime.shares_network)
        measurements = PodMeasurements(
            containers=containers,
            usage=self.usage_of_pod(pod),
            network=_read_network_stats(pid, now) if has_network else None,
            stalls=self._cgroups.stalls(pod) if self._runtime.uses_pod_cgroups else {},
            volumes=volumes,
            # The disk usage of the files in /etc that the pod's containers share.
            shared=(storage or {}).get(SHARED, Storage()).layer,
            in_memory=frozenset(volume.name for volume in memory_volumes),
        )
        return pod_stats(pod, measurements, disk, now)

    @cached_property
    def _booted_at(self) -> datetime:
        return datetime.fromtimestamp(machine.cpu_stat().booted_at_s, UTC)

    def _read_node(self, summed_containers: Usage | None) -> Node:
        """Read the node's counters; `summed_containers` stands in for a missing cgroup."""
        pids, pids_max = machine.pid_usage()
        data_dir = self._config.data_dir
        runtime_dir = self._runtime.image_folder or self._runtime.folder
        size_bytes = self._cgroups.size.memory_bytes  # `--node-memory`; 0 means the whole machine
        # The sum stands in for the cgroup of all pods only in these two cases.
        is_summed = size_bytes or not self._runtime.uses_pod_cgroups
        summed_usage = summed_containers if is_summed else None
        return Node(
            name=self._config.node_name,
            booted_at=self._booted_at,
            meminfo=machine.meminfo(),
            pids=pids,
            pids_max=pids_max,
            disk=disk_of(data_dir),
            image_disk=disk_of(runtime_dir) if runtime_dir else None,
            pods=self.meter.cgroup_usage() or summed_usage,
            size_bytes=size_bytes,
            pods_memory_bytes=self._cgroups.memory_bytes,
        )


def _read_optional(path: Path) -> str:
    """Read a kernel file; return "" if it is unsupported or unavailable."""
    try:
        return path.read_text()
    except OSError:
        return ""


def _read_network_stats(pid: int, now: datetime) -> NetworkStats | None:
    """Return the traffic counters of a process's network namespace."""
    return network_of(read_proc_file(pid, "net/dev") or "", now)
