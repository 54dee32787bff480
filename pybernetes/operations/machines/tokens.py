"""Creates, lists, revokes and checks the tokens with which machines join a cluster.

Each token has a Secret in kube-system that holds only its hash, so reading Secrets reveals no
token.
"""

import hashlib
import hmac
from base64 import b64decode
from contextlib import suppress
from datetime import timedelta
from typing import Final

from pybernetes.api.core_v1 import Secret
from pybernetes.client.objects import ObjectsClient
from pybernetes.cluster.spec import ClusterError, ClusterSpec
from pybernetes.component.clock import SystemClock
from pybernetes.machinery import timestamps
from pybernetes.machinery.errors import Forbidden, NotFound, Unauthorized
from pybernetes.primitives.dataclass import dataclass

from ..nodes.joining import NAMESPACE, TOKEN_ID_CHARACTERS, TOKEN_SECRET_CHARACTERS, random_text
from . import token_text
from .token_text import Token

TYPE: Final = "pybernetes.io/join-token"
PREFIX: Final = "join-token-"
CONTROL_PLANE = "control-plane"
WORKER = "worker"


@dataclass(frozen=True, slots=True)
class Stored:
    """The record of a token, as its Secret holds it."""

    id: str
    role: str
    expiration: str
    hash: str

    @property
    def has_expired(self) -> bool:
        """Whether the token has expired. A damaged expiration counts as expired."""
        try:
            return timestamps.parse(self.expiration) <= SystemClock().now()
        except ValueError:
            return True


async def create(client: ObjectsClient, spec: ClusterSpec, role: str, ttl: timedelta) -> Token:
    """Create a token, and delete the expired ones. Raises ApiError, OSError."""
    fingerprint = _ca_fingerprints(spec)[0]
    token = Token(
        random_text(TOKEN_ID_CHARACTERS), random_text(TOKEN_SECRET_CHARACTERS), fingerprint
    )
    expiration = timestamps.format(SystemClock().now() + ttl)
    data = {"role": role, "expiration": expiration, "hash": _hash(token)}
    for record in await _list_records(client):
        if record.has_expired:
            with suppress(NotFound):
                await client.delete(Secret, PREFIX + record.id, NAMESPACE)
    manifest = {"metadata": {"name": PREFIX + token.id}, "type": TYPE, "stringData": data}
    await client.create(Secret, manifest, NAMESPACE)
    return token


async def valid(client: ObjectsClient) -> list[Stored]:
    """Return the tokens that have not expired. Raises ApiError."""
    return [record for record in await _list_records(client) if not record.has_expired]


async def revoke(client: ObjectsClient, id: str) -> None:
    """Delete a token. Machines that have joined with it stay. Raises ApiError, ClusterError."""
    if id not in {record.id for record in await _list_records(client)}:
        raise ClusterError(f"there is no token {id!r}; `pybernetes token list` shows the IDs")
    await client.delete(Secret, PREFIX + id, NAMESPACE)


async def check(
    client: ObjectsClient, spec: ClusterSpec, text: str, *, is_control_plane: bool
) -> None:
    """Raise ApiError unless the token admits a machine in this role."""
    unknown_token_error = Unauthorized(
        "the token is unknown: it was revoked, has expired, or is mistyped"
    )
    try:
        token = token_text.parse(text)
        secret = await client.get(Secret, PREFIX + token.id, NAMESPACE)
    except ClusterError, NotFound:
        raise unknown_token_error from None
    stored = _decode_record(secret)
    if secret.type != TYPE or not hmac.compare_digest(stored.hash.encode(), _hash(token).encode()):
        raise unknown_token_error
    if stored.has_expired:
        raise Unauthorized(f"the token expired at {stored.expiration}")
    if token.fingerprint not in _ca_fingerprints(spec):
        raise Unauthorized("the token is from before the CA was rotated; create a new one")
    if is_control_plane and stored.role != CONTROL_PLANE:
        raise Forbidden(
            "this token admits only workers; create one with `pybernetes token create"
            " --control-plane` on a control-plane machine"
        )


async def _list_records(client: ObjectsClient) -> list[Stored]:
    secret_list = await client.list(Secret, NAMESPACE, field_selector=f"type={TYPE}")
    return [_decode_record(secret) for secret in secret_list.items]


def _decode_record(secret: Secret) -> Stored:
    def text_of(key: str) -> str:
        return b64decode(secret.data.get(key, "")).decode(errors="replace")

    return Stored(
        id=secret.metadata.name.removeprefix(PREFIX),
        role=text_of("role"),
        expiration=text_of("expiration"),
        hash=text_of("hash"),
    )


def _ca_fingerprints(spec: ClusterSpec) -> list[str]:
    """Return the fingerprints of the trusted CAs, the signing one first."""
    return list(token_text.by_fingerprint((spec.pki / "ca.crt").read_bytes()))


def _hash(token: Token) -> str:
    return hashlib.sha256(str(token).encode()).hexdigest()
