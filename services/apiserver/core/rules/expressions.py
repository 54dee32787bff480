"""CEL in admission policies and webhook match conditions: variables, compilation and cost.

The module first declares the CEL types of the variables that expressions can read. A `Compiler`
turns the source text into `Expression`s, and a `Run` evaluates them for one request.

Source: Kubernetes staging/src/k8s.io/apiserver/pkg/admission/plugin/cel.
"""

from collections.abc import Mapping, Sequence
from functools import lru_cache
from typing import Any, Final

from pybernetes.cel import inline_budget
from pybernetes.cel.environment import Environment, Program
from pybernetes.cel.errors import CompileError, CostExceeded, EvaluationError
from pybernetes.cel.libraries import KUBERNETES
from pybernetes.cel.libraries.authorizers import AUTHORIZER, RESOURCE_CHECK
from pybernetes.cel.libraries.json_patches import JSON_PATCHES
from pybernetes.cel.overloads import Library
from pybernetes.cel.types import (
    BOOL,
    DYN,
    INT,
    STRING,
    TIMESTAMP,
    CelType,
    Field,
    list_of,
    map_of,
    object_of,
)
from pybernetes.primitives.dataclass import dataclass

from . import checks

BUDGET: Final = 10_000_000
"""Cost budget for all expressions of a policy, per binding: about a second in Kubernetes."""
CONDITIONS_BUDGET: Final = 2_500_000
"""Cost budget for all match conditions."""
CALL_BUDGET: Final = 1_000_000
"""Cost budget for one expression."""
_OUT_OF_BUDGET: Final = (
    "validation failed due to running out of cost budget, no further validation rules will be run"
)


def _declare_object(name: str, /, **fields: CelType) -> CelType:
    """Declare a CEL object type with these fields."""
    declared_fields = {key: Field(key, cel_type) for key, cel_type in fields.items()}
    return object_of(f"kubernetes.{name}", declared_fields.get)


_STRING_MAP: Final = map_of(STRING, STRING)
_KIND: Final = _declare_object("GroupVersionKind", group=STRING, version=STRING, kind=STRING)
_RESOURCE: Final = _declare_object(
    "GroupVersionResource", group=STRING, version=STRING, resource=STRING
)
_USER: Final = _declare_object(
    "UserInfo",
    username=STRING,
    uid=STRING,
    groups=list_of(STRING),
    extra=map_of(STRING, list_of(STRING)),
)
REQUEST: Final = _declare_object(
    "AdmissionRequest",
    kind=_KIND,
    resource=_RESOURCE,
    subResource=STRING,
    requestKind=_KIND,
    requestResource=_RESOURCE,
    requestSubResource=STRING,
    name=STRING,
    namespace=STRING,
    operation=STRING,
    userInfo=_USER,
    dryRun=BOOL,
    options=DYN,
)
NAMESPACE: Final = _declare_object(
    "Namespace",
    metadata=_declare_object(
        "NamespaceMetadata",
        name=STRING,
        generateName=STRING,
        namespace=STRING,
        labels=_STRING_MAP,
        annotations=_STRING_MAP,
        UID=STRING,
        creationTimestamp=TIMESTAMP,
        deletionGracePeriodSeconds=INT,
        deletionTimestamp=TIMESTAMP,
        generation=INT,
        resourceVersion=STRING,
        finalizers=list_of(STRING),
    ),
    spec=_declare_object("NamespaceSpec", finalizers=list_of(STRING)),
    status=_declare_object(
        "NamespaceStatus",
        conditions=list_of(
            _declare_object(
                "NamespaceCondition",
                status=STRING,
                type=STRING,
                lastTransitionTime=TIMESTAMP,
                message=STRING,
                reason=STRING,
            )
        ),
        phase=STRING,
    ),
)

