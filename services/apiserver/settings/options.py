"""Authentication settings, named as kube-apiserver's flags."""

from dataclasses import fields
from pathlib import Path

from pybernetes.component.config import option
from pybernetes.primitives.dataclass import dataclass


@dataclass(frozen=True, slots=True, kw_only=True)
class AuthenticationOptions:
    """Authentication flags."""

    anonymous_auth: bool | None = option(
        None,
        "treat requests without credentials as system:anonymous; if unset, only for the health"
        " and version endpoints",
    )
    enable_bootstrap_token_auth: bool = option(
        True,
        "authenticate bootstrap tokens (Secrets of type bootstrap.kubernetes.io/token in"
        " kube-system)",
    )
    requestheader_client_ca_file: Path | None = option(
        None,
        "CA certificate of authenticating proxies (PEM); if unset, their headers are not trusted",
    )
    requestheader_allowed_names: tuple[str, ...] = option(
        (), "allowed common names of authenticating proxies; if empty, any signed by their CA"
    )
    requestheader_username_headers: tuple[str, ...] = option(
        ("x-remote-user",), "request headers with the user name, in order of preference"
    )
    requestheader_uid_headers: tuple[str, ...] = option((), "request headers with the user's UID")
    requestheader_group_headers: tuple[str, ...] = option(
        ("x-remote-group",), "request headers with the user's groups"
    )
    requestheader_extra_headers_prefix: tuple[str, ...] = option(
        ("x-remote-extra-",), "prefixes of request headers with extra user attributes"
    )
    authentication_config: Path | None = option(
        None, "AuthenticationConfiguration file: JWT issuers and anonymous access"
    )
    oidc_issuer_url: str = option(
        "", "OIDC issuer URL; for several issuers use --authentication-config"
    )
    oidc_client_id: str = option("", "OIDC client ID, the required token audience")
    oidc_ca_file: Path | None = option(None, "CA certificate that verifies the OIDC issuer (PEM)")
    oidc_username_claim: str = option("sub", "OIDC claim with the user name")
    oidc_username_prefix: str = option(
        "",
        "prefix for OIDC user names; if empty, ISSUER# unless the claim is email; - means no"
        " prefix",
    )
    oidc_groups_claim: str = option("", "OIDC claim with the user's groups")
    oidc_groups_prefix: str = option("", "prefix for OIDC group names")
    oidc_required_claim: tuple[str, ...] = option(
        (), "claims that OIDC tokens must have, as key=value"
    )
    oidc_signing_algs: tuple[str, ...] = option(
        ("RS256",), "accepted signing algorithms of OIDC tokens"
    )
    authentication_token_webhook_config_file: Path | None = option(
        None, "kubeconfig file of the token authentication webhook"
    )
    authentication_token_webhook_version: str = option(
        "v1beta1", "TokenReview version sent to the webhook: v1 or v1beta1"
    )
    authentication_token_webhook_cache_ttl: str = option(
        "2m0s", "how long to cache the token webhook's responses"
    )

    @property
    def has_oidc_flags(self) -> bool:
        """Whether any --oidc-* flag differs from its default."""
        oidc = (each for each in fields(self) if each.name.startswith("oidc_"))
        return any(getattr(self, each.name) != each.default for each in oidc)

    @property
    def has_external_authenticators(self) -> bool:
        """Whether OIDC, a token webhook or an AuthenticationConfiguration is configured."""
        return bool(
            self.authentication_config
            or self.has_oidc_flags
            or self.authentication_token_webhook_config_file
        )
