"""Validates the CEL rules of a CRD schema when the CRD is written.

Source: Kubernetes staging/src/k8s.io/apiextensions-apiserver/pkg/apis/apiextensions/validation,
validation.go and cel_validation.go.
"""

import json
from dataclasses import field, replace
from functools import lru_cache
from typing import Any, Final

import orjson

from pybernetes.cel.overloads import bounded
from pybernetes.machinery.causes import Cause
from pybernetes.machinery.dataclass import dataclass
from pybernetes.machinery.resource import Json

from ..rules import checks
from ..rules.checks import Causes
from .rule_places import RULES, below, has_rules
from .rule_programs import Rule, compile_rules
from .rule_types import Declared, declare, is_resource
from .rules import NOWHERE, Rules

RULE_COST_MAX: Final = 10_000_000
"""Estimated cost limit for one rule, over all the values that an object can have."""
SCHEMA_COST_MAX: Final = 100_000_000
"""Estimated cost limit for all rules of a schema together."""

_DEAREST: Final = 4
_ADVICE: Final = (
    "try simplifying the rule, or adding maxItems, maxProperties, and maxLength where arrays, "
    "maps, and strings are declared"
)


@dataclass(frozen=True, slots=True)
class _Place:
    """The location of a subschema."""

    field: str
    times: int | None = 1
    """The maximum number of such values in one object; None if unbounded."""
    uncorrelatable: str = ""
    """The enclosing list whose items cannot be correlated between old and new, if any."""


@dataclass(slots=True)
class _Costs:
    total: int = 0
    dearest: list[tuple[int, str]] = field(default_factory=list)

    def add(self, cost: int, place: str) -> None:
        self.total = bounded(self.total + cost)
        if cost >= SCHEMA_COST_MAX // 100:
            self.dearest = sorted([*self.dearest, (cost, place)], key=lambda each: -each[0])
            del self.dearest[_DEAREST:]


def check(field: str, schema: Json) -> Causes:
    """Validate the CEL rules of an otherwise valid schema."""
    yield from _known(field, orjson.dumps(schema))


@lru_cache(maxsize=8)
def _known(field: str, raw: bytes) -> tuple[Cause, ...]:
    """Validate with a cache: a CRD is written several times in a row while it is established."""
    return tuple(_schema(field, orjson.loads(raw)))


def _schema(field: str, schema: Json) -> Causes:
    wrong = [*_compiled(field, schema)]
    yield from wrong or _defaults(field, schema)


def _defaults(field: str, schema: Json) -> Causes:
    """Check that defaults satisfy the rules, on both create and update."""
    default = schema.get("default")
    if default is not None and has_rules(schema):
        rules, at = Rules(schema, is_object=is_resource(schema)), f"{field}.default"
        for cause in (*rules.validate(default, default), *rules.validate(default)):
            path = "" if cause.field == NOWHERE else cause.field
            joint = "." if path and path[0] != "[" else ""
            yield replace(cause, field=f"{at}{joint}{path}")
    for where, inner in below(schema):
        if where != "additionalProperties":
            yield from _defaults(f"{field}.{where}", inner)


def _compiled(field: str, schema: Json) -> Causes:
    costs = _Costs()
    yield from _part(schema, _Place(field), declare(schema, is_resource=True), costs)
    if costs.total > SCHEMA_COST_MAX:
        for _, place in costs.dearest:
            yield checks.forbidden(
                place,
                "contributed to estimated rule cost total exceeding cost limit for entire "
                "OpenAPIv3 schema",
            )
        what = f"{RULES} estimated rule cost total for entire OpenAPIv3 schema"
        yield checks.forbidden(field, _too_dear(what, costs.total, SCHEMA_COST_MAX))


