"""Parses a node's KubeletConfiguration, without any I/O.

Unknown fields and invalid values are rejected by name. Valid fields that have no effect here are
returned, so that the agent can warn about them.

Source: Kubernetes, staging/src/k8s.io/kubelet/config/v1beta1/types.go, pkg/kubelet/apis/config.
"""

from collections.abc import Mapping
from pathlib import Path
from typing import Any, Final

import msgspec

from pybernetes.api.core_v1 import Taint
from pybernetes.machinery import durations, quantity

from ..resources.thresholds import DEFAULT_HARD, Threshold, thresholds

API_VERSION: Final = "kubelet.config.k8s.io/v1beta1"
KIND: Final = "KubeletConfiguration"

SYNC_FREQUENCY_S: Final = 60.0
SYNC_JITTER: Final = 0.5
"""A kubelet lengthens each sync period by up to this share."""
IMAGE_GC_AGE_MIN_S: Final = 120.0

_NANOSECONDS_PER_S: Final = 1e9
_PERCENT_MAX: Final = 100
_RESTART_PERIOD_MAX_S: Final = 300
_LOG_FILES_MIN: Final = 2
_CPU_QUOTA_PERIOD_MIN_S: Final = 0.001
_CPU_QUOTA_PERIOD_MAX_S: Final = 1.0
_RESERVABLE: Final = ("cpu", "memory", "ephemeral-storage", "pid")

_IGNORED_FIELDS: Final = """
address authentication authorization cgroupDriver cgroupsPerQOS clusterDNS
clusterDomain configMapAndSecretChangeDetectionStrategy containerLogMaxFiles containerLogMaxSize
containerLogMaxWorkers containerLogMonitorInterval containerRuntimeEndpoint contentType
cpuCFSQuota cpuManagerPolicy cpuManagerPolicyOptions cpuManagerReconcilePeriod crashLoopBackOff
enableContentionProfiling enableControllerAttachDetach enableDebugFlagsHandler
enableDebuggingHandlers enableProfilingHandler enableServer enableSystemLogHandler
enableSystemLogQuery enforceNodeAllocatable eventBurst eventRecordQPS failCgroupV1 failSwapOn
featureGates fileCheckFrequency hairpinMode healthzBindAddress healthzPort httpCheckFrequency
imageGCHighThresholdPercent imageGCLowThresholdPercent imageMaximumGCAge imageMinimumGCAge
imagePullCredentialsVerificationPolicy imageServiceEndpoint iptablesDropBit iptablesMasqueradeBit
kernelMemcgNotification kubeAPIBurst kubeAPIQPS kubeReservedCgroup kubeletCgroups
localStorageCapacityIsolation logging makeIPTablesUtilChains maxOpenFiles maxParallelImagePulls
memoryManagerPolicy memoryReservationPolicy memorySwap memoryThrottlingFactor
nodeLeaseDurationSeconds nodeStatusMaxImages nodeStatusReportFrequency nodeStatusUpdateFrequency
oomScoreAdj podCIDR podLogsDir podsPerCore port preloadedImagesVerificationAllowlist
protectKernelDefaults providerID qosReserved readOnlyPort registerNode registerWithTaints
registryBurst registryPullQPS reservedMemory reservedSystemCPUs resolvConf rotateCertificates
runOnce runtimeRequestTimeout serializeImagePulls serverTLSBootstrap
showHiddenMetricsForVersion shutdownGracePeriod shutdownGracePeriodByPodPriority
shutdownGracePeriodCriticalPods singleProcessOOMKill staticPodPath staticPodURL staticPodURLHeader
streamingConnectionIdleTimeout systemCgroups systemReservedCgroup tlsCertFile
tlsCipherSuites tlsCurvePreferences tlsMinVersion tlsPrivateKeyFile topologyManagerPolicy
topologyManagerPolicyOptions topologyManagerScope tracing userNamespaces volumePluginDir
volumeStatsAggPeriod
"""
"""Upstream fields that are accepted but ignored, unless `Settings` declares them."""


class Seconds(float):
    """A duration, written in Go syntax such as `1m30s`."""


class Bytes(int):
    """A size, written as a quantity such as `10Mi`."""


class ShutdownPeriod(msgspec.Struct, frozen=True, rename="camel"):
    """The node shutdown grace period for pods of one priority."""

    priority: int
    shutdown_grace_period_seconds: int


class CrashLoopBackOff(msgspec.Struct, frozen=True, forbid_unknown_fields=True, rename="camel"):
    """The restart backoff of crash-looping containers."""

    max_container_restart_period: Seconds = Seconds(300)

    def __post_init__(self) -> None:
        if not 1 <= self.max_container_restart_period <= _RESTART_PERIOD_MAX_S:
            raise ValueError("maxContainerRestartPeriod: must be between 1s and 300s")


