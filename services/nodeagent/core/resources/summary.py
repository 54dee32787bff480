"""Builds the kubelet's Summary from measurements. Pure.

Source: Kubernetes, pkg/kubelet/stats (cri_stats_provider.go, helper.go).
"""

from collections.abc import Mapping
from dataclasses import field
from datetime import datetime
from typing import Final

import msgspec

from pybernetes.api.core_v1 import Pod
from pybernetes.primitives.dataclass import dataclass

from ..node.stats import (
    ClaimReference,
    ContainerStats,
    CpuStats,
    FsStats,
    IoStats,
    MemoryStats,
    NetworkStats,
    NodeStats,
    PodReference,
    PodStats,
    ProcessStats,
    RlimitStats,
    RuntimeStats,
    Summary,
    SwapStats,
    VolumeStats,
)
from .files import Usage, total
from .pressure import ALL_PODS
from .psi import Stalls
from .storage import Disk, DiskUsage, Storage

KIB: Final = 1024


@dataclass(frozen=True, slots=True, kw_only=True)
class Container:
    """The measured usage of a running container."""

    name: str
    started_at: datetime
    usage: Usage
    nanocores: int
    storage: Storage = Storage()


@dataclass(frozen=True, slots=True, kw_only=True)
class PodMeasurements:
    """The measured usage of a pod."""

    containers: tuple[Container, ...]
    usage: Usage | None = None
    """The usage of the pod's cgroup; if None, the containers' usage is summed."""
    network: NetworkStats | None = None
    stalls: Stalls = field(default_factory=dict)
    volumes: Mapping[str, DiskUsage] = field(default_factory=dict)
    in_memory: frozenset[str] = frozenset()
    """Names of memory-backed volumes."""
    shared: DiskUsage = DiskUsage()
    """The files in /etc that the containers share."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Node:
    """The measured capacity and usage of the node."""

    name: str
    booted_at: datetime
    meminfo: Mapping[str, int]
    """The values of /proc/meminfo, in KiB."""
    pids: int
    pids_max: int | None
    """None if the kernel reports no limit, as in gVisor."""
    disk: Disk
    image_disk: Disk | None = None
    """The image file system; None if images are on `disk`."""
    pods: Usage | None = None
    """The total usage of all pods."""
    pods_memory_bytes: int = 0
    """The memory limit of all pods together."""
    size_bytes: int = 0
    """The node's --node-memory; 0 means the whole machine."""


def node_stats(
    node: Node,
    at: datetime,
    *,
    nanocores: int | None = None,
    cpu_ns: int | None = None,
    image_bytes: int | None = None,
    network: NetworkStats | None = None,
    stalls: Stalls | None = None,
) -> NodeStats:
    """Build the node's part of the Summary."""
    kib = node.meminfo
    psi = stalls or {}
    swap = kib.get("SwapTotal", 0), kib.get("SwapFree", 0)
    images = _fs(node.image_disk or node.disk, at, image_bytes)
    return NodeStats(
        node_name=node.name,
        start_time=node.booted_at,
        system_containers=_all_pods(node, at),
        cpu=CpuStats(
            time=at,
            usage_nano_cores=nanocores,
            usage_core_nano_seconds=cpu_ns,
            psi=psi.get("cpu"),
        ),
        io=_io(psi, at),
        memory=msgspec.structs.replace(_node_memory(node, at), psi=psi.get("memory")),
        network=network,
        fs=_fs(node.disk, at, node.disk.size_bytes - node.disk.free_bytes),
        runtime=RuntimeStats(image_fs=images, container_fs=images),
        rlimit=RlimitStats(time=at, maxpid=node.pids_max, curproc=node.pids),
        swap=SwapStats(
            time=at, swap_available_bytes=swap[1] * KIB, swap_usage_bytes=(swap[0] - swap[1]) * KIB
        ),
    )


def _node_memory(node: Node, at: datetime) -> MemoryStats:
    """Return the machine's memory, or for a node with a size, that of its pods."""
    kib = node.meminfo
    size = kib["MemTotal"]
    free = kib.get("MemFree", 0)
    available = kib.get("MemAvailable", free)
    if node.size_bytes and node.pods is not None:
        # The sizes of a machine's nodes may add up to more than it has.
        limit_bytes = min(node.size_bytes, node.pods.working_set_bytes + available * KIB)
        return _memory(node.pods, at, limit_bytes)
    return MemoryStats(
        time=at,
        available_bytes=available * KIB,
        usage_bytes=(size - free) * KIB,
        working_set_bytes=(size - available) * KIB,
        rss_bytes=kib.get("AnonPages", 0) * KIB,
    )


