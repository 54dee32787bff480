"""A compiled ValidatingAdmissionPolicy.

Source: Kubernetes staging/src/k8s.io/apiserver/pkg/admission/plugin/policy/validating.
"""

from collections.abc import Iterator, Mapping
from dataclasses import field
from typing import Any, Final, NamedTuple

from pybernetes.cel.types import BOOL, NULL, STRING
from pybernetes.machinery.resource import Json
from pybernetes.primitives.dataclass import dataclass

from ... import trees
from ...rules.expressions import (
    CONDITIONS_BUDGET,
    Compiler,
    Expression,
    Fault,
    OutOfBudget,
    Run,
    is_met,
)

MESSAGE_BYTES_MAX: Final = 5 * 1024
"""Maximum size of a messageExpression result."""
ANNOTATION_CHARS_MAX: Final = 10 * 1024


@dataclass(frozen=True, slots=True)
class Denial:
    """A reason to deny a request."""

    message: str
    reason: str = "Invalid"
    """The reason for the response's Status; empty if an expression could not be evaluated."""
    index: int = 0
    """Index of the failed validation."""


@dataclass(slots=True)
class PolicyResult:
    """The result of evaluating a policy for one request and one param object."""

    denials: list[Denial] = field(default_factory=list)
    """Failed validations, handled according to the binding's validationActions."""
    annotations: list[tuple[str, str]] = field(default_factory=list)
    faults: list[Denial] = field(default_factory=list)
    """Audit annotations that failed to evaluate.

    These deny the request regardless of the binding.
    """


class _Validation(NamedTuple):
    """One item of `spec.validations`, with its compiled expressions."""

    spec: Json
    expression: Expression
    message_expression: Expression | None


class ValidatingPolicy:
    """The compiled variables, match conditions, validations and audit annotations of a policy."""

    def __init__(self, policy: Json) -> None:
        spec = trees.dict_at(policy, "spec")
        compiler = Compiler(params=spec.get("paramKind") is not None)
        for variable in trees.list_at(spec, "variables"):
            compiler.define(variable["name"], variable["expression"])
        self.ignores_faults = spec.get("failurePolicy") == "Ignore"
        self._variables = compiler.variables
        self._conditions = {
            condition["name"]: compiler.compile(condition["expression"], (BOOL,))
            for condition in trees.list_at(spec, "matchConditions")
        }
        self._validations = [
            _Validation(
                spec=validation,
                expression=compiler.compile(validation["expression"], (BOOL,)),
                message_expression=_compile_message(compiler, validation.get("messageExpression")),
            )
            for validation in trees.list_at(spec, "validations")
        ]
        self._annotations = {
            annotation["key"]: compiler.compile(annotation["valueExpression"], (STRING, NULL))
            for annotation in trees.list_at(spec, "auditAnnotations")
        }

    def evaluate(self, values: Mapping[str, Any]) -> PolicyResult:
        """Evaluate the policy against a request's CEL variables."""
        policy_result = PolicyResult()
        try:
            # Match conditions have a budget of their own, and do not see the Namespace.
            run = Run({**values, "namespaceObject": None}, self._variables, CONDITIONS_BUDGET)
            if not is_met(self._conditions, run, ignores_faults=self.ignores_faults):
                return policy_result
            policy_result.denials += self._denials(Run(values, self._variables))
            self._annotate(policy_result, Run(values, self._variables))
        except Fault as error:
            return PolicyResult([] if self.ignores_faults else [Denial(str(error), reason="")])
        return policy_result

    def _denials(self, run: Run) -> Iterator[Denial]:
        for index, (spec, expression, message_expression) in enumerate(self._validations):
            try:
                if run.value(expression) is not True:
                    reason = spec.get("reason") or "Invalid"
                    yield Denial(_denial_message(spec, message_expression, run), reason, index)
            except OutOfBudget:
                raise
            except Fault as error:
                if not self.ignores_faults:
                    yield Denial(str(error), reason="", index=index)

    def _annotate(self, policy_result: PolicyResult, run: Run) -> None:
        for key, expression in self._annotations.items():
            try:
                value = run.value(expression)
            except OutOfBudget:
                raise
            except Fault as error:
                if not self.ignores_faults:
                    policy_result.faults.append(Denial(str(error), reason=""))
                continue
            if isinstance(value, str) and value.strip():
                policy_result.annotations.append((key, value.strip()[:ANNOTATION_CHARS_MAX]))


def _compile_message(compiler: Compiler, text: str | None) -> Expression | None:
    return compiler.compile(text, (STRING,), has_authorizer=False) if text else None


def _denial_message(validation: Json, message_expression: Expression | None, run: Run) -> str:
    """Return the message for a failed validation.

    This is the result of its messageExpression, if that is one line and not too
    long. Otherwise it is the static message, or else a text that quotes the failed check.
    """
    evaluated = ""
    if message_expression is not None:
        try:
            evaluated = str(run.value(message_expression)).strip()
        except OutOfBudget as error:
            raise Fault(f"failed messageExpression: {error}") from None
        except Fault:
            evaluated = ""
    if "\n" in evaluated or len(evaluated.encode()) > MESSAGE_BYTES_MAX:
        evaluated = ""
    static_message = (validation.get("message") or "").strip()
    return evaluated or static_message or f"failed expression: {validation['expression'].strip()}"