PATCH: Final = object_of(
    "JSONPatch",
    {
        "op": Field("op", STRING),
        "path": Field("path", STRING),
        "from": Field("from", STRING),
        "value": Field("value", DYN),
    }.get,
)


def object_type(name: str) -> CelType | None:
    """Resolve a type that is only available in mutation expressions, such as `Object.spec`."""
    if name == "JSONPatch":
        return PATCH
    if name == "Object" or name.startswith("Object."):
        return object_of(name, lambda key: Field(key, DYN))
    return None


ROOT: Final = object_of("Object", lambda _: None)
"""The type `Object`, to which an apply configuration must evaluate."""
_PATCH_LIST: Final = list_of(PATCH)
_PATCHING_LIBRARIES: Final = (*KUBERNETES, JSON_PATCHES, Library(find_type=object_type))


_RUNTIME_TYPE_NAMES: Final = {
    "null": "null_type",
    "timestamp": "google.protobuf.Timestamp",
    "duration": "google.protobuf.Duration",
}


def _type_name(cel_type: CelType) -> str:
    """Return the runtime name of a CEL type."""
    if cel_type.parameters:
        return f"{cel_type.name}({', '.join(map(_type_name, cel_type.parameters))})"
    return _RUNTIME_TYPE_NAMES.get(cel_type.kind, cel_type.name)


@dataclass(frozen=True, slots=True)
class Expression:
    """A CEL expression and its program, which is None if compilation failed."""

    text: str
    program: Program | None
    fault: str = ""
    """The compile error, worded as in Kubernetes' policy validation."""
    issues: str = ""
    """What the CEL compiler itself has reported; empty if it accepted the expression."""


class Compiler:
    """Compiles the expressions of one policy; each sees the variables defined before."""

    def __init__(
        self,
        *,
        params: bool = False,
        composes: bool = True,
        types: Mapping[str, CelType] | None = None,
    ) -> None:
        """Declare the variables that expressions can read.

        With `params`, they can read the policy's parameter object as `params`. With `composes`,
        they can read the policy's own variables as `variables.NAME`. `types` may give the types of
        `object`, `oldObject` and `params`, which are otherwise dynamic.
        """
        self._variable_fields: dict[str, Field] = {}
        self.variables: dict[str, Expression] = {}
        known_types = types or {}
        variable_types = {name: known_types.get(name, DYN) for name in ("object", "oldObject")}
        variable_types |= {"request": REQUEST, "namespaceObject": NAMESPACE}
        if params:
            variable_types["params"] = known_types.get("params", DYN)
        if composes:
            # The type looks its fields up on demand, so it also has those that `define` adds later.
            variable_types["variables"] = object_of(
                "kubernetes.variables", self._variable_fields.get
            )
        authorizer_types = {"authorizer": AUTHORIZER, "authorizer.requestResource": RESOURCE_CHECK}
        self._without_authorizer = Environment(variable_types, KUBERNETES)
        self._with_authorizer = Environment(variable_types | authorizer_types, KUBERNETES)
        self._for_mutations = Environment(variable_types | authorizer_types, _PATCHING_LIBRARIES)

    def compile(
        self,
        text: str,
        expected_types: Sequence[CelType] = (),
        *,
        has_authorizer: bool = True,
        patches: bool = False,
    ) -> Expression:
        """Compile an expression, which must evaluate to one of `expected_types`.

        `has_authorizer`: it may use the authorizer. `patches`: it may construct objects and
        patches.
        """
        if patches:
            environment = self._for_mutations
        elif has_authorizer:
            environment = self._with_authorizer
        else:
            environment = self._without_authorizer
        try:
            program = environment.compile(text)
        except CompileError as error:
            return Expression(text, None, f"compilation failed: {error}", issues=str(error))
        if expected_types and program.type not in expected_types:
            names = [*map(_type_name, expected_types)]
            expected = names[0] if len(names) == 1 else f"one of [{' '.join(names)}]"
            return Expression(
                text, None, f"must evaluate to {expected} but got {_type_name(program.type)}"
            )
        return Expression(text, program)

    def mutation(self, text: str, *, is_patch: bool) -> Expression:
        """Compile an expression that evaluates to a JSON patch or an apply configuration."""
        return self.compile(text, (_PATCH_LIST if is_patch else ROOT,), patches=True)

    def define(self, name: str, text: str) -> Expression:
        """Compile a variable and expose it to later expressions as `variables.NAME`."""
        compiled = self.compile(text)
        cel_type = DYN if compiled.program is None else compiled.program.type
        self._variable_fields[name] = Field(name, cel_type)
        self.variables[name] = compiled
        return compiled


