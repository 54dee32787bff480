"""Builds the response of the kubelet's Summary API from what `node/statistics.py` measures.

This module does no I/O. The dataclasses here are its inputs; the `...Stats` types are the API's.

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
    now: datetime,
    *,
    nanocores: int | None = None,
    cpu_ns: int | None = None,
    image_bytes: int | None = None,
    network: NetworkStats | None = None,
    stalls: Stalls | None = None,
) -> NodeStats:
    """Build the node's part of the Summary."""
    meminfo = node.meminfo
    psi = stalls or {}
    swap_free_bytes = meminfo.get("SwapFree", 0) * KIB
    swap_used_bytes = meminfo.get("SwapTotal", 0) * KIB - swap_free_bytes
    images = _fs_stats(node.image_disk or node.disk, now, image_bytes)
    return NodeStats(
        node_name=node.name,
        start_time=node.booted_at,
        system_containers=_all_pods(node, now),
        cpu=CpuStats(
            time=now,
            usage_nano_cores=nanocores,
            usage_core_nano_seconds=cpu_ns,
            psi=psi.get("cpu"),
        ),
        io=_io_stats(psi, now),
        memory=msgspec.structs.replace(_node_memory(node, now), psi=psi.get("memory")),
        network=network,
        fs=_fs_stats(node.disk, now, node.disk.size_bytes - node.disk.free_bytes),
        runtime=RuntimeStats(image_fs=images, container_fs=images),
        rlimit=RlimitStats(time=now, maxpid=node.pids_max, curproc=node.pids),
        swap=SwapStats(
            time=now, swap_available_bytes=swap_free_bytes, swap_usage_bytes=swap_used_bytes
        ),
    )


def _node_memory(node: Node, now: datetime) -> MemoryStats:
    """Return the machine's memory usage, or that of the pods if the node has a --node-memory."""
    meminfo = node.meminfo
    total_kib = meminfo["MemTotal"]
    free_kib = meminfo.get("MemFree", 0)
    available_kib = meminfo.get("MemAvailable", free_kib)
    if node.size_bytes and node.pods is not None:
        # Several nodes can share a machine, and their sizes may add up to more than its memory. So
        # the limit is at most what the pods use already plus what the machine has left.
        limit_bytes = min(node.size_bytes, node.pods.working_set_bytes + available_kib * KIB)
        return _memory_stats(node.pods, now, limit_bytes)
    return MemoryStats(
        time=now,
        available_bytes=available_kib * KIB,
        usage_bytes=(total_kib - free_kib) * KIB,
        working_set_bytes=(total_kib - available_kib) * KIB,
        rss_bytes=meminfo.get("AnonPages", 0) * KIB,
    )


def pod_stats(pod: Pod, measurements: PodMeasurements, disk: Disk, now: datetime) -> PodStats:
    """Build a pod's part of the Summary."""
    meta = pod.metadata
    usage = measurements.usage or total(container.usage for container in measurements.containers)
    ephemeral = _ephemeral_usage(measurements)
    nanocores = sum(container.nanocores for container in measurements.containers)
    cpu = _cpu_stats(usage, nanocores, now)
    memory = _memory_stats(usage, now)
    return PodStats(
        pod_ref=PodReference(name=meta.name, namespace=meta.namespace, uid=meta.uid),
        start_time=pod.status.start_time or now,
        containers=tuple(
            _container_stats(container, disk, now) for container in measurements.containers
        ),
        cpu=msgspec.structs.replace(cpu, psi=measurements.stalls.get("cpu")),
        memory=msgspec.structs.replace(memory, psi=measurements.stalls.get("memory")),
        io=_io_stats(measurements.stalls, now),
        network=measurements.network,
        volumes=tuple(
            _volume_stats(pod, name, disk_usage, disk, now)
            for name, disk_usage in measurements.volumes.items()
        ),
        ephemeral_storage=_fs_stats(disk, now, ephemeral.bytes, ephemeral.inodes),
        process_stats=ProcessStats(process_count=usage.pids),
        swap=SwapStats(time=now, swap_usage_bytes=usage.swap_bytes),
    )


