"""Validates the CEL rules of a CRD schema when the CRD is written.

The rules must compile, and the schema's defaults must satisfy them. Their estimated cost is limited
too. A rule's cost is that of one evaluation, multiplied by its cardinality: the largest number of
values in one object that it can apply to.

Source: Kubernetes staging/src/k8s.io/apiextensions-apiserver/pkg/apis/apiextensions/validation,
validation.go and cel_validation.go.
"""

import dataclasses
import json
from dataclasses import replace
from operator import itemgetter
from typing import Any, Final

import orjson

from pybernetes.cel.overloads import bounded as cap_at_unlimited
from pybernetes.machinery.causes import Cause
from pybernetes.machinery.resource import Json
from pybernetes.primitives.dataclass import dataclass
from pybernetes.primitives.memo import memoized

from ..rules import checks
from ..rules.checks import Causes
from .rule_lookup import RULES, has_rules, subschemas
from .rule_programs import Rule, compile_rules
from .rule_types import Declaration, declare, is_embedded_resource
from .rules import ROOT_FIELD, Rules

RULE_COST_MAX: Final = 10_000_000
"""Estimated cost limit for one rule, over all the values that an object can have."""
SCHEMA_COST_MAX: Final = 100_000_000
"""Estimated cost limit for all rules of a schema together."""

_MOST_EXPENSIVE_MAX: Final = 4
_ADVICE: Final = (
    "try simplifying the rule, or adding maxItems, maxProperties, and maxLength where arrays, "
    "maps, and strings are declared"
)


@dataclass(frozen=True, slots=True)
class _Location:
    """The location of a subschema."""

    field: str
    cardinality: int | None = 1
    """The maximum number of such values in one object; None if unbounded."""
    uncorrelatable_list: str = ""
    """The path of the enclosing list whose items have no old counterparts, if any."""


@dataclass(slots=True)
class _Costs:
    """The total cost of a schema's rules, and the (cost, field) of the most expensive ones."""

    total: int = 0
    most_expensive: list[tuple[int, str]] = dataclasses.field(default_factory=list)

    def add(self, cost: int, field: str) -> None:
        self.total = cap_at_unlimited(self.total + cost)
        if cost >= SCHEMA_COST_MAX // 100:  # a rule below 1 % of the limit is never blamed
            self.most_expensive.append((cost, field))
            self.most_expensive.sort(key=itemgetter(0), reverse=True)
            del self.most_expensive[_MOST_EXPENSIVE_MAX:]


def check(field: str, schema: Json) -> Causes:
    """Validate the CEL rules of an otherwise valid schema."""
    yield from _check_cached(field, orjson.dumps(schema))


@memoized
def _check_cached(field: str, raw: bytes) -> tuple[Cause, ...]:
    """Validate with a cache: a CRD is written several times in a row while it is established."""
    return tuple(_validate_schema(field, orjson.loads(raw)))


def _validate_schema(field: str, schema: Json) -> Causes:
    errors = [*_validate_rules(field, schema)]
    yield from errors or _validate_defaults(field, schema)


def _validate_defaults(field: str, schema: Json) -> Causes:
    """Check that defaults satisfy the rules, on both create and update."""
    default = schema.get("default")
    if default is not None and has_rules(schema):
        rules = Rules(schema, is_object=is_embedded_resource(schema))
        default_field = f"{field}.default"
        on_update = tuple(rules.validate(default, default))
        on_create = tuple(rules.validate(default))
        for cause in (*on_update, *on_create):
            path = "" if cause.field == ROOT_FIELD else cause.field
            separator = "." if path and path[0] != "[" else ""
            yield replace(cause, field=f"{default_field}{separator}{path}")
    for segment, child in subschemas(schema):
        if segment != "additionalProperties":
            yield from _validate_defaults(f"{field}.{segment}", child)


def _validate_rules(field: str, schema: Json) -> Causes:
    costs = _Costs()
    yield from _check_node(schema, _Location(field), declare(schema, is_resource=True), costs)
    if costs.total > SCHEMA_COST_MAX:
        for _, rule_field in costs.most_expensive:
            yield checks.forbidden(
                rule_field,
                "contributed to estimated rule cost total exceeding cost limit for entire "
                "OpenAPIv3 schema",
            )
        label = f"{RULES} estimated rule cost total for entire OpenAPIv3 schema"
        yield checks.forbidden(field, _over_budget_message(label, costs.total, SCHEMA_COST_MAX))