def _part(schema: Json, place: _Place, declared: Declared | None, costs: _Costs) -> Causes:
    for where, inner in below(schema):
        if has_rules(inner):
            times = _times(schema, place.times)
            within = replace(place, field=f"{place.field}.{where}", times=times)
            if where == "items" and schema.get("x-kubernetes-list-type") != "map":
                within = replace(within, uncorrelatable=place.field)
            yield from _part(inner, within, declare(inner, is_resource=is_resource(inner)), costs)
    if not schema.get(RULES):
        return
    field = f"{place.field}.{RULES}"
    if declared is None:
        detail = (
            "internal error: failed to construct type information for x-kubernetes-validations "
            "rules: unable to convert structural schema to CEL declarations"
        )
        yield Cause(field, "InternalError", f"Internal error: {detail}")
        return
    often = declared.times_max if place.times is None else place.times
    for index, rule in enumerate(compile_rules(schema, declared)):
        said, at = schema[RULES][index], f"{field}[{index}]"
        if said.get("fieldPath") and not rule.path:
            yield checks.invalid(f"{at}.fieldPath", said["fieldPath"], "must be a valid path")
        yield from _priced(at, rule, declared, often, costs)
        if rule.test.error:
            yield _invalid(f"{at}.rule", said, rule.test.error)
        if rule.message.error:
            yield _invalid(f"{at}.messageExpression", said, rule.message.error)
        yield from _compared(at, said, rule, place)


def _priced(at: str, rule: Rule, declared: Declared, times: int, costs: _Costs) -> Causes:
    cost = bounded(rule.test.cost(declared.type) * times)
    if cost > RULE_COST_MAX:
        detail = _too_dear("estimated rule cost", cost, RULE_COST_MAX)
        yield checks.forbidden(f"{at}.rule", detail)
    costs.add(cost, f"{at}.rule")
    cost = rule.message.cost(declared.type)
    if cost > RULE_COST_MAX:
        detail = _too_dear("estimated messageExpression cost", cost, RULE_COST_MAX)
        yield checks.forbidden(f"{at}.messageExpression", detail)
    costs.add(cost, f"{at}.messageExpression")


def _compared(at: str, said: Json, rule: Rule, place: _Place) -> Causes:
    """Allow oldSelf only where values are correlatable, and optionalOldSelf only with oldSelf."""
    if rule.uses_old and place.uncorrelatable:
        detail = (
            "oldSelf cannot be used on the uncorrelatable portion of the schema within "
            f"{place.uncorrelatable}"
        )
        yield checks.invalid(f"{at}.rule", said["rule"], detail)
    elif not rule.uses_old and said.get("optionalOldSelf") is not None:
        detail = "may not be set if oldSelf is not used in rule"
        yield checks.invalid(f"{at}.optionalOldSelf", said["optionalOldSelf"], detail)


def _times(schema: Json, times: int | None) -> int | None:
    """Return the maximum cardinality of a schema's children, given its own."""
    match schema.get("type"):
        case "object" if schema.get("additionalProperties") is not None:
            most = schema.get("maxProperties")
        case "array":
            most = schema.get("maxItems")
        case _:
            most = 1
    return None if most is None or times is None else bounded(times * max(int(most), 0))


def _too_dear(what: str, cost: int, most: int) -> str:
    factor = cost / most
    shown = "more than 100x" if factor > 100 else f"{factor:.1f}x"
    if factor < 1.5:
        shown = f"{factor:f}x"  # avoids reporting a factor of 1.0
    return f"{what} exceeds budget by factor of {shown} ({_ADVICE})"


def _invalid(at: str, said: Json, detail: str) -> Cause:
    """Return an Invalid error that shows the rule as Go serializes it to JSON."""
    whole: dict[str, Any] = {
        "Rule": said.get("rule") or "",
        "Message": said.get("message") or "",
        "MessageExpression": said.get("messageExpression") or "",
        "Reason": said.get("reason"),
        "FieldPath": said.get("fieldPath") or "",
        "OptionalOldSelf": said.get("optionalOldSelf"),
    }
    shown = json.dumps(whole, ensure_ascii=False, separators=(",", ":"))
    for character in "<>&\u2028\u2029":
        shown = shown.replace(character, f"\\u{ord(character):04x}")
    return Cause(at, "FieldValueInvalid", f"Invalid value: {shown}: {detail}")