def _ephemeral_usage(measurements: PodMeasurements) -> DiskUsage:
    """Return the sum of a pod's writable layers, logs, shared files and disk-backed volumes."""
    usage = measurements.shared
    for container in measurements.containers:
        usage = usage.plus(container.storage.layer).plus(container.storage.logs)
    for name, volume_usage in measurements.volumes.items():
        if name not in measurements.in_memory:
            usage = usage.plus(volume_usage)
    return usage


def _io_stats(stalls: Stalls, now: datetime) -> IoStats | None:
    return IoStats(time=now, psi=stalls["io"]) if "io" in stalls else None


def _container_stats(measurements: Container, disk: Disk, now: datetime) -> ContainerStats:
    return ContainerStats(
        name=measurements.name,
        start_time=measurements.started_at,
        cpu=_cpu_stats(measurements.usage, measurements.nanocores, now),
        memory=_memory_stats(measurements.usage, now),
        rootfs=_fs_stats(disk, now, *measurements.storage.layer),
        logs=_fs_stats(disk, now, *measurements.storage.logs),
        swap=SwapStats(time=now, swap_usage_bytes=measurements.usage.swap_bytes),
    )


def _all_pods(node: Node, now: datetime) -> tuple[ContainerStats, ...]:
    """Return the system container that stands for all pods together, if they are measured."""
    if node.pods is None:
        return ()
    memory = _memory_stats(node.pods, now, node.pods_memory_bytes)
    cpu = CpuStats(time=now, usage_core_nano_seconds=node.pods.cpu_ns)
    return (ContainerStats(name=ALL_PODS, start_time=node.booted_at, cpu=cpu, memory=memory),)


def _cpu_stats(usage: Usage, nanocores: int, now: datetime) -> CpuStats:
    return CpuStats(time=now, usage_nano_cores=nanocores, usage_core_nano_seconds=usage.cpu_ns)


def _memory_stats(usage: Usage, now: datetime, limit_bytes: int = 0) -> MemoryStats:
    limit_bytes = limit_bytes or usage.memory_limit_bytes
    return MemoryStats(
        time=now,
        available_bytes=max(0, limit_bytes - usage.working_set_bytes) if limit_bytes else None,
        usage_bytes=usage.memory_bytes,
        working_set_bytes=usage.working_set_bytes,
        rss_bytes=usage.rss_bytes,
        page_faults=usage.page_faults,
        major_page_faults=usage.major_page_faults,
    )


def _volume_stats(
    pod: Pod, name: str, disk_usage: DiskUsage, disk: Disk, now: datetime
) -> VolumeStats:
    pvc_names = {
        volume.name: volume.persistent_volume_claim.claim_name
        for volume in pod.spec.volumes
        if volume.persistent_volume_claim is not None
    }
    pvc_name = pvc_names.get(name)
    namespace = pod.metadata.namespace
    return VolumeStats(
        name=name,
        time=now,
        available_bytes=disk.free_bytes,
        capacity_bytes=disk.size_bytes,
        used_bytes=disk_usage.bytes,
        inodes_free=disk.inodes_free,
        inodes=disk.inodes,
        inodes_used=disk_usage.inodes,
        pvc_ref=ClaimReference(name=pvc_name, namespace=namespace) if pvc_name else None,
    )


def _fs_stats(
    disk: Disk, now: datetime, used_bytes: int | None, inodes: int | None = None
) -> FsStats:
    """Return a disk's statistics with the bytes and inodes that one consumer uses.

    Without `inodes`, the used inodes of the whole disk are reported.
    """
    return FsStats(
        time=now,
        available_bytes=disk.free_bytes,
        capacity_bytes=disk.size_bytes,
        used_bytes=used_bytes,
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
                        name=container.name,
                        start_time=container.start_time,
                        cpu=container.cpu,
                        memory=container.memory,
                        swap=container.swap,
                    )
                    for container in pod.containers
                ),
            )
            for pod in summary.pods
        ),
    )
