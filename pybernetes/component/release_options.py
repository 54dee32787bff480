"""The flags that tell a component which Kubernetes release its API server emulates."""

from pybernetes.machinery import releases
from pybernetes.primitives.dataclass import dataclass

from .config import ConfigError, option


@dataclass(frozen=True, slots=True, kw_only=True)
class ReleaseOptions:
    """The base of a component's Config."""

    emulated_version: str = option("", "the API server's --emulated-version")
    feature_gates: tuple[str, ...] = option((), "the API server's --feature-gates")

    @property
    def release(self) -> releases.Release:
        """The emulated release. Raises ConfigError."""
        try:
            return releases.parse(self.emulated_version, self.feature_gates)
        except ValueError as error:
            raise ConfigError(f"--emulated-version, --feature-gates: {error}") from error
