"""Settings of encryption at rest, named as kube-apiserver's flags."""

from pathlib import Path

from pybernetes.component.config import option
from pybernetes.primitives.dataclass import dataclass

from .authorization import AuthorizationOptions


@dataclass(frozen=True, slots=True, kw_only=True)
class EncryptionOptions(AuthorizationOptions):
    """Flags for encryption at rest."""

    encryption_provider_config: Path | None = option(
        None, "EncryptionConfiguration file for encryption at rest"
    )
    encryption_provider_config_automatic_reload: bool = option(
        False, "reload the EncryptionConfiguration file when it changes"
    )
