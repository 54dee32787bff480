"""The types of the kubelet's Summary API: usage of the node, pods and containers. Pure.

Encoded by msgspec these are the JSON of `/stats/summary`. What is not known is None, and left out.
Source: Kubernetes, staging/src/k8s.io/kubelet/pkg/apis/stats/v1alpha1/types.go.
"""

from datetime import datetime

import msgspec


class Stats(msgspec.Struct, frozen=True, kw_only=True, rename="camel", omit_defaults=True):
    """Something that was measured."""


class PsiData(Stats, frozen=True, kw_only=True):
    """How long processes waited for a resource, in nanoseconds, and in % of the last seconds."""

    total: int
    avg10: float
    avg60: float
    avg300: float


class PsiStats(Stats, frozen=True, kw_only=True):
    """Pressure: all processes waited, or some did."""

    full: PsiData
    some: PsiData


class CpuStats(Stats, frozen=True, kw_only=True):
    """Processor time: a rate over the last seconds, and all since the beginning."""

    time: datetime
    usage_nano_cores: int | None = None
    usage_core_nano_seconds: int | None = None
    psi: PsiStats | None = None


class MemoryStats(Stats, frozen=True, kw_only=True):
    """Memory. The working set is what cannot be had back at once."""

    time: datetime
    available_bytes: int | None = None
    """Of the limit; None: there is no limit."""
    usage_bytes: int | None = None
    working_set_bytes: int | None = None
    rss_bytes: int | None = None
    page_faults: int | None = None
    major_page_faults: int | None = None
    psi: PsiStats | None = None


class IoStats(Stats, frozen=True, kw_only=True):
    """Reading and writing."""

    time: datetime
    psi: PsiStats | None = None


class SwapStats(Stats, frozen=True, kw_only=True):
    """Memory that was written to disk."""

    time: datetime
    swap_available_bytes: int | None = None
    swap_usage_bytes: int | None = None


class ProcessStats(Stats, frozen=True, kw_only=True):
    """How many processes and threads there are."""

    process_count: int | None = msgspec.field(name="process_count", default=None)


class RlimitStats(Stats, frozen=True, kw_only=True):
    """How many processes and threads there may be on the node, and are."""

    time: datetime
    maxpid: int | None = None
    curproc: int | None = None


class InterfaceStats(Stats, frozen=True, kw_only=True):
    """What went through one network interface."""

    name: str
    rx_bytes: int | None = None
    rx_errors: int | None = None
    tx_bytes: int | None = None
    tx_errors: int | None = None


class NetworkStats(InterfaceStats, frozen=True, kw_only=True):
    """The interface that leads out, and all there are."""

    time: datetime
    interfaces: tuple[InterfaceStats, ...] = ()


class FsStats(Stats, frozen=True, kw_only=True):
    """A file system, and what somebody uses of it."""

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
    """Whether something is wrong with a volume."""

    abnormal: bool


class VolumeStats(FsStats, frozen=True, kw_only=True):
    """What a pod keeps in a volume."""

    name: str
    pvc_ref: ClaimReference | None = None
    volume_health_stats: VolumeHealth | None = None


class ContainerStats(Stats, frozen=True, kw_only=True):
    """What one container uses, or a group of the system's programs."""

    name: str
    start_time: datetime
    cpu: CpuStats | None = None
    memory: MemoryStats | None = None
    io: IoStats | None = None
    rootfs: FsStats | None = None
    """What it wrote outside its volumes."""
    logs: FsStats | None = None
    swap: SwapStats | None = None


class PodReference(Stats, frozen=True, kw_only=True):
    """Which pod it is."""

    name: str
    namespace: str
    uid: str


class PodStats(Stats, frozen=True, kw_only=True):
    """What a pod uses: all its containers, and what they share."""

    pod_ref: PodReference
    start_time: datetime
    containers: tuple[ContainerStats, ...]
    cpu: CpuStats | None = None
    memory: MemoryStats | None = None
    io: IoStats | None = None
    network: NetworkStats | None = None
    volumes: tuple[VolumeStats, ...] = msgspec.field(name="volume", default=())
    ephemeral_storage: FsStats | None = msgspec.field(name="ephemeral-storage", default=None)
    """Logs, writable layers and emptyDirs together."""
    process_stats: ProcessStats | None = msgspec.field(name="process_stats", default=None)
    swap: SwapStats | None = None


class RuntimeStats(Stats, frozen=True, kw_only=True):
    """Where images and writable layers are."""

    image_fs: FsStats | None = None
    container_fs: FsStats | None = None


class NodeStats(Stats, frozen=True, kw_only=True):
    """What the whole node uses."""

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
    """The whole answer."""

    node: NodeStats
    pods: tuple[PodStats, ...]
