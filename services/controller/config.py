"""Settings of pybernetes-controller."""

from pathlib import Path

from pybernetes.component.config import option
from pybernetes.machinery.dataclass import dataclass


@dataclass(frozen=True, slots=True, kw_only=True)
class Config:
    """Flags of pybernetes-controller.

    Each is also PYBERNETES_CONTROLLER_<NAME> in the environment.
    """

    listen: str = option("127.0.0.1:10257", "HTTPS: /metrics, /healthz; and gRPC")
    apiserver: str = option("127.0.0.1:6444", "the API server's gRPC listener, host:port")
    leader_elect: bool = option(True, "act only while holding the Lease; off: act at once")
    identity: str = option("", "who we are in the Lease; empty: host name and listener")
    controllers: tuple[str, ...] = option(
        ("*",), "control loops to run: '*' all, 'foo' that one, '-foo' all but that one"
    )
    concurrent_syncs: int = option(5, "keys that each loop works on at the same time")
    node_monitor_grace_s: float = option(40.0, "a node silent for longer is not ready")
    node_monitor_period_s: float = option(
        5.0, "how often to check that the API server answers; only then does silence count"
    )
    default_toleration_s: int = option(
        300, "how long pods that say nothing about it stay on a node that is not ready"
    )
    controlled_pod_toleration_s: int | None = option(
        None, "the same for pods that have a controller (default: --default-toleration-s)"
    )
    horizontal_pod_autoscaler_sync_period_s: float = option(
        15.0, "between two looks at an autoscaler whose object does not change"
    )
    horizontal_pod_autoscaler_downscale_stabilization_s: float = option(
        300.0, "scale down to the most that was asked for in this time, unless `behavior` says"
    )
    horizontal_pod_autoscaler_tolerance: float = option(
        0.1, "share by which a metric may miss its target before anything happens"
    )
    horizontal_pod_autoscaler_cpu_initialization_period_s: float = option(
        300.0, "after a pod's start, its CPU counts only while it is ready, and not at once"
    )
    horizontal_pod_autoscaler_initial_readiness_delay_s: float = option(
        30.0, "a pod that is not ready, and was not after this time, has never been"
    )
    vertical_pod_autoscaler_sync_period_s: float = option(
        60.0, "between two measurements for each VerticalPodAutoscaler"
    )
    cluster_ca: Path | None = option(None, "published as configmap kube-root-ca.crt, PEM")
    cluster_signing_cert: Path | None = option(
        None, "the authority that signs requests for certificates, PEM"
    )
    cluster_signing_key: Path | None = option(None, "its private key, PEM")
    cluster_signing_duration_s: int = option(31_536_000, "longest lifetime of what it signs")
    tls_ca: Path | None = option(None, "authority of the API server's certificate, PEM")
    tls_cert: Path | None = option(None, "our certificate, PEM")
    tls_key: Path | None = option(None, "our private key, PEM")

    def __post_init__(self) -> None:
        """Refuse numbers that make no sense, and loops that nobody knows: ValueError."""
        from .loops.catalogue import LOOPS  # which take their settings from here

        for chosen in self.controllers:
            if chosen != "*" and _bare(chosen.removeprefix("-")) not in LOOPS:
                known = ", ".join(f"{name}-controller" for name in LOOPS)
                raise ValueError(
                    f'--controllers: "{chosen}" is not in the list of known controllers: {known}'
                )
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
            "default_toleration_s",
            "controlled_pod_toleration_s",
            "horizontal_pod_autoscaler_downscale_stabilization_s",
            "horizontal_pod_autoscaler_tolerance",
            "horizontal_pod_autoscaler_cpu_initialization_period_s",
            "horizontal_pod_autoscaler_initial_readiness_delay_s",
        ):
            if (getattr(self, name) or 0) < 0:
                raise ValueError(f"{_flag(name)}: must be 0 or more")

    def runs(self, controller: str) -> bool:
        """Say whether a control loop is to run.

        Source: kube-controller-manager, IsControllerEnabled.
        """
        for chosen in self.controllers:
            if _bare(chosen.removeprefix("-")) == controller:
                return not chosen.startswith("-")
        return "*" in self.controllers


def _flag(name: str) -> str:
    return f"--{name.replace('_', '-')}"


def _bare(name: str) -> str:
    return name.removesuffix("-controller")
