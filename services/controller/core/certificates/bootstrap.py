"""Bootstrap tokens: deletes expired ones, and signs the cluster-info ConfigMap.

Source: Kubernetes pkg/controller/bootstrap, staging/src/k8s.io/cluster-bootstrap.
"""

import base64
import hashlib
import hmac
import re
from collections.abc import Iterator, Mapping
from datetime import UTC, datetime

import orjson

from pybernetes.api.core_v1 import ConfigMap, Secret
from pybernetes.machinery import timestamps
from pybernetes.primitives.dataclass import dataclass

from ..actions import Action, Delete, Patch, RecheckAt

NAMESPACE = "kube-system"
INFO_NAMESPACE = "kube-public"
INFO = "cluster-info"
KUBECONFIG = "kubeconfig"
SIGNATURE = "jws-kubeconfig-"
"""The prefix of a signature's key in the ConfigMap. The token's ID follows it."""

_SECRET_NAME = re.compile(r"bootstrap-token-(?P<id>[a-z0-9]{6})")
_EPOCH = datetime(1970, 1, 1, tzinfo=UTC)


@dataclass(frozen=True, slots=True)
class Token:
    """The inputs of one token's reconcile."""

    secret: Secret
    now: datetime


@dataclass(frozen=True, slots=True)
class Signatures:
    """The inputs of one reconcile of the cluster-info signatures."""

    info: ConfigMap
    tokens: tuple[Secret, ...]
    now: datetime


def clean(observed: Token) -> Iterator[Action]:
    """Delete a token when it expires. Kubernetes: `evalSecret`."""
    expires_at = _expiration(observed.secret)
    if expires_at is not None and expires_at <= observed.now:
        yield Delete(observed.secret)
    elif expires_at is not None:
        yield RecheckAt(expires_at)


def sign(observed: Signatures) -> Iterator[Action]:
    """Sign the cluster-info kubeconfig with each signing token, for its holder to verify.

    Kubernetes: `signConfigMap`.
    """
    data = observed.info.data
    if KUBECONFIG not in data:
        return
    secrets_by_id = dict(_signing_keys(observed))
    desired = {
        f"{SIGNATURE}{token_id}": _signature(data[KUBECONFIG], token_id, token_secret)
        for token_id, token_secret in secrets_by_id.items()
    }
    stored_signatures = {key: text for key, text in data.items() if key.startswith(SIGNATURE)}
    if desired != stored_signatures:
        # Remove the signatures that are no longer desired.
        yield Patch(observed.info, {"data": {**dict.fromkeys(stored_signatures), **desired}})
    expirations = [
        expires_at
        for secret in observed.tokens
        if (expires_at := _expiration(secret)) and expires_at > observed.now
    ]
    if expirations:
        yield RecheckAt(min(expirations))


def _signing_keys(observed: Signatures) -> Iterator[tuple[str, str]]:
    """Yield the id and secret of each valid token with usage-bootstrap-signing.

    Kubernetes: `getTokens`, `validateSecretForSigning`.
    """
    for secret in sorted(observed.tokens, key=lambda secret: secret.metadata.name):
        name_match = _SECRET_NAME.fullmatch(secret.metadata.name)
        expiration = _expiration(secret)
        token_id = _decoded_field(secret.data, "token-id")
        token_secret = _decoded_field(secret.data, "token-secret")
        if name_match is None or not token_secret or name_match["id"] != token_id:
            continue
        if expiration is not None and expiration <= observed.now:
            continue
        if _decoded_field(secret.data, "usage-bootstrap-signing") == "true":
            yield token_id, token_secret


def _expiration(secret: Secret) -> datetime | None:
    """Return when a token expires; an unparseable expiration counts as expired."""
    text = _decoded_field(secret.data, "expiration")
    try:
        return timestamps.parse(text) if text else None
    except ValueError:
        return _EPOCH


def _decoded_field(data: Mapping[str, str], key: str) -> str:
    return base64.b64decode(data.get(key, "")).decode(errors="replace")


def _signature(content: str, token_id: str, token_secret: str) -> str:
    """Return a detached JWS, HS256. Source: RFC 7515, appendix F."""
    header = _to_base64url(orjson.dumps({"alg": "HS256", "kid": token_id}))
    signed = f"{header}.{_to_base64url(content.encode())}".encode()
    return f"{header}..{_to_base64url(hmac.digest(token_secret.encode(), signed, hashlib.sha256))}"


def _to_base64url(raw: bytes) -> str:
    return base64.urlsafe_b64encode(raw).rstrip(b"=").decode()
