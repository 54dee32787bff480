"""Evaluates a CRD's `x-kubernetes-validations` CEL rules on an object.

Failures are ratcheted, except for those of transition rules, which use oldSelf.

Source: Kubernetes
staging/src/k8s.io/apiextensions-apiserver/pkg/apiserver/schema/cel/validation.go.
"""

import json
from collections.abc import Iterable, Mapping
from typing import Any, Final, NamedTuple

from pybernetes.cel import inline_budget
from pybernetes.cel.errors import CostExceeded, EvaluationError
from pybernetes.cel.values import NONE, Optional
from pybernetes.machinery.causes import Cause
from pybernetes.machinery.resource import Json
from pybernetes.primitives.dataclass import dataclass

from ..rules import checks
from ..rules.checks import Causes
from .correlation import is_unchanged, item_finder
from .rule_lookup import RULES
from .rule_programs import Rule, compile_rules
from .rule_types import declare, is_embedded_resource

EXPRESSION_COST_MAX: Final = 1_000_000
"""Cost limit for one evaluation of one expression."""
OBJECT_COST_MAX: Final = 10_000_000
"""Cost budget for all rules on one object."""
MESSAGE_BYTES_MAX: Final = 5 * 1024
ROOT_FIELD: Final = "<nil>"
"""The field name for errors about the object as a whole."""

_OUT_OF_BUDGET: Final = (
    "validation failed due to running out of cost budget, no further validation rules will be run"
)
_MESSAGE_OUT_OF_BUDGET: Final = (
    "messageExpression evaluation failed due to running out of cost budget, no further validation "
    "rules will be run"
)
_MESSAGE_COST_EXCEEDED: Final = (
    "no further validation rules will be run due to call cost exceeds limit for messageExpression: "
)
_STRUCTURAL_REASONS: Final = {
    "FieldValueNotSupported",
    "FieldValueRequired",
    "FieldValueTooLong",
    "FieldValueTooMany",
    "FieldValueTypeInvalid",
}
"""The reasons of schema errors after which the rules are not evaluated."""
_RULES_SKIPPED: Final = checks.invalid(
    ROOT_FIELD,
    None,
    "some validation rules were not checked because the object was invalid; correct the existing "
    "errors to complete validation",
)


class _Abort(Exception):
    """Aborts rule evaluation with a final error."""

    def __init__(self, cause: Cause) -> None:
        self.cause = cause


class _Location(NamedTuple):
    """Where a value is within the object. The location of the root is None."""

    parent: _Location | None
    step: str | int
    """The value's key or index in its parent: `"replicas"` or `0`."""
    segment: str
    """The same step as a field path shows it: `.replicas` or `[0]`."""

    def steps(self) -> list[str | int]:
        """Return the field names and indexes that lead here from the root."""
        before = self.parent.steps() if self.parent is not None else []
        return [*before, self.step]

    def path(self) -> str:
        """Return the field path for error messages."""
        return f"{self.parent.path() if self.parent is not None else ''}{self.segment}"


@dataclass(frozen=True, slots=True)
class _Node:
    """A schema node that has rules, or has descendants with rules."""

    schema: Json
    rules: tuple[Rule, ...]
    properties: Mapping[str, _Node]
    additional: _Node | None
    """The node for `additionalProperties`, which describes the values of a map."""
    items: _Node | None

    @property
    def type(self) -> str:
        """The schema type, which error messages show in place of the value."""
        return self.schema.get("type") or ""


class Rules:
    """The rules of one schema, compiled."""

    def __init__(self, schema: Json, *, is_object: bool = True) -> None:
        """Compile the rules of a schema.

        `is_object` is true if the schema describes a whole Kubernetes object, which always has a
        kind and metadata.
        """
        self._root = _compile_node(schema, is_object=is_object)

    def validate(
        self,
        new: Json,
        old: Json | None = None,
        *,
        schema_errors: Iterable[Cause] = (),
        ratcheted: list[Cause] | None = None,
    ) -> Causes:
        """Yield an error for each rule that an object violates.

        The rules may rely on the object's structure, so they are skipped if one of the
        `schema_errors` shows that the structure is wrong.
        Violations on unchanged values are not yielded but appended to `ratcheted`, for the caller
        to return as warnings.
        """
        if any(cause.reason in _STRUCTURAL_REASONS for cause in schema_errors):
            yield _RULES_SKIPPED
        elif self._root is not None:
            evaluation = _RuleEvaluation(
                self._root.schema, new, old, [] if ratcheted is None else ratcheted
            )
            try:
                yield from evaluation.validate_value(self._root, new, old, location=None)
            except _Abort as abort:
                yield abort.cause


