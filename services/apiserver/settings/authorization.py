"""Authorization settings, named as kube-apiserver's flags."""

from pathlib import Path

from pybernetes.component.config import option
from pybernetes.primitives.dataclass import dataclass

from .options import AuthenticationOptions

DEFAULT_MODES = ("Node", "RBAC")


@dataclass(frozen=True, slots=True, kw_only=True)
class AuthorizationOptions(AuthenticationOptions):
    """Authorization flags."""

    authorization_mode: tuple[str, ...] = option(
        (),
        "authorizers, in order: AlwaysAllow, AlwaysDeny, Node, RBAC, Webhook; if empty, Node,RBAC",
    )
    authorization_config: Path | None = option(
        None, "AuthorizationConfiguration file; replaces the other --authorization flags"
    )
    authorization_webhook_config_file: Path | None = option(
        None, "kubeconfig file of the authorization webhook"
    )
    authorization_webhook_version: str = option(
        "v1beta1", "SubjectAccessReview version sent to the webhook: v1 or v1beta1"
    )
    authorization_webhook_cache_authorized_ttl: str = option(
        "5m0s", "how long to cache the webhook's allow responses; 0s disables caching"
    )
    authorization_webhook_cache_unauthorized_ttl: str = option(
        "30s", "how long to cache the webhook's deny responses; 0s disables caching"
    )