class Settings(msgspec.Struct, frozen=True, kw_only=True, rename="camel"):
    """The supported KubeletConfiguration fields; add a field here to support it."""

    max_pods: int = 110
    static_pod_path: str = ""
    """Directory of static pod manifests; if empty, --pod-manifest-path applies."""
    crash_loop_back_off: CrashLoopBackOff = CrashLoopBackOff()
    sync_frequency: Seconds = Seconds(SYNC_FREQUENCY_S)
    """How often a running pod is synced without a cause; 0 stands for the default."""
    pod_pids_limit: int = -1
    """Maximum number of PIDs per pod; -1 means no per-pod limit."""
    cgroup_root: str = ""
    """Parent of the pods' cgroups; if empty, a per-node root is generated."""
    cpu_quota_period: Seconds = msgspec.field(name="cpuCFSQuotaPeriod", default=Seconds(0.1))
    kube_reserved: Mapping[str, str] = {}
    system_reserved: Mapping[str, str] = {}
    eviction_hard: Mapping[str, str] | None = None
    eviction_soft: Mapping[str, str] = {}
    eviction_soft_grace_period: Mapping[str, str] = {}
    eviction_minimum_reclaim: Mapping[str, str] = {}
    eviction_max_pod_grace_period: int = 0
    """Maximum termination grace period, in seconds, for soft evictions."""
    eviction_pressure_transition_period: Seconds = Seconds(300)
    """How long a pressure condition stays true after the pressure has ended."""
    merge_default_eviction_settings: bool = False
    container_log_max_size: Bytes = Bytes(10 << 20)
    container_log_max_files: int = 5
    seccomp_default: bool = False
    """Containers that name no seccomp profile get RuntimeDefault."""
    allowed_unsafe_sysctls: tuple[str, ...] = ()
    """Sysctls allowed in addition to the safe ones; a trailing `*` matches a prefix."""
    image_gc_high: int = msgspec.field(name="imageGCHighThresholdPercent", default=85)
    """Disk usage at which image garbage collection starts."""
    image_gc_low: int = msgspec.field(name="imageGCLowThresholdPercent", default=80)
    """Disk usage at which image garbage collection stops."""
    image_gc_age_min: Seconds = msgspec.field(
        name="imageMinimumGCAge", default=Seconds(IMAGE_GC_AGE_MIN_S)
    )
    """0 stands for the default."""
    image_gc_age_max: Seconds = msgspec.field(name="imageMaximumGCAge", default=Seconds(0))
    """Images unused for this long are deleted regardless of disk usage; 0 disables this."""
    shutdown_grace_period: Seconds = Seconds(0)
    """Total time for pods to terminate on node shutdown; 0 disables graceful shutdown."""
    shutdown_grace_period_critical_pods: Seconds = Seconds(0)
    """The final part of that time, reserved for critical pods."""
    shutdown_grace_period_by_pod_priority: tuple[ShutdownPeriod, ...] = ()
    """Replaces the two fields above with one grace period per priority range."""
    register_node: bool | None = None
    """This and the following fields are also flags, which take precedence; None means unset."""
    register_with_taints: tuple[Taint, ...] | None = None
    provider_id: str | None = msgspec.field(name="providerID", default=None)
    node_status_max_images: int | None = None
    resolv_conf: Path | None = None
    cluster_domain: str | None = None
    cluster_dns: tuple[str, ...] | None = msgspec.field(name="clusterDNS", default=None)

    def __post_init__(self) -> None:
        self.thresholds()  # raises for invalid ones
        self._check_shutdown()
        self._check_image_ages()
        for name in ("kube_reserved", "system_reserved"):
            _check_reserved(_camel(name), getattr(self, name))
        for name in ("max_pods", "eviction_max_pod_grace_period", "sync_frequency"):
            if getattr(self, name) < 0:
                raise ValueError(f"{_camel(name)}: must not be a negative number")
        if not _CPU_QUOTA_PERIOD_MIN_S <= self.cpu_quota_period <= _CPU_QUOTA_PERIOD_MAX_S:
            raise ValueError("cpuCFSQuotaPeriod: must be between 1ms and 1sec, inclusive")
        if self.container_log_max_files < _LOG_FILES_MIN:
            raise ValueError("containerLogMaxFiles: must be greater than 1")
        if not 0 <= self.image_gc_low < self.image_gc_high <= _PERCENT_MAX:
            raise ValueError(
                "imageGCLowThresholdPercent: must be less than imageGCHighThresholdPercent, and"
                " both between 0 and 100"
            )

    def flags(self) -> Mapping[str, Any]:
        """Return the configured fields that are also agent flags, keyed by flag name."""
        taints = None
        if self.register_with_taints is not None:
            taints = tuple(
                f"{taint.key}={taint.value}:{taint.effect}" for taint in self.register_with_taints
            )
        values = {
            "register_node": self.register_node,
            "register_with_taints": taints,
            "provider_id": self.provider_id,
            "node_status_max_images": self.node_status_max_images,
            "resolv_conf": self.resolv_conf,
            "cluster_domain": self.cluster_domain or None,
            "dns_address": self.cluster_dns[0] if self.cluster_dns else None,
        }
        return {name: value for name, value in values.items() if value is not None}

    def resync_s(self) -> float:
        """Return the time between a running pod's syncs, which is a kubelet's longest."""
        period_s = self.sync_frequency or SYNC_FREQUENCY_S
        return period_s * (1 + SYNC_JITTER)

    def image_gc_age_min_s(self) -> float:
        """Return how long an unused image is kept at least."""
        return self.image_gc_age_min or IMAGE_GC_AGE_MIN_S

    def thresholds(self) -> tuple[Threshold, ...]:
        """Return the eviction thresholds. Raises ValueError."""
        hard = DEFAULT_HARD if self.eviction_hard is None else self.eviction_hard
        if self.merge_default_eviction_settings:
            hard = {**DEFAULT_HARD, **hard}
        return thresholds(
            hard=hard,
            soft=self.eviction_soft,
            graces=self.eviction_soft_grace_period,
            reclaims=self.eviction_minimum_reclaim,
        )

    def _check_image_ages(self) -> None:
        if self.image_gc_age_min < 0:
            raise ValueError("imageMinimumGCAge: must not be negative")
        if self.image_gc_age_max < 0:
            raise ValueError("imageMaximumGCAge: must not be negative")
        age_min_s = self.image_gc_age_min_s()
        if 0 < self.image_gc_age_max <= age_min_s:
            text = f"must be greater than imageMinimumGCAge, which is {age_min_s:g}s"
            raise ValueError(f"imageMaximumGCAge: {text}")

    def _check_shutdown(self) -> None:
        total = self.shutdown_grace_period
        critical = self.shutdown_grace_period_critical_pods
        if critical > total:
            text = "must be <= shutdownGracePeriod"
            raise ValueError(f"shutdownGracePeriodCriticalPods: {text}")
        for name in ("shutdown_grace_period", "shutdown_grace_period_critical_pods"):
            if getattr(self, name) and getattr(self, name) < 1:
                raise ValueError(f"{_camel(name)}: must be either zero or otherwise >= 1 sec")
        if total and self.shutdown_grace_period_by_pod_priority:
            text = "cannot be specified together with shutdownGracePeriod"
            raise ValueError(f"shutdownGracePeriodByPodPriority: {text}")


