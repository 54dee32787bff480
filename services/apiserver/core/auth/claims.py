"""The JWT claims of ServiceAccount tokens: from account to claims, and from claims to user.

Source: Kubernetes pkg/serviceaccount/claims.go.
"""

from collections.abc import Mapping, Sequence
from typing import Any

from pybernetes.machinery.resource import Json
from pybernetes.primitives.dataclass import dataclass
from pybernetes.rules import service_accounts

PRIVATE = "kubernetes.io"
"""The private claim under which Kubernetes puts the ServiceAccount and the bound objects."""
_EXTRA_PREFIX = "authentication.kubernetes.io/"


@dataclass(frozen=True, slots=True)
class Ref:
    """The name and UID of an object."""

    name: str
    uid: str


@dataclass(frozen=True, slots=True, kw_only=True)
class Claims:
    """The claims of one token."""

    issuer: str
    audiences: tuple[str, ...]
    issued_s: int
    expires_s: int
    id: str
    namespace: str
    account: Ref
    # The objects that the token is bound to, if any.
    pod: Ref | None = None
    node: Ref | None = None
    secret: Ref | None = None
    warn_after_s: int = 0
    """When the client should have reloaded the token; 0 if the token simply expires."""

    @property
    def subject(self) -> str:
        """The ServiceAccount's username."""
        return service_accounts.user_of(self.namespace, self.account.name)

    @property
    def extra(self) -> tuple[tuple[str, tuple[str, ...]], ...]:
        """The user's `extra` attributes: credential ID, node and pod."""
        attributes = [("credential-id", f"JTI={self.id}")] if self.id else []
        for kind, ref in (("node", self.node), ("pod", self.pod)):
            if ref is not None:
                attributes += [(f"{kind}-name", ref.name), (f"{kind}-uid", ref.uid)]
        return tuple((_EXTRA_PREFIX + key, (value,)) for key, value in attributes if value)


def to_payload(claims: Claims) -> Json:
    """Serialize claims to a JWT payload."""
    private: Json = {"namespace": claims.namespace}
    refs = {
        "node": claims.node,
        "pod": claims.pod,
        "secret": claims.secret,
        "serviceaccount": claims.account,
    }
    private |= {kind: {"name": ref.name, "uid": ref.uid} for kind, ref in refs.items() if ref}
    if claims.warn_after_s:
        private["warnafter"] = claims.warn_after_s
    return {
        "aud": list(claims.audiences),
        "exp": claims.expires_s,
        "iat": claims.issued_s,
        "iss": claims.issuer,
        "jti": claims.id,
        PRIVATE: private,
        "nbf": claims.issued_s,
        "sub": claims.subject,
    }


def read(payload: Mapping[str, Any]) -> Claims:
    """Parse a ServiceAccount token's payload. Raises ValueError if it is malformed."""
    try:
        private = payload[PRIVATE]
        claims = Claims(
            issuer=str(payload["iss"]),
            audiences=_audiences(payload["aud"]),
            issued_s=int(payload["nbf"]),
            expires_s=int(payload["exp"]),
            id=str(payload.get("jti", "")),
            namespace=str(private["namespace"]),
            account=_ref(private["serviceaccount"]),
            pod=_ref(private["pod"]) if "pod" in private else None,
            node=_ref(private["node"]) if "node" in private else None,
            secret=_ref(private["secret"]) if "secret" in private else None,
            warn_after_s=int(private.get("warnafter", 0)),
        )
    except (KeyError, TypeError, AttributeError) as error:
        raise ValueError(f"not the claims of a service account: {error}") from error
    if payload.get("sub") != claims.subject:
        raise ValueError("sub and the private claims name different accounts")
    return claims


def _audiences(value: str | Sequence[str]) -> tuple[str, ...]:
    return (value,) if isinstance(value, str) else tuple(str(audience) for audience in value)


def _ref(value: Mapping[str, Any]) -> Ref:
    return Ref(str(value["name"]), str(value.get("uid", "")))
