"""Validates values against a CRD schema, with one closure for each constraint.

This is the fast path for valid values. For invalid ones, `faults.py` repeats the same checks and
produces the error messages. Nested properties are compiled on first use.

As in JSON Schema, a constraint passes values of other types: `maxLength` accepts any number. The
type is tested separately, with `value.__class__ is`, which also keeps `bool` apart from `int`.

Source: kube-openapi pkg/validation/validate.
"""

import math
from collections.abc import Callable
from typing import Any, Final

from pybernetes.formats import regexps
from pybernetes.machinery.resource import Json

from . import formats, numbers
from .json_types import allows_type, has_duplicates, is_in_enum, types_of

Test = Callable[[Any], bool]
"""Returns whether a value is valid. Where there is nothing to test, None takes its place."""


def _class_test(expected: type) -> Test:
    return lambda value: value.__class__ is expected


_CLASSES: Final[dict[str, type]] = {
    "string": str,
    "boolean": bool,
    "array": list,
    "object": dict,
}
_TYPE_TESTS: Final = {name: _class_test(class_) for name, class_ in _CLASSES.items()}
"""Predicates that check only the type."""
_EMPTY_RANGE: Final = (math.inf, -math.inf)
"""A (low, high) range that contains no number."""


def compile_schema(schema: Json) -> Test | None:
    """Compile a schema to a predicate, or return None if it accepts any value."""
    compilers = (
        _compile_junctors,
        _compile_string,
        _compile_number,
        _compile_list,
        _compile_enum,
        _compile_object,
    )
    constraints = [
        predicate
        for compile_constraint in compilers
        if (predicate := compile_constraint(schema)) is not None
    ]
    types = types_of(schema)
    allows_null = allows_type(schema, None) and not schema.get("enum")
    has_simple_type = len(types) == 1 and types[0] in _TYPE_TESTS and not formats.of(schema)
    if has_simple_type and not allows_null:
        return _with_type_test(types[0], constraints)
    if not constraints and not types and not formats.of(schema):
        return None

    # As a shortcut, integers within a range are accepted at once. That is sound only if the
    # number test, which every integer schema has, is the only constraint.
    low, high = _integer_range(schema) if len(constraints) == 1 else _EMPTY_RANGE

    def test(value: Any) -> bool:
        if value.__class__ is int and low <= value <= high:
            return True
        if value is None:
            return allows_null
        return allows_type(schema, value) and all(constraint(value) for constraint in constraints)

    return test


def _compile_lazily(property_tests: dict[str, Test | None], name: str, schema: Json) -> Test | None:
    """Return the predicate of the property `name`, or a stub for it if its schema is nested.

    On its first call, the stub compiles the predicate, and replaces itself in `property_tests`.
    """
    if not (schema.get("properties") or schema.get("items") or schema.get("additionalProperties")):
        return compile_schema(schema)

    def test(value: Any) -> bool:
        predicate = property_tests[name] = compile_schema(schema)
        return predicate is None or predicate(value)

    return test


def _with_type_test(type_name: str, constraints: list[Test]) -> Test:
    """Return a predicate that requires the JSON type `type_name`, and then all of `constraints`."""
    expected = _CLASSES[type_name]
    if not constraints:
        return _TYPE_TESTS[type_name]
    if len(constraints) == 1:
        only = constraints[0]
        return lambda value: value.__class__ is expected and only(value)
    return lambda value: value.__class__ is expected and all(test(value) for test in constraints)


def _compile_junctors(schema: Json) -> Test | None:
    """Compile `anyOf`, `oneOf`, `allOf` and `not`; these are not applied to null."""
    any_of = [compile_schema(branch) or _always for branch in schema.get("anyOf") or ()]
    one_of = [compile_schema(branch) or _always for branch in schema.get("oneOf") or ()]
    all_of = [compile_schema(branch) or _always for branch in schema.get("allOf") or ()]
    negated = None
    if schema.get("not") is not None:
        negated = compile_schema(schema["not"]) or _always
    if not (any_of or one_of or all_of or negated):
        return None

    def test(value: Any) -> bool:
        return (
            (not any_of or any(branch(value) for branch in any_of))
            and (not one_of or sum(branch(value) for branch in one_of) == 1)
            and all(branch(value) for branch in all_of)
            and (negated is None or not negated(value))
        )

    return test


def _always(value: Any) -> bool:
    return True


def _never(value: Any) -> bool:
    return False


