"""The types of the kubelet's Summary API: usage of the node, pods and containers. Pure.

msgspec encodes them as the JSON of `/stats/summary`. Unknown values are None and are omitted.

Source: Kubernetes, staging/src/k8s.io/kubelet/pkg/apis/stats/v1alpha1/types.go.
"""

from datetime import datetime

import msgspec


class Stats(msgspec.Struct, frozen=True, kw_only=True, rename="camel", omit_defaults=True):
    """Base class of the Summary API types."""


class PsiData(Stats, frozen=True, kw_only=True):
    """Stall time: the total in nanoseconds, and percentages over 10, 60 and 300 seconds."""

    total: int
    avg10: float
    avg60: float
    avg300: float


class PsiStats(Stats, frozen=True, kw_only=True):
    """Pressure stall information: time when all (`full`) or `some` tasks were stalled."""

    full: PsiData
    some: PsiData


class CpuStats(Stats, frozen=True, kw_only=True):
    """CPU usage: the recent rate and the cumulative total."""

    time: datetime
    usage_nano_cores: int | None = None
    usage_core_nano_seconds: int | None = None
    psi: PsiStats | None = None


class MemoryStats(Stats, frozen=True, kw_only=True):
    """Memory usage. The working set is the memory that cannot be reclaimed immediately."""

    time: datetime
    available_bytes: int | None = None
    """Remaining memory below the limit; None without a limit."""
    usage_bytes: int | None = None
    working_set_bytes: int | None = None
    rss_bytes: int | None = None
    page_faults: int | None = None
    major_page_faults: int | None = None
    psi: PsiStats | None = None


class IoStats(Stats, frozen=True, kw_only=True):
    """I/O pressure."""

    time: datetime
    psi: PsiStats | None = None


class SwapStats(Stats, frozen=True, kw_only=True):
    """Swap usage."""

    time: datetime
    swap_available_bytes: int | None = None
    swap_usage_bytes: int | None = None


class ProcessStats(Stats, frozen=True, kw_only=True):
    """The number of processes and threads."""

    process_count: int | None = msgspec.field(name="process_count", default=None)


class RlimitStats(Stats, frozen=True, kw_only=True):
    """The node's PID limit and current number of tasks."""

    time: datetime
    maxpid: int | None = None
    curproc: int | None = None


class InterfaceStats(Stats, frozen=True, kw_only=True):
    """Traffic counters of one network interface."""

    name: str
    rx_bytes: int | None = None
    rx_errors: int | None = None
    tx_bytes: int | None = None
    tx_errors: int | None = None


class NetworkStats(InterfaceStats, frozen=True, kw_only=True):
    """Counters of the default interface, and of all interfaces."""

    time: datetime
    interfaces: tuple[InterfaceStats, ...] = ()


class FsStats(Stats, frozen=True, kw_only=True):
    """The capacity and usage of a file system."""

    time: datetime
    available_bytes: int | None = None
    capacity_bytes: int | None = None
    used_bytes: int | None = None
    inodes_free: int | None = None
    inodes: int | None = None
    inodes_used: int | None = None


class ClaimReference(Stats, frozen=True, kw_only=True):
    """The PersistentVolumeClaim behind a volume."""

    name: str
    namespace: str


class VolumeHealth(Stats, frozen=True, kw_only=True):
    """The health of a volume."""

    abnormal: bool


class VolumeStats(FsStats, frozen=True, kw_only=True):
    """The usage of one pod volume."""

    name: str
    pvc_ref: ClaimReference | None = None
    volume_health_stats: VolumeHealth | None = None


class ContainerStats(Stats, frozen=True, kw_only=True):
    """The usage of one container or system container."""

    name: str
    start_time: datetime
    cpu: CpuStats | None = None
    memory: MemoryStats | None = None
    io: IoStats | None = None
    rootfs: FsStats | None = None
    """The container's writable layer."""
    logs: FsStats | None = None
    swap: SwapStats | None = None


class PodReference(Stats, frozen=True, kw_only=True):
    """Identifies a pod."""

    name: str
    namespace: str
    uid: str


class PodStats(Stats, frozen=True, kw_only=True):
    """The usage of a pod, including its containers and shared resources."""

    pod_ref: PodReference
    start_time: datetime
    containers: tuple[ContainerStats, ...]
    cpu: CpuStats | None = None
    memory: MemoryStats | None = None
    io: IoStats | None = None
    network: NetworkStats | None = None
    volumes: tuple[VolumeStats, ...] = msgspec.field(name="volume", default=())
    ephemeral_storage: FsStats | None = msgspec.field(name="ephemeral-storage", default=None)
    """The combined usage of logs, writable layers and emptyDir volumes."""
    process_stats: ProcessStats | None = msgspec.field(name="process_stats", default=None)
    swap: SwapStats | None = None


class RuntimeStats(Stats, frozen=True, kw_only=True):
    """The file systems of images and writable layers."""

    image_fs: FsStats | None = None
    container_fs: FsStats | None = None


class NodeStats(Stats, frozen=True, kw_only=True):
    """The usage of the whole node."""

    node_name: str
    start_time: datetime
    system_containers: tuple[ContainerStats, ...] = ()
    """`pods`: all pods together; `kubelet`: the node agent."""
    cpu: CpuStats | None = None
    memory: MemoryStats | None = None
    io: IoStats | None = None
    network: NetworkStats | None = None
    fs: FsStats | None = None
    runtime: RuntimeStats | None = None
    rlimit: RlimitStats | None = None
    swap: SwapStats | None = None


class Summary(Stats, frozen=True, kw_only=True):
    """The response of `/stats/summary`."""

    node: NodeStats
    pods: tuple[PodStats, ...]