def pod_stats(pod: Pod, measurements: PodMeasurements, disk: Disk, at: datetime) -> PodStats:
    """Build a pod's part of the Summary."""
    meta = pod.metadata
    usage = measurements.usage or total(each.usage for each in measurements.containers)
    disk_usage = [each for container in measurements.containers for each in container.storage]
    disk_usage.append(measurements.shared)
    disk_usage += [
        each for name, each in measurements.volumes.items() if name not in measurements.in_memory
    ]
    return PodStats(
        pod_ref=PodReference(name=meta.name, namespace=meta.namespace, uid=meta.uid),
        start_time=pod.status.start_time or at,
        containers=tuple(_container(each, disk, at) for each in measurements.containers),
        cpu=msgspec.structs.replace(
            _cpu(usage, sum(each.nanocores for each in measurements.containers), at),
            psi=measurements.stalls.get("cpu"),
        ),
        memory=msgspec.structs.replace(_memory(usage, at), psi=measurements.stalls.get("memory")),
        io=_io(measurements.stalls, at),
        network=measurements.network,
        volumes=tuple(
            _volume(pod, name, disk_usage, disk, at)
            for name, disk_usage in measurements.volumes.items()
        ),
        ephemeral_storage=_fs(
            disk, at, sum(k.bytes for k in disk_usage), sum(k.inodes for k in disk_usage)
        ),
        process_stats=ProcessStats(process_count=usage.pids),
        swap=SwapStats(time=at, swap_usage_bytes=usage.swap_bytes),
    )


def _io(stalls: Stalls, at: datetime) -> IoStats | None:
    return IoStats(time=at, psi=stalls["io"]) if "io" in stalls else None


def _container(measurements: Container, disk: Disk, at: datetime) -> ContainerStats:
    return ContainerStats(
        name=measurements.name,
        start_time=measurements.started_at,
        cpu=_cpu(measurements.usage, measurements.nanocores, at),
        memory=_memory(measurements.usage, at),
        rootfs=_fs(disk, at, *measurements.storage.layer),
        logs=_fs(disk, at, *measurements.storage.logs),
        swap=SwapStats(time=at, swap_usage_bytes=measurements.usage.swap_bytes),
    )


def _all_pods(node: Node, at: datetime) -> tuple[ContainerStats, ...]:
    if node.pods is None:
        return ()
    memory = _memory(node.pods, at, node.pods_memory_bytes)
    cpu = CpuStats(time=at, usage_core_nano_seconds=node.pods.cpu_ns)
    name = ALL_PODS
    started_at = node.booted_at
    return (ContainerStats(name=name, start_time=started_at, cpu=cpu, memory=memory),)


def _cpu(usage: Usage, nanocores: int, at: datetime) -> CpuStats:
    return CpuStats(time=at, usage_nano_cores=nanocores, usage_core_nano_seconds=usage.cpu_ns)


def _memory(usage: Usage, at: datetime, limit_bytes: int = 0) -> MemoryStats:
    limit_bytes = limit_bytes or usage.memory_limit_bytes
    return MemoryStats(
        time=at,
        available_bytes=max(0, limit_bytes - usage.working_set_bytes) if limit_bytes else None,
        usage_bytes=usage.memory_bytes,
        working_set_bytes=usage.working_set_bytes,
        rss_bytes=usage.rss_bytes,
        page_faults=usage.page_faults,
        major_page_faults=usage.major_page_faults,
    )


def _volume(pod: Pod, name: str, disk_usage: DiskUsage, disk: Disk, at: datetime) -> VolumeStats:
    pvc_names = {
        each.name: each.persistent_volume_claim.claim_name
        for each in pod.spec.volumes
        if each.persistent_volume_claim is not None
    }
    pvc_name = pvc_names.get(name)
    namespace = pod.metadata.namespace
    return VolumeStats(
        name=name,
        time=at,
        available_bytes=disk.free_bytes,
        capacity_bytes=disk.size_bytes,
        used_bytes=disk_usage.bytes,
        inodes_free=disk.inodes_free,
        inodes=disk.inodes,
        inodes_used=disk_usage.inodes,
        pvc_ref=ClaimReference(name=pvc_name, namespace=namespace) if pvc_name else None,
    )


def _fs(disk: Disk, at: datetime, used: int | None, inodes: int | None = None) -> FsStats:
    return FsStats(
        time=at,
        available_bytes=disk.free_bytes,
        capacity_bytes=disk.size_bytes,
        used_bytes=used,
        inodes_free=disk.inodes_free,
        inodes=disk.inodes,
        inodes_used=disk.inodes - disk.inodes_free if inodes is None else inodes,
    )


def cpu_and_memory(summary: Summary) -> Summary:
    """Return a summary with only CPU, memory and swap statistics."""
    node = summary.node
    return Summary(
        node=NodeStats(
            node_name=node.node_name,
            start_time=node.start_time,
            cpu=node.cpu,
            memory=node.memory,
            swap=node.swap,
        ),
        pods=tuple(
            PodStats(
                pod_ref=pod.pod_ref,
                start_time=pod.start_time,
                cpu=pod.cpu,
                memory=pod.memory,
                swap=pod.swap,
                containers=tuple(
                    ContainerStats(
                        name=each.name,
                        start_time=each.start_time,
                        cpu=each.cpu,
                        memory=each.memory,
                        swap=each.swap,
                    )
                    for each in pod.containers
                ),
            )
            for pod in summary.pods
        ),
    )
