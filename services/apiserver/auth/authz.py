"""Authorization: a chain of authorizers, in which the first with an opinion decides."""

from collections.abc import Sequence
from typing import Protocol

from pybernetes.machinery import errors
from pybernetes.machinery.errors import ApiError, Forbidden, Internal
from pybernetes.machinery.resource import Resource
from pybernetes.primitives.dataclass import dataclass

from ..core.auth.grants import Access, Grant, Verdict
from ..core.resource import Requester
from ..core.rules import checks
from ..storage.cache import Caches
from .authn import MASTERS

PUBLIC_PATHS = ("/livez", "/readyz", "/healthz", "/version")
"""Paths that can be read without authentication."""

_ALLOWED = Verdict(allowed=True)


@dataclass(frozen=True, slots=True)
class Permissions:
    """The rules granted to a user."""

    grants: Sequence[Grant] = ()
    gap: str = ""
    """Why the list is incomplete; empty if it is complete."""


class Authorizer(Protocol):
    """One authorization mode, such as RBAC or Node.

    A `Verdict` that is neither `allowed` nor `denied` means no opinion.
    """

    async def authorize(self, user: Requester, access: Access) -> Verdict:
        """Return allow, deny or no opinion for a user's access."""
        ...

    def rules_for(self, user: Requester, namespace: str) -> Permissions:
        """Return a user's rules in a namespace, as far as they can be listed."""
        ...


class Authorizers:
    """The authorizer chain. Members of system:masters are always allowed."""

    def __init__(self, chain: Sequence[Authorizer]) -> None:
        self._chain = chain

    async def authorize(self, user: Requester, access: Access) -> Verdict:
        """Return the first allow or deny; if there is none, the access is not allowed."""
        if MASTERS in user.groups:
            return _ALLOWED
        reasons = []
        failures = []
        for authorizer in self._chain:
            verdict = await authorizer.authorize(user, access)
            if verdict.allowed or verdict.denied:
                return verdict
            if verdict.reason:
                reasons.append(verdict.reason)
            if verdict.error:
                failures.append(verdict.error)
        error = checks.aggregate(failures) if failures else ""
        return Verdict(allowed=False, reason="\n".join(reasons), error=error)

    async def check(self, user: Requester, access: Access) -> None:
        """Raise `refusal_error` unless the access is allowed."""
        if MASTERS in user.groups:
            return
        verdict = await self.authorize(user, access)
        if not verdict.allowed:
            raise refusal_error(user, access, verdict)

    def rules_for(self, user: Requester, namespace: str) -> Permissions:
        """Return a user's rules in a namespace, without duplicates."""
        rule_sets = [authorizer.rules_for(user, namespace) for authorizer in self._chain]
        gaps = [rule_set.gap for rule_set in rule_sets if rule_set.gap]
        return Permissions(
            grants=tuple(
                dict.fromkeys(grant for rule_set in rule_sets for grant in rule_set.grants)
            ),
            gap=f"[{', '.join(gaps)}]" if len(gaps) > 1 else "".join(gaps),
        )


async def refresh_caches(caches: Caches) -> bool:
    """Wait for the caches to catch up with the store; return whether they advanced.

    The RBAC and Node authorizers call this before they refuse an access, in case the permission was
    granted a moment ago.
    """
    revision = caches.revision
    try:
        return await caches.catch_up() != revision
    except ApiError as error:
        if error.message == errors.NO_QUORUM:  # another API server may have stored a new permission
            raise
        return False  # the store is unavailable: fall back to the cache


def refusal_error(user: Requester, access: Access, verdict: Verdict) -> ApiError:
    """Return the error for a request that is not allowed: Internal if an authorizer has failed.

    A client must be able to tell an outage, which it retries, from a missing permission.

    Kubernetes: `withAuthorization`.
    """
    if verdict.error:
        return Internal(f"Internal Server Error: {verdict.error}")
    return denial_error(user, access, verdict.reason)


def denial_error(user: Requester, access: Access, detail: str = "") -> Forbidden:
    """Return a Forbidden error with Kubernetes' wording."""
    reason = f": {detail}" if detail else ""
    if access.path:
        return Forbidden(
            f'forbidden: User "{user.name}" cannot {access.verb} path "{access.path}"{reason}'
        )
    full_resource = (
        f"{access.resource}/{access.subresource}" if access.subresource else access.resource
    )
    where = f'in the namespace "{access.namespace}"' if access.namespace else "at the cluster scope"
    resource = Resource(
        access.group, version="", kind="", plural=access.resource, namespaced=bool(access.namespace)
    )
    return errors.forbidden(
        resource,
        access.name,
        f'User "{user.name}" cannot {access.verb} resource "{full_resource}" '
        f'in API group "{access.group}" {where}{reason}',
    )