def settings_of(tree: object) -> tuple[Settings, tuple[str, ...]]:
    """Parse a KubeletConfiguration; return the settings and the names of ignored fields.

    Raises ValueError that names the invalid field.
    """
    if not isinstance(tree, dict):
        raise ValueError(f"expected a {KIND}, got {type(tree).__name__}")
    type_meta = {"apiVersion": API_VERSION, "kind": KIND}
    for name, value in type_meta.items():
        if tree.get(name) != value:
            raise ValueError(f"{name}: must be {value}, got {tree.get(name)!r}")
    supported = {field.encode_name for field in msgspec.structs.fields(Settings)}
    keys = tree.keys() - type_meta.keys()
    if unknown := keys - supported - set(_IGNORED_FIELDS.split()):
        raise ValueError(f"{min(unknown, key=str)}: unknown field")
    values = {name: tree[name] for name in keys & supported if tree[name] is not None}
    try:
        settings = msgspec.convert(values, Settings, dec_hook=_decode_custom_type)
    except msgspec.ValidationError as error:
        # msgspec ends its message with the field's path, which goes first here.
        text, _, path = str(error).partition(" - at `$.")
        raise ValueError(f"{path.rstrip('`')}: {text}" if path else text) from error
    return settings, tuple(sorted(keys - supported))


def _decode_custom_type(type_: type, value: Any) -> Any:
    """Decode a value for one of the field types that msgspec does not know."""
    if type_ is Seconds:
        return Seconds(durations.parse(value) / _NANOSECONDS_PER_S)
    if type_ is Bytes:
        return Bytes(quantity.value(value))
    if type_ is Path:
        return Path(value)
    raise NotImplementedError(type_)


def _check_reserved(field: str, reserved: Mapping[str, str]) -> None:
    for name, amount in reserved.items():
        if name not in _RESERVABLE:
            raise ValueError(f"{field}: cannot reserve {name!r}, only {', '.join(_RESERVABLE)}")
        if quantity.parse(amount) < 0:
            raise ValueError(f"{field}.{name}: must not be negative, got {amount}")


def _camel(name: str) -> str:
    first, *rest = name.split("_")
    return first + "".join(map(str.title, rest))
