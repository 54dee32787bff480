"""Authorization: a chain of authorizers, in which the first with an opinion decides."""

from collections.abc import Sequence
from typing import Protocol

from pybernetes.machinery import errors
from pybernetes.machinery.dataclass import dataclass
from pybernetes.machinery.errors import ApiError, Forbidden
from pybernetes.machinery.resource import Resource

from ..core.auth.grants import Access, Grant, Verdict
from ..core.resource import Requester
from ..storage.cache import Caches
from .authn import MASTERS

PUBLIC_PATHS = ("/livez", "/readyz", "/healthz", "/version")
"""What may be read without saying who one is."""

_MASTER = Verdict(True)


@dataclass(frozen=True, slots=True)
class Permissions:
    """What somebody may do."""

    grants: Sequence[Grant] = ()
    gap: str = ""
    """Why there is more than could be listed; empty: there is not."""


class Authorizer(Protocol):
    """One way to say who may do what, such as roles or nodes."""

    async def judge(self, user: Requester, access: Access) -> Verdict:
        """Return whether a user may do something, or that others should say."""
        ...

    def held(self, user: Requester, namespace: str) -> Permissions:
        """Return what a user may do in a namespace, as far as it can be listed."""
        ...


class Authorizers:
    """The chain. Whoever is in the group of masters may do everything."""

    def __init__(self, chain: Sequence[Authorizer]) -> None:
        self._chain = chain

    async def judge(self, user: Requester, access: Access) -> Verdict:
        """Return the first opinion; without any, the access is not allowed."""
        if MASTERS in user.groups:
            return _MASTER
        reasons = []
        for authorizer in self._chain:
            verdict = await authorizer.judge(user, access)
            if verdict.allowed or verdict.denied:
                return verdict
            if verdict.reason:
                reasons.append(verdict.reason)
        return Verdict(False, "\n".join(reasons))

    async def check(self, user: Requester, access: Access) -> None:
        """Raise Forbidden unless a user may do something."""
        if MASTERS in user.groups:
            return
        verdict = await self.judge(user, access)
        if not verdict.allowed:
            raise denied(user, access, verdict.reason)

    def held(self, user: Requester, namespace: str) -> Permissions:
        """Return what a user may do in a namespace, each once."""
        found = [authorizer.held(user, namespace) for authorizer in self._chain]
        gaps = [each.gap for each in found if each.gap]
        return Permissions(
            tuple(dict.fromkeys(grant for each in found for grant in each.grants)),
            f"[{', '.join(gaps)}]" if len(gaps) > 1 else "".join(gaps),
        )


async def refreshed(caches: Caches) -> bool:
    """Make sure of having seen all that is stored; return whether there may be news."""
    known = caches.revision
    try:
        return await caches.fresh() != known
    except ApiError as error:
        if error.message == errors.NO_QUORUM:  # another server may know of a new permission
            raise
        return False  # without a store, what we know has to do


def denied(user: Requester, access: Access, why: str = "") -> Forbidden:
    """Return the refusal, in Kubernetes' words."""
    reason = f": {why}" if why else ""
    if access.path:
        return Forbidden(
            f'forbidden: User "{user.name}" cannot {access.verb} path "{access.path}"{reason}'
        )
    whole = f"{access.resource}/{access.subresource}" if access.subresource else access.resource
    where = f'in the namespace "{access.namespace}"' if access.namespace else "at the cluster scope"
    resource = Resource(access.group, "", "", access.resource, bool(access.namespace))
    return errors.forbidden(
        resource,
        access.name,
        f'User "{user.name}" cannot {access.verb} resource "{whole}" '
        f'in API group "{access.group}" {where}{reason}',
    )
