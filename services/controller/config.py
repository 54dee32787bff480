"""Settings of pybernetes-controller."""

from ipaddress import IPv4Network
from pathlib import Path

from pybernetes.component.config import checking, option
from pybernetes.component.options import ComponentOptions
from pybernetes.contracts import waits
from pybernetes.primitives.dataclass import dataclass
from pybernetes.primitives.unset import UnsetFloat, is_unset

from .core.accounts import ACCOUNTS

ALIASES = {
    "attachdetach": "persistentvolume-attach-detach",
    "bootstrapsigner": "bootstrap-signer",
    "csrapproving": "certificatesigningrequest-approving",
    "csrcleaner": "certificatesigningrequest-cleaner",
    "csrsigning": "certificatesigningrequest-signing",
    "endpoint": "endpoints",
    "endpointslicemirroring": "endpointslice-mirroring",
    "garbagecollector": "garbage-collector",
    "horizontalpodautoscaling": "horizontal-pod-autoscaler",
    "legacy-service-account-token-cleaner": "legacy-serviceaccount-token-cleaner",
    "nodelifecycle": "node-lifecycle",
    "podgc": "pod-garbage-collector",
    "pv-protection": "persistentvolume-protection",
    "pvc-protection": "persistentvolumeclaim-protection",
    "resource-claim-controller": "resourceclaim",
    "root-ca-cert-publisher": "root-ca-certificate-publisher",
    "service": "service-lb",
    "tokencleaner": "token-cleaner",
}
"""The older names that kube-controller-manager still accepts."""

GRACE_BEFORE_1_32_S = 40.0
"""kube-controller-manager's --node-monitor-grace-period in older releases."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Config(ComponentOptions):
    """The built-in controllers (kube-controller-manager)."""

    listen: str = option("127.0.0.1:10257", "address for /metrics and /healthz (HTTPS) and gRPC")
    leader_elect: bool = option(True, "use leader election, so that only one replica is active")
    identity: str = option(
        "", "holder identity in the leader election Lease; if empty, host name and --listen"
    )
    controllers: tuple[str, ...] = option(
        ("*",), "controllers to run: '*' enables all, 'foo' enables foo, '-foo' disables foo"
    )
    concurrent_syncs: int = option(5, "objects that each controller reconciles concurrently")
    node_monitor_grace_s: float = option(
        UnsetFloat(waits.KUBERNETES.node_monitor_grace_s),
        "seconds without a heartbeat before a node is marked not ready; before Kubernetes 1.32,"
        f" the default is {GRACE_BEFORE_1_32_S:g}",
    )
    node_taint_period_s: float = option(
        float(waits.KUBERNETES.node_taint_period_s),
        "seconds between the NoExecute taints of two failed nodes in one zone",
    )
    node_monitor_period_s: float = option(
        5.0,
        "seconds between API server checks; missed node heartbeats count only while it responds",
    )
    default_toleration_s: int = option(
        waits.TOLERATION_S,
        "seconds before a pod with no matching toleration is evicted from a not-ready node",
    )
    controlled_pod_toleration_s: int | None = option(
        None, "--default-toleration-s for pods that have a controller; if unset, the same value"
    )
    horizontal_pod_autoscaler_sync_period_s: float = option(
        15.0, "seconds between syncs of each HPA"
    )
    horizontal_pod_autoscaler_downscale_stabilization_s: float = option(
        300.0, "HPA scale-down stabilization window in seconds, unless spec.behavior sets one"
    )
    horizontal_pod_autoscaler_tolerance: float = option(
        0.1, "relative deviation from the target within which an HPA does not scale"
    )
    horizontal_pod_autoscaler_cpu_initialization_period_s: float = option(
        300.0, "seconds after pod start in which an HPA ignores CPU samples taken before readiness"
    )
    horizontal_pod_autoscaler_initial_readiness_delay_s: float = option(
        30.0,
        "seconds after pod start in which an HPA treats readiness changes as initial readiness",
    )
    vertical_pod_autoscaler_sync_period_s: float = option(
        60.0, "seconds between metric samples for each VPA"
    )
    load_balancer_cidr: str = option(
        "", "IP range for Services of type LoadBalancer; if empty, they get no address"
    )
    cluster_ca: Path | None = option(
        None, "CA bundle to publish in the kube-root-ca.crt ConfigMaps (PEM)"
    )
    cluster_signing_cert: Path | None = option(
        None, "CA certificate that signs CertificateSigningRequests (PEM)"
    )
    cluster_signing_key: Path | None = option(None, "private key for --cluster-signing-cert (PEM)")
    cluster_signing_duration_s: int = option(
        31_536_000, "maximum lifetime of signed certificates in seconds"
    )

    def __post_init__(self) -> None:
        """Apply the emulated release's defaults, then validate. Raises ValueError."""
        ComponentOptions.__post_init__(self)
        if self.release.predates("1.32") and is_unset(self.node_monitor_grace_s):
            object.__setattr__(self, "node_monitor_grace_s", GRACE_BEFORE_1_32_S)
        for entry in self.controllers:
            if entry != "*" and _controller_name(entry) not in ACCOUNTS:
                names = ", ".join(f"{name}-controller" for name in ACCOUNTS)
                raise ValueError(
                    f'--controllers: "{entry}" is not in the list of known controllers: {names}'
                )
        if (self.cluster_signing_cert is None) != (self.cluster_signing_key is None):
            raise ValueError("--cluster-signing-cert, --cluster-signing-key: set both or neither")
        if self.load_balancer_cidr:
            with checking("--load-balancer-cidr", self.load_balancer_cidr):
                IPv4Network(self.load_balancer_cidr)
        if self.concurrent_syncs < 1:
            raise ValueError(f"--concurrent-syncs: must be 1 or more, got {self.concurrent_syncs}")
        for name in (
            "cluster_signing_duration_s",
            "node_monitor_grace_s",
            "node_monitor_period_s",
            "horizontal_pod_autoscaler_sync_period_s",
            "vertical_pod_autoscaler_sync_period_s",
        ):
            if getattr(self, name) <= 0:
                raise ValueError(f"{_flag(name)}: must be more than 0")
        for name in (
            "node_taint_period_s",
            "default_toleration_s",
            "controlled_pod_toleration_s",
            "horizontal_pod_autoscaler_downscale_stabilization_s",
            "horizontal_pod_autoscaler_tolerance",
            "horizontal_pod_autoscaler_cpu_initialization_period_s",
            "horizontal_pod_autoscaler_initial_readiness_delay_s",
        ):
            if (getattr(self, name) or 0) < 0:
                raise ValueError(f"{_flag(name)}: must be 0 or more")

    def is_enabled(self, controller: str) -> bool:
        """Whether a controller is enabled.

        The first entry of --controllers that names it decides.

        Kubernetes: `IsControllerEnabled`.
        """
        for entry in self.controllers:
            if _controller_name(entry) == controller:
                return not entry.startswith("-")
        return "*" in self.controllers


def _flag(name: str) -> str:
    return f"--{name.replace('_', '-')}"


def _controller_name(entry: str) -> str:
    """Return the name in `ACCOUNTS` that an entry of --controllers stands for."""
    name = entry.removeprefix("-")
    return ALIASES.get(name) or name.removesuffix("-controller")