def _compile_node(schema: Json, *, is_object: bool = False) -> _Node | None:
    """Compile the rules of a schema and its subschemas; None if there are none."""
    property_nodes = {
        name: child_node
        for name, child in (schema.get("properties") or {}).items()
        if (child_node := _compile_node(child)) is not None
    }
    additional = schema.get("additionalProperties")
    items = schema.get("items")
    additional_node = _compile_node(additional) if isinstance(additional, dict) else None
    item_node = _compile_node(items) if isinstance(items, dict) else None
    if not (schema.get(RULES) or property_nodes or additional_node or item_node):
        return None
    rules: tuple[Rule, ...] = ()
    if schema.get(RULES):
        # Derive the CEL type of `self`. An untyped schema has none, and its rules are left out.
        declaration = declare(schema, is_resource=is_object or is_embedded_resource(schema))
        rules = tuple(compile_rules(schema, declaration)) if declaration is not None else ()
    return _Node(schema, rules, property_nodes, additional_node, item_node)


class _RuleEvaluation:
    """Evaluates the rules on one object and tracks the remaining cost budget."""

    __slots__ = ("_budget_left", "_new", "_old", "_ratcheted", "_schema")

    def __init__(self, schema: Json, new: Json, old: Json | None, ratcheted: list[Cause]) -> None:
        self._schema = schema
        self._new = new
        self._old = old
        self._budget_left = OBJECT_COST_MAX
        self._ratcheted = ratcheted

    def validate_value(self, node: _Node, new: Any, old: Any, location: _Location | None) -> Causes:
        """Yield the rule violations of a value, then those of its children."""
        if new is None:
            return
        if node.rules:
            yield from self._evaluate_rules(node, new, old, location)
        if new.__class__ is dict:
            old_fields = old if old.__class__ is dict else {}
            for name, child in node.properties.items():
                if name in new:
                    segment = name if location is None else f".{name}"
                    child_location = _Location(location, name, segment)
                    yield from self.validate_value(
                        child, new[name], old_fields.get(name), child_location
                    )
            if node.additional is not None:
                for name, map_value in new.items():
                    child_location = _Location(location, name, f"[{name}]")
                    yield from self.validate_value(
                        node.additional, map_value, old_fields.get(name), child_location
                    )
        elif new.__class__ is list and node.items is not None:
            # Only in a list of type `map` can an item be matched with its old version, by its keys.
            find_old_item = item_finder(node.schema, old) if old.__class__ is list else None
            for index, item in enumerate(new):
                old_item = find_old_item(item) if find_old_item is not None else None
                yield from self.validate_value(
                    node.items, item, old_item, _Location(location, index, f"[{index}]")
                )

    def _evaluate_rules(
        self, node: _Node, new: Any, old: Any, location: _Location | None
    ) -> Causes:
        if self._budget_left <= 0:
            raise _abort(node, location, _OUT_OF_BUDGET)
        for rule in node.rules:
            if rule.expression.error:
                detail = f"rule compile error: {rule.expression.error}"
                yield checks.invalid(_error_field(location), node.type, detail)
                continue
            if rule.expression.program is None:  # the rule's expression is blank
                continue
            # A transition rule is skipped if there is no old value, unless it sets optionalOldSelf.
            if rule.uses_old_self and old is None and not rule.is_old_self_optional:
                continue
            variables = {"self": new, "oldSelf": old}
            if rule.is_old_self_optional:
                # With optionalOldSelf, `oldSelf` is a CEL optional.
                variables["oldSelf"] = NONE if old is None else Optional(old)
            try:
                result, cost = inline_budget.evaluate(
                    rule.expression.program, variables, EXPRESSION_COST_MAX
                )
            except (EvaluationError, CostExceeded) as error:
                self._spend(error.cost, node, location)
                yield _evaluation_error(node, rule, location, error)
                continue
            self._spend(cost, node, location)
            if result is not True:
                yield from self._report_violation(node, rule, variables, location)

    def _spend(
        self, cost: int, node: _Node, location: _Location | None, message: str = _OUT_OF_BUDGET
    ) -> None:
        if cost > self._budget_left:
            raise _abort(node, location, message)
        self._budget_left -= cost

    def _report_violation(
        self, node: _Node, rule: Rule, variables: Mapping[str, Any], location: _Location | None
    ) -> Causes:
        """Yield the error for a violated rule, or add it to `_ratcheted` if ratcheting applies."""
        detail = self._evaluate_message(node, rule, variables, location) or rule.default_message
        value_path = location.path() if location is not None else ""
        field = ".".join(part for part in (value_path, rule.path) if part)
        cause = _violation_error(rule.reason, field or ROOT_FIELD, variables["self"], detail)
        steps = location.steps() if location is not None else []
        can_ratchet = not rule.uses_old_self and self._old is not None
        if can_ratchet and is_unchanged(self._schema, self._new, self._old, steps):
            self._ratcheted.append(cause)
        else:
            yield cause

    def _evaluate_message(
        self, node: _Node, rule: Rule, variables: Mapping[str, Any], location: _Location | None
    ) -> str:
        """Evaluate the messageExpression; return "" if it is missing, fails or is unusable."""
        if rule.message_expression.program is None:
            return ""
        try:
            program = rule.message_expression.program
            text, cost = inline_budget.evaluate(program, variables, EXPRESSION_COST_MAX)
        except EvaluationError as error:
            text = ""
            cost = error.cost
        except CostExceeded as error:
            self._spend(error.cost, node, location, _MESSAGE_OUT_OF_BUDGET)
            source = json.dumps(rule.message_expression.source, ensure_ascii=False)
            raise _abort(node, location, f"{_MESSAGE_COST_EXCEEDED}{source}") from error
        self._spend(cost, node, location, _MESSAGE_OUT_OF_BUDGET)
        text = text.strip()
        return "" if "\n" in text or len(text.encode()) > MESSAGE_BYTES_MAX else text


