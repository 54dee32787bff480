"""Settings of pybernetes-scheduler."""

from pathlib import Path

from pybernetes.component.config import option
from pybernetes.component.options import ComponentOptions
from pybernetes.primitives.dataclass import dataclass


@dataclass(frozen=True, slots=True, kw_only=True)
class Config(ComponentOptions):
    """The scheduler (kube-scheduler): assigns pods to nodes."""

    listen: str = option("127.0.0.1:10259", "address for /metrics and /healthz (HTTPS) and gRPC")
    scheduler_name: str = option("default-scheduler", "schedule pods with this spec.schedulerName")
    config: Path | None = option(None, "KubeSchedulerConfiguration file")
    binds_max: int = option(64, "maximum number of concurrent bindings")
    leader_elect: bool = option(True, "use leader election, so that only one replica is active")
    lease_name: str = option("kube-scheduler", "name of the leader election Lease in kube-system")
    identity: str = option(
        "", "holder identity in the leader election Lease; if empty, host name and --listen"
    )

    def __post_init__(self) -> None:
        """Raise ValueError for invalid values."""
        ComponentOptions.__post_init__(self)
        if self.binds_max < 1:
            raise ValueError(f"--binds-max: Invalid value: {self.binds_max}: must be 1 or more")
