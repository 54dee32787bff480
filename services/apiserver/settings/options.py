"""The groups of flags that `Config` inherits, named as kube-apiserver's.

Each group extends the one before it only so that `Config` has a single base class.
"""

from dataclasses import fields
from pathlib import Path

from pybernetes.component.config import option
from pybernetes.primitives.dataclass import dataclass

DEFAULT_MODES = ("Node", "RBAC")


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
        oidc = (flag for flag in fields(self) if flag.name.startswith("oidc_"))
        return any(getattr(self, flag.name) != flag.default for flag in oidc)

    @property
    def has_external_authenticators(self) -> bool:
        """Whether OIDC, a token webhook or an AuthenticationConfiguration is configured."""
        return bool(
            self.authentication_config
            or self.has_oidc_flags
            or self.authentication_token_webhook_config_file
        )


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


@dataclass(frozen=True, slots=True, kw_only=True)
class EncryptionOptions(AuthorizationOptions):
    """Flags for encryption at rest."""

    encryption_provider_config: Path | None = option(
        None, "EncryptionConfiguration file for encryption at rest"
    )
    encryption_provider_config_automatic_reload: bool = option(
        False, "reload the EncryptionConfiguration file when it changes"
    )


@dataclass(frozen=True, slots=True, kw_only=True)
class AuditOptions(EncryptionOptions):
    """Audit logging flags."""

    audit_policy_file: Path | None = option(
        None, "audit Policy file (audit.k8s.io/v1); if unset, nothing is audited"
    )
    audit_log_path: str = option("", "audit log file (JSON lines); - means stdout")
    audit_log_maxsize: int = option(
        100, "size in megabytes at which the audit log is rotated; 0 means never", minimum=0
    )
    audit_log_maxage: int = option(
        366, "days to keep rotated audit logs; 0 means no limit", minimum=0
    )
    audit_log_maxbackup: int = option(
        100, "number of rotated audit logs to keep; 0 means all", minimum=0
    )
    audit_log_compress: bool = option(False, "compress rotated audit logs with gzip")
    audit_webhook_config_file: Path | None = option(None, "kubeconfig file of the audit webhook")
    audit_webhook_batch_buffer_size: int = option(10_000, "maximum number of buffered audit events")
    audit_webhook_batch_max_size: int = option(400, "maximum number of audit events in a batch")
    audit_webhook_batch_max_wait: str = option(
        "30s", "maximum delay before a partial batch is sent"
    )
    audit_webhook_initial_backoff: str = option(
        "10s", "delay before the first retry of a failed batch"
    )


@dataclass(frozen=True, slots=True, kw_only=True)
class FlowControlOptions(AuditOptions):
    """API Priority and Fairness flags."""

    enable_priority_and_fairness: bool = option(
        True,
        "queue excess requests with API Priority and Fairness; if false, requests over the"
        " in-flight limits are rejected",
    )
    max_requests_inflight: int = option(
        400,
        "maximum concurrent read requests; Priority and Fairness uses the sum of both limits",
        minimum=0,
    )
    max_mutating_requests_inflight: int = option(
        200, "maximum concurrent mutating requests", minimum=0
    )
