"""Impersonation and authorization with their audit records, for REST and gRPC alike."""

from typing import TYPE_CHECKING

from pybernetes.transport.http.request import Headers

from ..auth import impersonation
from ..auth.authn import User
from ..auth.authz import Authorizers
from ..core.auth.grants import Access

if TYPE_CHECKING:
    from .audit.auditor import Auditor


class Filters:
    """The request filters that run after authentication."""

    def __init__(self, authorizers: Authorizers, auditor: "Auditor | None") -> None:
        self._authorizers = authorizers
        self._auditor = auditor

    async def impersonate(
        self, user: User, headers: Headers, access: Access, *, accounts_first: bool = False
    ) -> User:
        """Return the user that a request impersonates, or `user` if none.

        Raises Forbidden, BadRequest.

        With `accounts_first`, the plain `impersonate` permission on a ServiceAccount is checked
        before the permissions of Kubernetes' constrained impersonation. That is a shortcut for the
        controllers, which impersonate a ServiceAccount in every call.
        """
        impersonation_headers = impersonation.pairs_of(headers)
        if not impersonation_headers:
            return user
        authorizers = self._authorizers
        account = None
        if accounts_first:
            account = await impersonation.as_service_account(
                user, impersonation_headers, authorizers
            )
        if account is not None:
            user = account
            constraint = ""
        else:
            user, constraint = await impersonation.authorize_impersonation(
                user, access, impersonation_headers, authorizers
            )
        if self._auditor is not None:
            self._auditor.record_impersonation(user, constraint)
        return user

    async def authorize(self, user: User, access: Access) -> None:
        """Raise Forbidden unless the user has the permission."""
        if self._auditor is None:
            await self._authorizers.check(user, access)
        else:
            await self._auditor.check(self._authorizers, user, access)
