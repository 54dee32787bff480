"""The flags of every component that is a client of the API server."""

from pathlib import Path

from pybernetes.machinery import releases
from pybernetes.primitives.dataclass import dataclass
from pybernetes.transport import targets

from .config import ConfigError, checking, option


@dataclass(frozen=True, slots=True, kw_only=True)
class ComponentOptions:
    """The base of a component's Config."""

    apiserver: str = option(
        "127.0.0.1:6444", "API server gRPC address: host:port, several with commas, or file:PATH"
    )
    tls_ca: Path | None = option(
        None, "CA certificate that verifies the API server and clients (PEM)"
    )
    tls_cert: Path | None = option(None, "TLS certificate of this component (PEM)")
    tls_key: Path | None = option(None, "private key for --tls-cert (PEM)")
    emulated_version: str = option("", "the API server's --emulated-version")
    feature_gates: tuple[str, ...] = option((), "the API server's --feature-gates")

    def __post_init__(self) -> None:
        """Validate --apiserver. Raises ValueError."""
        with checking("--apiserver", self.apiserver):
            targets.check(self.apiserver)

    @property
    def release(self) -> releases.Release:
        """The Kubernetes version and feature gates that the cluster emulates.

        Raises ConfigError.
        """
        try:
            return releases.parse(self.emulated_version, self.feature_gates)
        except ValueError as error:
            raise ConfigError(f"--emulated-version, --feature-gates: {error}") from error
