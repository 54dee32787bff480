"""Flags of pybernetes-simulated-nodes."""

from pathlib import Path

from pybernetes.component.config import checking, option
from pybernetes.component.release_options import ReleaseOptions
from pybernetes.primitives.dataclass import dataclass
from pybernetes.transport import targets


@dataclass(frozen=True, slots=True, kw_only=True)
class Config(ReleaseOptions):
    """Simulated nodes, which report pods as running but start no containers."""

    nodes: int | None = option(None, "number of nodes in addition to those in --config")
    config: Path | None = option(None, "YAML file with node groups and pod behavior")
    listen: str = option("127.0.0.1:10251", "gRPC address of the agent for all simulated nodes")
    apiserver: str = option(
        "127.0.0.1:6444", "API server gRPC address: host:port, several with commas, or file:PATH"
    )
    tls_ca: Path | None = option(
        None, "CA certificate that verifies the API server and clients (PEM)"
    )
    tls_cert: Path | None = option(None, "TLS certificate of this component (PEM)")
    tls_key: Path | None = option(None, "private key for --tls-cert (PEM)")

    def __post_init__(self) -> None:
        """Validate --apiserver. Raises ValueError."""
        with checking("--apiserver", self.apiserver):
            targets.check(self.apiserver)
