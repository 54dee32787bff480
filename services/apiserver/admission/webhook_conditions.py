"""The matchConditions of admission webhooks. CEL is loaded on first use.

Source: Kubernetes staging/src/k8s.io/apiserver/pkg/admission/plugin/webhook/matchconditions.
"""

from functools import partial

from pybernetes.cel.types import BOOL
from pybernetes.machinery.resource import Json

from ..auth.authz import Authorizers
from ..core import trees
from ..core.rules.expressions import CONDITIONS_BUDGET, Compiler, Fault, Run, is_met
from ..writing.admission_chain import Attributes
from ..writing.decision_runner import run_decision
from .policy_authorizer import AuthorizerChecks


class Conditions:
    """The compiled matchConditions of one webhook."""

    def __init__(self, webhook: Json) -> None:
        compiler = Compiler(composes=False)  # unlike a policy, a webhook has no CEL `variables`
        self._ignores_faults = webhook.get("failurePolicy") == "Ignore"
        self._conditions = {
            condition["name"]: compiler.compile(condition["expression"], (BOOL,))
            for condition in trees.list_at(webhook, "matchConditions")
        }

    async def are_met(
        self, request: Json, attributes: Attributes, authorizers: Authorizers
    ) -> bool:
        """Return whether all conditions are true for the AdmissionRequest `request`.

        Raises Forbidden if one fails to evaluate and failurePolicy is Fail.
        """
        checks = AuthorizerChecks(authorizers, attributes)
        values = {
            "object": request["object"],
            "oldObject": request["oldObject"],
            "request": trees.without(request, "object", "oldObject"),
            "namespaceObject": None,
            **checks.variables,  # `authorizer` and `authorizer.requestResource`
        }
        try:
            return await run_decision(partial(self._are_met, values))
        except Fault as error:
            raise attributes.forbidden(str(error)) from None

    def _are_met(self, values: Json) -> bool:
        run = Run(values, budget=CONDITIONS_BUDGET)
        return is_met(self._conditions, run, ignores_faults=self._ignores_faults)