@lru_cache(maxsize=2)
def _condition_compiler(*, params: bool) -> Compiler:
    return Compiler(params=params, composes=False)


def condition_fault(text: str, *, params: bool) -> str:
    """Return the compile error of a match condition, or "" if it is valid."""
    return _condition_compiler(params=params).compile(text, (BOOL,)).fault


class Fault(Exception):
    """An expression failed to compile or evaluate. The message matches Kubernetes'."""


class OutOfBudget(Fault):
    """The cost budget is exhausted, so no further expression of this run is evaluated."""


class Run:
    """Evaluates expressions against the same input values and tracks the remaining cost budget."""

    def __init__(
        self,
        values: Mapping[str, Any],
        variables: Mapping[str, Expression] | None = None,
        budget: int = BUDGET,
    ) -> None:
        self._budget_left = budget
        self._values = {**values, "variables": _Variables(variables or {}, self)}

    def value(self, expression: Expression) -> Any:
        """Return the value of an expression. Raises Fault."""
        if expression.program is None:
            raise Fault(f"compilation error: {expression.fault}")
        try:
            return self.evaluate(expression.program)
        except (EvaluationError, CostExceeded) as error:
            raise Fault(f"expression '{expression.text}' resulted in error: {error}") from None

    def evaluate(self, program: Program) -> Any:
        """Return the value of a program. Raises OutOfBudget, EvaluationError and CostExceeded."""
        try:
            value, cost = inline_budget.evaluate(program, self._values, CALL_BUDGET)
        except (EvaluationError, CostExceeded) as error:
            self._spend(error.cost)
            raise
        self._spend(cost)
        return value

    def _spend(self, cost: int) -> None:
        self._budget_left -= cost
        if self._budget_left < 0:
            raise OutOfBudget(_OUT_OF_BUDGET)


class _Variables(dict[str, Any]):
    """The variables of a policy, each evaluated when an expression first reads it."""

    def __init__(self, expressions: Mapping[str, Expression], run: Run) -> None:
        super().__init__()
        self._expressions = expressions
        self._run = run

    def get(self, key: str, default: Any = None) -> Any:
        return self[key] if key in self._expressions else default

    def __missing__(self, key: str) -> Any:
        expression = self._expressions[key]
        if expression.program is None:
            message = f'composited variable "{key}" fails to compile: {expression.fault}'
            raise EvaluationError(message)
        try:
            value = self[key] = self._run.evaluate(expression.program)
        except EvaluationError as error:
            message = f'composited variable "{key}" fails to evaluate: {error}'
            raise EvaluationError(message) from None
        return value


def is_met(conditions: Mapping[str, Expression], run: Run, *, ignores_faults: bool) -> bool:
    """Return whether all match conditions are true.

    A false condition gives False, even if another one has failed to evaluate. Otherwise such a
    failure raises Fault, or gives False if `ignores_faults` is set.
    """
    errors = []
    for condition in conditions.values():
        try:
            if run.value(condition) is False:
                return False
        except OutOfBudget as error:
            errors = [str(error)]
            break
        except Fault as error:
            errors.append(str(error))
    if errors and not ignores_faults:
        raise Fault(checks.aggregate(errors))
    return not errors