def _error_field(location: _Location | None) -> str:
    return ROOT_FIELD if location is None else location.path()


def _abort(node: _Node, location: _Location | None, message: str) -> _Abort:
    return _Abort(checks.invalid(_error_field(location), node.type, message))


def _evaluation_error(
    node: _Node, rule: Rule, location: _Location | None, error: EvaluationError | CostExceeded
) -> Cause:
    """Return the error for a rule that failed to evaluate. Raises _Abort if it cost too much."""
    if isinstance(error, CostExceeded):
        message = "no further validation rules will be run due to call cost exceeds limit for rule"
        raise _abort(node, location, f"'{error}': {message}: {rule.name}")
    detail = f"{error} evaluating rule: {rule.name}"
    # This is cel-go's wording, by which Kubernetes also recognizes the error.
    if str(error).startswith("no such overload"):
        message = "call arguments did not match a supported operator, function or macro signature"
        detail = f"'{error}': {message} for rule: {rule.name}"
    return checks.invalid(_error_field(location), node.type, detail)


def _violation_error(reason: str | None, field: str, value: Any, detail: str) -> Cause:
    """Return the error for a violated rule. It shows the value only if that is a scalar."""
    is_scalar = value.__class__ not in (dict, list)
    match reason:
        case "FieldValueForbidden":
            return checks.forbidden(field, detail)
        case "FieldValueRequired":
            return checks.required(field, detail)
        case "FieldValueDuplicate":
            return (
                checks.duplicate(field, value)
                if is_scalar
                else Cause(field, reason, "Duplicate value")
            )
    if is_scalar:
        return checks.invalid(field, value, detail)
    return checks.invalid_unshown(field, detail)