def _check_node(
    schema: Json, location: _Location, declaration: Declaration | None, costs: _Costs
) -> Causes:
    """Validate the rules of a schema and of all its subschemas, and add them to `costs`.

    `declaration` describes the CEL type of the rules' `self`; it is None if the schema has no such
    type.
    """
    for segment, child in subschemas(schema):
        if has_rules(child):
            child_location = replace(
                location,
                field=f"{location.field}.{segment}",
                cardinality=_child_cardinality(schema, location.cardinality),
            )
            if segment == "items" and schema.get("x-kubernetes-list-type") != "map":
                child_location = replace(child_location, uncorrelatable_list=location.field)
            yield from _check_node(
                child,
                child_location,
                declare(child, is_resource=is_embedded_resource(child)),
                costs,
            )
    if not schema.get(RULES):
        return
    rules_field = f"{location.field}.{RULES}"
    if declaration is None:
        detail = (
            "internal error: failed to construct type information for x-kubernetes-validations "
            "rules: unable to convert structural schema to CEL declarations"
        )
        yield Cause(rules_field, "InternalError", f"Internal error: {detail}")
        return
    # If the schema sets no bound, assume as many values as fit into the largest request.
    cardinality = (
        declaration.cardinality_max if location.cardinality is None else location.cardinality
    )
    for index, rule in enumerate(compile_rules(schema, declaration)):
        spec = schema[RULES][index]
        rule_field = f"{rules_field}[{index}]"
        if spec.get("fieldPath") and not rule.path:
            yield checks.invalid(
                f"{rule_field}.fieldPath", spec["fieldPath"], "must be a valid path"
            )
        yield from _check_cost(rule_field, rule, declaration, cardinality, costs)
        if rule.expression.error:
            yield _invalid_rule(f"{rule_field}.rule", spec, rule.expression.error)
        if rule.message_expression.error:
            yield _invalid_rule(
                f"{rule_field}.messageExpression", spec, rule.message_expression.error
            )
        yield from _check_old_self(rule_field, spec, rule, location)


def _check_cost(
    rule_field: str, rule: Rule, declaration: Declaration, cardinality: int, costs: _Costs
) -> Causes:
    cost = cap_at_unlimited(rule.expression.cost(declaration.type) * cardinality)
    if cost > RULE_COST_MAX:
        detail = _over_budget_message("estimated rule cost", cost, RULE_COST_MAX)
        yield checks.forbidden(f"{rule_field}.rule", detail)
    costs.add(cost, f"{rule_field}.rule")
    cost = rule.message_expression.cost(declaration.type)
    if cost > RULE_COST_MAX:
        detail = _over_budget_message("estimated messageExpression cost", cost, RULE_COST_MAX)
        yield checks.forbidden(f"{rule_field}.messageExpression", detail)
    costs.add(cost, f"{rule_field}.messageExpression")


def _check_old_self(rule_field: str, spec: Json, rule: Rule, location: _Location) -> Causes:
    """Allow oldSelf only where values are correlatable, and optionalOldSelf only with oldSelf."""
    if rule.uses_old_self and location.uncorrelatable_list:
        detail = (
            "oldSelf cannot be used on the uncorrelatable portion of the schema within "
            f"{location.uncorrelatable_list}"
        )
        yield checks.invalid(f"{rule_field}.rule", spec["rule"], detail)
    elif not rule.uses_old_self and spec.get("optionalOldSelf") is not None:
        detail = "may not be set if oldSelf is not used in rule"
        yield checks.invalid(f"{rule_field}.optionalOldSelf", spec["optionalOldSelf"], detail)


def _child_cardinality(schema: Json, cardinality: int | None) -> int | None:
    """Return the maximum cardinality of a schema's children, given its own."""
    match schema.get("type"):
        case "object" if schema.get("additionalProperties") is not None:
            limit = schema.get("maxProperties")
        case "array":
            limit = schema.get("maxItems")
        case _:
            limit = 1
    return (
        None
        if limit is None or cardinality is None
        else cap_at_unlimited(cardinality * max(int(limit), 0))
    )


def _over_budget_message(label: str, cost: int, limit: int) -> str:
    factor = cost / limit
    text = "more than 100x" if factor > 100 else f"{factor:.1f}x"
    if factor < 1.5:
        text = f"{factor:f}x"  # avoids reporting a factor of 1.0
    return f"{label} exceeds budget by factor of {text} ({_ADVICE})"


def _invalid_rule(path: str, spec: Json, detail: str) -> Cause:
    """Return an Invalid error that shows the rule as Go serializes it to JSON."""
    go_rule: dict[str, Any] = {
        "Rule": spec.get("rule") or "",
        "Message": spec.get("message") or "",
        "MessageExpression": spec.get("messageExpression") or "",
        "Reason": spec.get("reason"),
        "FieldPath": spec.get("fieldPath") or "",
        "OptionalOldSelf": spec.get("optionalOldSelf"),
    }
    text = json.dumps(go_rule, ensure_ascii=False, separators=(",", ":"))
    for character in "<>&\u2028\u2029":  # Go's JSON encoder escapes these
        text = text.replace(character, f"\\u{ord(character):04x}")
    return Cause(path, "FieldValueInvalid", f"Invalid value: {text}: {detail}")
