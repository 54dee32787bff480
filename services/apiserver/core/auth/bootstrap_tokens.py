"""Bootstrap tokens for joining machines, stored as Secrets of a special type. Pure.

Source: Kubernetes plugin/pkg/auth/authenticator/token/bootstrap, staging/src/k8s.io/
cluster-bootstrap.
"""

import base64
import binascii
import hmac
import re
from datetime import datetime
from typing import Final

from pybernetes.machinery import timestamps, well_known
from pybernetes.machinery.resource import Json
from pybernetes.primitives.dataclass import dataclass

from .. import trees

NAMESPACE: Final = "kube-system"
NAME_PREFIX: Final = "bootstrap-token-"
USER_PREFIX: Final = "system:bootstrap:"
GROUP: Final = "system:bootstrappers"

_TOKEN: Final = re.compile(r"(?P<id>[a-z0-9]{6})\.[a-z0-9]{16}")
_EXTRA_GROUP: Final = re.compile(r"system:bootstrappers:[a-z0-9:-]{0,255}[a-z0-9]")


@dataclass(frozen=True, slots=True)
class Bootstrapper:
    """The user that a bootstrap token authenticates as."""

    name: str
    groups: tuple[str, ...]


def secret_of(token: str) -> str:
    """Return the name of a bootstrap token's Secret, or "" if the token is malformed."""
    match = _TOKEN.fullmatch(token)
    return NAME_PREFIX + match["id"] if match else ""


def verify(token: str, secret: Json, now: datetime) -> Bootstrapper | str:
    """Verify a token against its Secret. Return the user, or the reason for rejection."""
    id_, _, token_secret = token.partition(".")
    data = trees.dict_at(secret, "data")
    if trees.text_at(secret, "metadata.deletionTimestamp"):
        return "is deleted and awaiting removal"
    if trees.text_at(secret, "type") != well_known.BOOTSTRAP_TOKEN_SECRET:
        return f"has invalid type, expected {well_known.BOOTSTRAP_TOKEN_SECRET}"
    if not hmac.compare_digest(_decoded_value(data, "token-secret"), token_secret.encode()):
        return "has invalid value for key token-secret"
    if _decoded_value(data, "token-id") != id_.encode():
        return "has invalid value for key token-id"
    if _has_expired(_decoded_value(data, "expiration").decode("latin-1"), now):
        return "has expired"
    if _decoded_value(data, "usage-bootstrap-authentication") != b"true":
        return "not marked usage-bootstrap-authentication=true"
    extra = _decoded_value(data, "auth-extra-groups").decode("latin-1")
    groups = {GROUP, *(extra.split(",") if extra else ())}
    if any(not _EXTRA_GROUP.fullmatch(group) for group in groups - {GROUP}):
        return "has invalid value for key auth-extra-groups"
    return Bootstrapper(USER_PREFIX + id_, tuple(sorted(groups)))


def _decoded_value(data: Json, key: str) -> bytes:
    try:
        return base64.b64decode(data.get(key) or "")
    except binascii.Error:
        return b""


def _has_expired(expiration: str, now: datetime) -> bool:
    if not expiration:
        return False
    try:
        return timestamps.parse(expiration) <= now
    except ValueError:
        return True
