"""Answers the `authorizer` checks in the CEL expressions of admission policies.

CEL is evaluated synchronously, but authorization may have to wait, as for a webhook. So a check
without a cached decision raises `_PendingCheck`, and `run_decision` evaluates the expression again
once it has fetched the decision.
"""

from dataclasses import replace

from pybernetes.cel.libraries.authorizers import AccessCheck, Authorizer, Decision, ResourceCheck
from pybernetes.machinery.resource import Json
from pybernetes.rules import service_accounts

from ..auth.authn import APISERVER, User, service_account_groups
from ..auth.authz import Authorizers
from ..core.auth.accesses import from_resource_attributes
from ..core.missing_input import MissingInput
from ..core.resource import Requester
from ..writing.admission_chain import Attributes


class _PendingCheck(MissingInput):
    """Aborts an expression that needs a decision which is not cached yet."""

    def __init__(self, checks: AuthorizerChecks, check: AccessCheck) -> None:
        super().__init__(check)
        self._checks = checks
        self._check = check

    async def fetch(self) -> None:
        await self._checks.resolve(self._check)


class AuthorizerChecks:
    """The authorizer checks of one request."""

    def __init__(self, authorizers: Authorizers, attributes: Attributes) -> None:
        self._authorizers = authorizers
        self._user: Requester = attributes.user or APISERVER
        self._decisions: dict[AccessCheck, Decision] = {}
        authorizer = Authorizer(self._decide)
        self.variables: Json = {
            "authorizer": authorizer,
            "authorizer.requestResource": ResourceCheck(
                authorizer,
                attributes.resource.group,
                attributes.resource.plural,
                attributes.subresource,
                attributes.namespace,
                attributes.name,
            ),
        }

    def _decide(self, check: AccessCheck) -> Decision:
        decision = self._decisions.get(check)
        if decision is None:
            raise _PendingCheck(self, check)
        return decision

    async def resolve(self, check: AccessCheck) -> None:
        """Run an authorization check and cache the decision."""
        user = self._user
        # `authorizer.serviceAccount(...)` asks about that account instead of the requester.
        if check.service_account is not None:
            namespace, name = check.service_account
            username = service_accounts.user_of(namespace, name)
            user = User(username, service_account_groups(namespace))
        resource_attributes = {
            "verb": check.verb,
            "group": check.group,
            "resource": check.resource,
            "subresource": check.subresource,
            "namespace": check.namespace,
            "name": check.name,
            "fieldSelector": {"rawSelector": check.field_selector},
            "labelSelector": {"rawSelector": check.label_selector},
        }
        access, _ = from_resource_attributes(resource_attributes)  # a bad selector is left out
        verdict = await self._authorizers.authorize(user, replace(access, path=check.path))
        self._decisions[check] = Decision(verdict.allowed, verdict.reason, verdict.error)
