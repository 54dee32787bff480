"""User impersonation, and the authorization that it requires.

`core/auth/impersonation.py` has the modes of impersonation, and what each requires.

Source: Kubernetes staging/src/k8s.io/apiserver/pkg/endpoints/filters/impersonation.
"""

import json
from collections.abc import Mapping, Sequence
from urllib.parse import unquote

from pybernetes.machinery.errors import BadRequest, Forbidden
from pybernetes.primitives.memo import BoundedCache, memoized
from pybernetes.rules.service_accounts import account_of
from pybernetes.transport.http.request import Headers

from ..core.auth.grants import Access
from ..core.auth.impersonation import ImpersonatedUser, Mode, Requirement, modes
from .authn import ANONYMOUS, AUTHENTICATED, UNAUTHENTICATED, User, service_account_groups
from .authz import Authorizers, denial_error

_HEADER_PREFIX = b"impersonate-"
_EXTRA_HEADER_PREFIX = "impersonate-extra-"

_last_constraint_by_user: BoundedCache[str, str] = BoundedCache()
"""The last successful impersonation mode by user; tried first to save authorization checks."""


def is_requested(fields: Mapping[bytes, bytes]) -> bool:
    """Return whether the headers (with lowercase names) request impersonation."""
    return any(name.startswith(_HEADER_PREFIX) for name in fields)


def pairs_of(headers: Headers) -> list[tuple[str, str]]:
    """Return the impersonation headers of a request."""
    names = [name.decode("latin-1") for name in headers.fields if name.startswith(_HEADER_PREFIX)]
    return [(name, value) for name in names for value in headers.all(name)]


async def authorize_impersonation(
    user: User, access: Access, pairs: Sequence[tuple[str, str]], authorizers: Authorizers
) -> tuple[User, str]:
    """Authorize the impersonation headers and return the impersonated user.

    `user` has sent the request, `access` is what the request wants to do, and `pairs` are its
    impersonation headers. Also returns the mode's constraint, for the audit log. Raises Forbidden
    if no mode is authorized, and BadRequest if the headers lack a user name.
    """
    requested = _parse_headers(pairs)
    first_error: Forbidden | None = None
    last_constraint = _last_constraint_by_user.get(user.name)
    candidates = list(modes(user.name, user.extra, requested, access))
    last_successful = [mode for mode in candidates if mode.constraint == last_constraint]
    others = [mode for mode in candidates if mode.constraint != last_constraint]
    for mode in last_successful + others:
        error = await _check_mode(user, mode, authorizers)
        if error is None:
            if mode.constraint != last_constraint:
                _last_constraint_by_user.put(user.name, mode.constraint)
            return _with_implied_groups(requested, mode), mode.constraint
        first_error = first_error or error
    assert first_error is not None  # the legacy mode always applies
    raise first_error


async def as_service_account(
    user: User, pairs: Sequence[tuple[str, str]], authorizers: Authorizers
) -> User | None:
    """Return the impersonated ServiceAccount, if unconstrained impersonation is allowed.

    A fast path for controllers' requests. If it returns None, call `authorize_impersonation`.
    """
    header, name = pairs[0]
    if len(pairs) > 1 or header != "impersonate-user":
        return None
    account = account_of(name)
    if account is None:
        return None
    access, account_user = _service_account_access(name, *account)
    verdict = await authorizers.authorize(user, access)
    return account_user if verdict.allowed else None


@memoized
def _service_account_access(name: str, namespace: str, account: str) -> tuple[Access, User]:
    """Return the permission to impersonate a service account, and its user."""
    access = Access(
        verb="impersonate", resource="serviceaccounts", namespace=namespace, name=account
    )
    return access, User(name, service_account_groups(namespace))


async def _check_mode(user: User, mode: Mode, authorizers: Authorizers) -> Forbidden | None:
    """Return the error if the user is not authorized for an impersonation mode, else None."""
    for requirement in mode.needs:
        if (error := await _check_requirement(user, requirement, authorizers)) is not None:
            return error
    return None


async def _check_requirement(
    user: User, requirement: Requirement, authorizers: Authorizers
) -> Forbidden | None:
    """Return the error unless the user meets a requirement; None if it does.

    The user needs all of its `accesses`, or else its `instead`. A requirement with a `refusal`
    can never be met.
    """
    if requirement.refusal:
        return denial_error(user, requirement.accesses[0], requirement.refusal)
    if (
        requirement.instead is not None
        and (await authorizers.authorize(user, requirement.instead)).allowed
    ):
        return None
    for access in requirement.accesses:
        verdict = await authorizers.authorize(user, access)
        if not verdict.allowed:
            detail = ": ".join(filter(None, (verdict.error, verdict.reason)))
            return denial_error(user, access, detail)
    return None


def _parse_headers(pairs: Sequence[tuple[str, str]]) -> ImpersonatedUser:
    name = ""
    uid = ""
    groups: list[str] = []
    extra: dict[str, list[str]] = {}
    for header, value in pairs:
        if header == "impersonate-user":
            name = value
        elif header == "impersonate-uid":
            uid = value
        elif header == "impersonate-group":
            groups.append(value)
        elif header.startswith(_EXTRA_HEADER_PREFIX):
            extra.setdefault(unquote(header.removeprefix(_EXTRA_HEADER_PREFIX)).lower(), []).append(
                value
            )
    if not name:
        details = f"UID:{json.dumps(uid)}, Groups:{_go_slice(groups)}, Extra:{_go_map(extra)}"
        raise BadRequest(
            f'requested &user.DefaultInfo{{Name:"", {details}}} without impersonating a user name'
        )
    return ImpersonatedUser(
        name, uid, groups, [(key, tuple(values)) for key, values in extra.items()]
    )


def _with_implied_groups(requested: ImpersonatedUser, mode: Mode) -> User:
    """Return the impersonated user with its implied groups."""
    groups = tuple(mode.groups)
    implied = UNAUTHENTICATED if requested.name == ANONYMOUS.name else AUTHENTICATED
    if implied not in groups and UNAUTHENTICATED not in groups:
        groups = (*groups, implied)
    extra = tuple((key, tuple(values)) for key, values in requested.extra)
    return User(requested.name, groups, requested.uid, extra)


def _go_slice(texts: Sequence[str]) -> str:
    """Format a list like Go's `%#v`."""
    return f"[]string{{{', '.join(map(json.dumps, texts))}}}" if texts else "[]string(nil)"


def _go_map(extra: Mapping[str, Sequence[str]]) -> str:
    if not extra:
        return "map[string][]string(nil)"
    pairs = (f"{json.dumps(key)}:{_go_slice(values)}" for key, values in sorted(extra.items()))
    return f"map[string][]string{{{', '.join(pairs)}}}"
