"""Authentication: maps a client certificate or a bearer token to a user."""

import csv
from collections.abc import Mapping, Sequence
from dataclasses import replace
from datetime import datetime
from hashlib import sha256
from pathlib import Path
from typing import Protocol

from pybernetes.formats.x509 import names_of, validity_of
from pybernetes.machinery import well_known
from pybernetes.machinery.errors import Unauthorized
from pybernetes.primitives.dataclass import dataclass
from pybernetes.primitives.memo import memoized
from pybernetes.rules import service_accounts

AUTHENTICATED = "system:authenticated"
UNAUTHENTICATED = "system:unauthenticated"
MASTERS = "system:masters"

Extra = tuple[tuple[str, tuple[str, ...]], ...]


@dataclass(frozen=True, slots=True)
class User:
    """An authenticated user."""

    name: str
    groups: tuple[str, ...]
    uid: str = ""
    extra: Extra = ()
    """Extra attributes of the user, by key."""


UNSECURED = User("system:unsecured", (MASTERS, AUTHENTICATED))
"""The user of every request on a listener without TLS, which is for tests only."""

APISERVER = User("system:apiserver", (MASTERS, AUTHENTICATED))
"""The API server's own identity."""

ANONYMOUS = User("system:anonymous", (UNAUTHENTICATED,))


@dataclass(frozen=True, slots=True)
class Identified:
    """A token's user and audiences."""

    user: User
    audiences: tuple[str, ...]


class TokenAuthenticator(Protocol):
    """Authenticates one kind of bearer token."""

    async def identify(self, token: str, audiences: Sequence[str]) -> Identified | None:
        """Return the token's user, if the token is valid for one of the audiences.

        Returns None for another kind of token. Raises Unauthorized, with the reason, for a bad one.
        """
        ...


class StaticTokens:
    """Authenticates tokens from the static token file, for this server's audiences."""

    def __init__(self, users: Mapping[str, User], audiences: Sequence[str]) -> None:
        self._users = users
        self._audiences = audiences

    async def identify(self, token: str, audiences: Sequence[str]) -> Identified | None:
        user = self._users.get(token)
        matching = tuple(audience for audience in audiences if audience in self._audiences)
        return Identified(user, matching) if user is not None and matching else None


class Authenticators:
    """The chain of token authenticators; the first that recognizes a token wins."""

    def __init__(self, tokens: Sequence[TokenAuthenticator], audiences: Sequence[str]) -> None:
        self._authenticators = tokens
        self.audiences = tuple(audiences)
        """The audiences that this server accepts in tokens."""

    async def identify(self, token: str, audiences: Sequence[str]) -> Identified:
        """Authenticate a token for these audiences, or else the server's. Raises Unauthorized."""
        accepted = audiences or self.audiences
        for authenticator in self._authenticators:
            identity = await authenticator.identify(token, accepted)
            if identity is not None:
                return identity
        raise Unauthorized("invalid bearer token")


def with_implied_group(user: User) -> User:
    """Add `system:authenticated` to a user's groups, unless the user is anonymous."""
    if (
        AUTHENTICATED in user.groups
        or UNAUTHENTICATED in user.groups
        or user.name == ANONYMOUS.name
    ):
        return user
    return replace(user, groups=(*user.groups, AUTHENTICATED))


@memoized
def service_account_groups(namespace: str) -> tuple[str, ...]:
    """Return the groups of every service account of a namespace."""
    return (*service_accounts.groups_of(namespace), AUTHENTICATED)


def bearer(authorization: str) -> str:
    """Return the token of an Authorization header; "" if it is something else."""
    scheme, _, token = authorization.strip().partition(" ")
    return token.strip() if scheme.lower() == "bearer" else ""


@dataclass(frozen=True, slots=True)
class CertificateIdentity:
    """The user and validity period of a client certificate."""

    user: User | None
    """None if the certificate has no common name."""
    not_before: datetime
    not_after: datetime


@memoized
def certificate_identity(certificate: bytes) -> CertificateIdentity:
    """Return the user and validity period of a DER certificate. Raises Unauthorized."""
    try:
        names = names_of(certificate)
        validity = validity_of(certificate)
    except ValueError as error:
        raise Unauthorized(str(error)) from error
    if len(names.user_ids) > 1 or names.user_ids == ("",):
        raise Unauthorized(f"expected 1 UID, but found {list(names.user_ids)}")
    if not names.common_name:
        return CertificateIdentity(None, *validity)
    uid = names.user_ids[0] if names.user_ids else ""
    extra = ((well_known.CREDENTIAL_ID, (f"X509SHA256={sha256(certificate).hexdigest()}",)),)
    user = User(names.common_name, names.organizations, uid, extra)
    return CertificateIdentity(with_implied_group(user), *validity)


def load_tokens(path: Path | None) -> Mapping[str, User]:
    """Return the users of a token file by their tokens. Raises ValueError for a malformed line."""
    if path is None:
        return {}
    users: dict[str, User] = {}
    with path.open(newline="") as file:
        for number, row in enumerate(csv.reader(file), start=1):
            if not row or row[0].startswith("#"):
                continue
            if len(row) < 3 or not row[0] or not row[1]:
                raise ValueError(
                    f'{path}:{number}: expected token,user,uid,"group1,group2", '
                    f"found {len(row)} columns"
                )
            token, name, uid = (cell.strip() for cell in row[:3])
            groups = [group.strip() for group in row[3].split(",")] if len(row) > 3 else []
            users[token] = with_implied_group(User(name, tuple(filter(None, groups)), uid))
    return users
