"""Evaluates the bound ValidatingAdmissionPolicies on requests.

Source: Kubernetes staging/src/k8s.io/apiserver/pkg/admission/plugin/policy/validating.
"""

from collections.abc import Iterator
from functools import partial
from typing import Any, Final

import orjson

from pybernetes.machinery.errors import Quoted
from pybernetes.machinery.resource import Json

from ..core import request_notes
from ..core.admission.policies.validating import Denial, ValidatingPolicy
from ..writing.admission_chain import Attributes
from ..writing.decision_runner import run_decision
from .policy_authorizer import AuthorizerChecks
from .policy_matching import Case, Cases, misconfiguration_message, refusal

_STATUS_CODE_BY_REASON: Final = {
    "Forbidden": 403,
    "Unauthorized": 401,
    "RequestEntityTooLarge": 413,
}
_FAILURE_ANNOTATION: Final = "validation.policy.admission.k8s.io/validation_failure"
AUDITED_FAILURES_MAX: Final = 50


class PolicyEvaluator(Cases[ValidatingPolicy]):
    """Validates requests against policies."""

    _compile_policy = ValidatingPolicy

    async def validate(self, attributes: Attributes) -> None:
        """Raise the ApiError of the first denying policy; add warnings and audit annotations."""
        checks = AuthorizerChecks(self.settings.authorizers(), attributes)
        shared_variables: Json | None = None
        denied: list[tuple[Case[ValidatingPolicy], Denial]] = []
        annotations: dict[str, dict[str, None]] = {}
        """The distinct values of each audit annotation, in order."""
        audited_failures: list[Json] = []
        async for case in self.matching_cases(attributes):
            if case.fault:
                if not case.hook.ignores_faults:
                    denied.append((case, Denial(misconfiguration_message(case), reason="")))
                continue
            if shared_variables is None:
                shared_variables = await self.shared_variables(attributes, checks)
            variables = await self.variables(case, attributes, shared_variables)
            policy = case.hook.policy
            result = await run_decision(partial(policy.evaluate, variables))
            for denial in result.denials:
                denied += self._apply_actions(case, denial, audited_failures)
            denied += [(case, fault) for fault in result.faults]
            for key, value in result.annotations:
                annotations.setdefault(f"{case.hook.name}/{key}", {})[value] = None
        for key, texts in annotations.items():
            request_notes.annotate(key, ", ".join(texts))
        if audited_failures:
            request_notes.annotate(
                _FAILURE_ANNOTATION, orjson.dumps(audited_failures[:AUDITED_FAILURES_MAX]).decode()
            )
        if denied:
            raise _denial_error(attributes, *denied[0])

    def _apply_actions(
        self, case: Case[ValidatingPolicy], denial: Denial, audited_failures: list[Json]
    ) -> Iterator[tuple[Case[ValidatingPolicy], Denial]]:
        """Apply the binding's validationActions to a failed validation.

        Deny yields the denial, Warn warns the client, and Audit appends to `audited_failures`.
        """
        binding = case.binding
        name = case.hook.name
        assert binding is not None
        for action in binding.actions:
            if action == "Deny":
                yield case, denial
            elif action == "Warn":
                request_notes.warn(
                    f"Validation failed for ValidatingAdmissionPolicy '{name}' with binding "
                    f"'{binding.name}': {denial.message}"
                )
            elif action == "Audit":
                failure = {
                    "message": denial.message,
                    "policy": name,
                    "binding": binding.name,
                    "expressionIndex": denial.index,
                    "validationActions": binding.actions,
                }
                audited_failures.append(failure)


def _denial_error(attributes: Attributes, case: Case[Any], denial: Denial) -> Quoted:
    """Return the ApiError for a denied request. A `Quoted` error carries a ready-made Status."""
    binding_text = "" if case.binding is None else f" with binding '{case.binding.name}'"
    name = case.hook.name
    message = f"ValidatingAdmissionPolicy '{name}'{binding_text} denied request: {denial.message}"
    reason = denial.reason or "Invalid"
    code = _STATUS_CODE_BY_REASON.get(reason, 422)
    return refusal(attributes, message, causes=[message], reason=reason, code=code)