def _compile_string(schema: Json) -> Test | None:
    max_length = schema.get("maxLength")
    min_length = schema.get("minLength")
    pattern = schema.get("pattern")
    # The format of a numeric type, such as int32, is left to `_compile_number`.
    format_ = "" if types_of(schema) in (("integer",), ("number",)) else formats.of(schema)
    if max_length is None and min_length is None and not pattern and not format_:
        return None
    low = min_length or 0
    high = math.inf if max_length is None else max_length
    regexp: regexps.Regexp | None = None

    def test(value: Any) -> bool:
        nonlocal regexp
        if value.__class__ is not str:
            return True
        if not low <= len(value) <= high:
            return False
        if pattern:
            if regexp is None:
                try:
                    regexp = regexps.compile(pattern)
                except regexps.RegexpError:  # in a CRD stored before patterns were validated
                    return False
            if regexp.search(value) is None:
                return False
        return not format_ or formats.matches(format_, value)

    return test


def _compile_number(schema: Json) -> Test | None:
    has_limits = any(schema.get(key) is not None for key in ("minimum", "maximum", "multipleOf"))
    # Even without limits, a value must fit in its integer type or in a 32-bit float.
    has_bounded_type = types_of(schema) == ("integer",) or formats.of(schema) == "float"
    if not has_limits and not has_bounded_type:
        return None
    return lambda value: (
        value.__class__ not in (int, float) or not numbers.faults(schema, value, path="")
    )


def _integer_range(schema: Json) -> tuple[float, float]:
    """Return the inclusive range of valid integers; an empty one if the schema is more complex."""
    low = schema.get("minimum")
    high = schema.get("maximum")
    is_exclusive = schema.get("exclusiveMinimum") or schema.get("exclusiveMaximum")
    is_whole = all(limit is None or float(limit).is_integer() for limit in (low, high))
    is_plain_range = is_whole and not is_exclusive and schema.get("multipleOf") is None
    if not is_plain_range or types_of(schema) != ("integer",):
        return _EMPTY_RANGE
    bits = 31 if formats.of(schema) == "int32" else 63
    minimum = -(1 << bits)
    maximum = (1 << bits) - 1
    if low is not None:
        minimum = max(minimum, low)
    if high is not None:
        maximum = min(maximum, high)
    return minimum, maximum


def _compile_list(schema: Json) -> Test | None:
    items = schema.get("items")
    maximum = schema.get("maxItems")
    minimum = schema.get("minItems")
    item_test = compile_schema(items) if isinstance(items, dict) else None
    is_unique = schema.get("uniqueItems")
    if item_test is None and maximum is None and minimum is None and not is_unique:
        return None
    low = minimum or 0
    high = math.inf if maximum is None else maximum

    def test(value: Any) -> bool:
        if value.__class__ is not list:
            return True
        if not low <= len(value) <= high:
            return False
        if item_test is not None:
            for item in value:
                if not item_test(item):
                    return False
        return not is_unique or not has_duplicates(value)

    return test


def _compile_enum(schema: Json) -> Test | None:
    allowed = schema.get("enum")
    if not allowed:
        return None
    texts = frozenset(choice for choice in allowed if choice.__class__ is str)
    if len(texts) == len(allowed):
        return lambda value: value.__class__ is str and value in texts
    return lambda value: is_in_enum(value, allowed)


def _compile_object(schema: Json) -> Test | None:
    maximum = schema.get("maxProperties")
    minimum = schema.get("minProperties")
    required = tuple(schema.get("required") or ())
    additional = schema.get("additionalProperties")
    properties = schema.get("properties") or {}
    property_tests: dict[str, Test | None] = {}
    for name, child in properties.items():
        property_tests[name] = _compile_lazily(property_tests, name, child)
    additional_test: Test | None = (
        compile_schema(additional) if isinstance(additional, dict) else None
    )
    if additional is False:
        additional_test = _never
    accepts_any_property = additional_test is None and not any(property_tests.values())
    if accepts_any_property and maximum is None and minimum is None and not required:
        return None
    low = minimum or 0
    high = math.inf if maximum is None else maximum
    # For a property whose schema has only a type, `compile_schema` returned the very function in
    # `_TYPE_TESTS`. Map such properties to their classes, so that checking them needs no call.
    class_by_property = {
        name: _CLASSES[type_name]
        for name, property_test in property_tests.items()
        for type_name, type_test in _TYPE_TESTS.items()
        if property_test is type_test
    }

    def test(value: Any) -> bool:
        if value.__class__ is not dict:
            return True
        for key, item in value.items():
            if item.__class__ is class_by_property.get(key):
                continue
            field_test = property_tests.get(key, additional_test)
            if field_test is not None and not field_test(item):
                return False
        for key in required:
            if key not in value:
                return False
        return low <= len(value) <= high

    return test
