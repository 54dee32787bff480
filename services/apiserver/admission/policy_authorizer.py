"""Authorizer checks made by CEL expressions, which may have to wait for a response.

An expression aborts at an uncached check and is evaluated again once the decision is known.
"""

from pybernetes.cel.libraries.authorizers import Authorizer, Decision, Question, ResourceCheck
from pybernetes.machinery import service_accounts
from pybernetes.machinery.resource import Json

from ..auth.authn import APISERVER, User, service_account_groups
from ..auth.authz import Authorizers
from ..core.auth.grants import Access
from ..core.missing_input import MissingInput
from ..core.resource import Requester
from .chain import Attributes


class _Unanswered(MissingInput):
    def __init__(self, questions: "AuthorizerChecks", question: Question) -> None:
        super().__init__(question)
        self._questions, self._question = questions, question

    async def fetch(self) -> None:
        await self._questions.learn(self._question)


class AuthorizerChecks:
    """The authorizer checks of one request."""

    def __init__(self, authorizers: Authorizers, asked: Attributes) -> None:
        self._authorizers = authorizers
        self._user: Requester = asked.user or APISERVER
        self._known: dict[Question, Decision] = {}
        authorizer = Authorizer(self._decide)
        self.variables: Json = {
            "authorizer": authorizer,
            "authorizer.requestResource": ResourceCheck(
                authorizer,
                asked.resource.group,
                asked.resource.plural,
                asked.subresource,
                asked.namespace,
                asked.name,
            ),
        }

    def _decide(self, question: Question) -> Decision:
        found = self._known.get(question)
        if found is None:
            raise _Unanswered(self, question)
        return found

    async def learn(self, question: Question) -> None:
        """Run an authorization check and cache the decision."""
        user = self._user
        if question.service_account is not None:
            namespace, name = question.service_account
            whole = service_accounts.user_of(namespace, name)
            user = User(whole, service_account_groups(namespace))
        access = Access(
            verb=question.verb,
            group=question.group,
            resource=question.resource,
            subresource=question.subresource,
            namespace=question.namespace,
            name=question.name,
            path=question.path,
        )
        verdict = await self._authorizers.judge(user, access)
        self._known[question] = Decision(verdict.allowed, verdict.reason)
