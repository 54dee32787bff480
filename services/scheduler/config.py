"""Settings of pybernetes-scheduler."""

from pathlib import Path

from pybernetes.component.config import checking, option
from pybernetes.component.release_options import ReleaseOptions
from pybernetes.primitives.dataclass import dataclass
from pybernetes.transport import targets


@dataclass(frozen=True, slots=True, kw_only=True)
class Config(ReleaseOptions):
    """The scheduler (kube-scheduler): assigns pods to nodes."""

    listen: str = option("127.0.0.1:10259", "address for /metrics and /healthz (HTTPS) and gRPC")
    apiserver: str = option(
        "127.0.0.1:6444", "API server gRPC address: host:port, several with commas, or file:PATH"
    )
    scheduler_name: str = option("default-scheduler", "schedule pods with this spec.schedulerName")
    config: Path | None = option(None, "KubeSchedulerConfiguration file")
    binds_max: int = option(64, "maximum number of concurrent bindings")
    leader_elect: bool = option(True, "use leader election, so that only one replica is active")
    lease_name: str = option("kube-scheduler", "name of the leader election Lease in kube-system")
    identity: str = option(
        "", "holder identity in the leader election Lease; if empty, host name and --listen"
    )
    tls_ca: Path | None = option(
        None, "CA certificate that verifies the API server and clients (PEM)"
    )
    tls_cert: Path | None = option(None, "TLS certificate of this component (PEM)")
    tls_key: Path | None = option(None, "private key for --tls-cert (PEM)")

    def __post_init__(self) -> None:
        """Raise ValueError for invalid values."""
        with checking("--apiserver", self.apiserver):
            targets.check(self.apiserver)
        if self.binds_max < 1:
            raise ValueError(f"--binds-max: Invalid value: {self.binds_max}: must be 1 or more")
