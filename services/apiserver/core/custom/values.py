"""Validates values against a CRD schema, with one closure for each constraint.

Closures are compiled on first use. This is the fast path for valid values. For invalid ones,
`faults` repeats the same checks and produces the error messages.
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


def _of_class(expected: type) -> Test:
    return lambda value: value.__class__ is expected


_CLASSES: Final[dict[str, type]] = {
    "string": str,
    "boolean": bool,
    "array": list,
    "object": dict,
}
_PLAIN: Final = {name: _of_class(wanted) for name, wanted in _CLASSES.items()}
"""Predicates that check only the type."""


def compiled(schema: Json) -> Test | None:
    """Compile a schema to a predicate, or return None if it accepts any value."""
    compilers = (_junctors, _string, _number, _items, _enum, _members)
    tests = [predicate for make in compilers if (predicate := make(schema)) is not None]
    types = types_of(schema)
    allows_null = allows_type(schema, None) and not schema.get("enum")
    if len(types) == 1 and types[0] in _PLAIN and not formats.of(schema) and not allows_null:
        return _typed(types[0], tests)
    if not tests and not types and not formats.of(schema):
        return None

    low, high = _range(schema) if len(tests) == 1 else (math.inf, -math.inf)

    def test(value: Any) -> bool:
        if value.__class__ is int and low <= value <= high:
            return True
        if value is None:
            return allows_null
        return allows_type(schema, value) and all(each(value) for each in tests)

    return test


def _lazy(tests: dict[str, Test | None], name: str, schema: Json) -> Test | None:
    """Return a stub that compiles a property's predicate on first use and replaces itself."""
    if not (schema.get("properties") or schema.get("items") or schema.get("additionalProperties")):
        return compiled(schema)

    def test(value: Any) -> bool:
        predicate = tests[name] = compiled(schema)
        return predicate is None or predicate(value)

    return test


def _typed(name: str, tests: list[Test]) -> Test:
    expected = _CLASSES[name]
    if not tests:
        return _PLAIN[name]
    if len(tests) == 1:
        only = tests[0]
        return lambda value: value.__class__ is expected and only(value)
    return lambda value: value.__class__ is expected and all(test(value) for test in tests)


def _junctors(schema: Json) -> Test | None:
    """Compile `anyOf`, `oneOf`, `allOf` and `not`; these are not applied to null."""
    any_of, one_of, all_of = (
        [compiled(each) or _always for each in schema.get(key) or ()]
        for key in ("anyOf", "oneOf", "allOf")
    )
    negated = None if schema.get("not") is None else compiled(schema["not"]) or _always
    if not (any_of or one_of or all_of or negated):
        return None

    def test(value: Any) -> bool:
        return (
            (not any_of or any(each(value) for each in any_of))
            and (not one_of or sum(each(value) for each in one_of) == 1)
            and all(each(value) for each in all_of)
            and (negated is None or not negated(value))
        )

    return test


def _always(value: Any) -> bool:
    return True


def _never(value: Any) -> bool:
    return False


def _string(schema: Json) -> Test | None:
    max_length = schema.get("maxLength")
    min_length = schema.get("minLength")
    pattern = schema.get("pattern")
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


def _number(schema: Json) -> Test | None:
    limits = [schema.get(key) for key in ("minimum", "maximum", "multipleOf")]
    types = types_of(schema)
    if limits == [None] * 3 and types != ("integer",) and formats.of(schema) != "float":
        return None
    return lambda value: (
        value.__class__ not in (int, float) or not numbers.faults(schema, value, "")
    )


def _range(schema: Json) -> tuple[float, float]:
    """Return the range of integers that satisfy the numeric constraints; empty if not that
    simple.
    """
    low, high, factor = (schema.get(key) for key in ("minimum", "maximum", "multipleOf"))
    is_open = schema.get("exclusiveMinimum") or schema.get("exclusiveMaximum")
    is_whole = all(limit is None or float(limit).is_integer() for limit in (low, high))
    if is_open or factor is not None or not is_whole or types_of(schema) != ("integer",):
        return math.inf, -math.inf
    bits = 31 if formats.of(schema) == "int32" else 63
    minimum = -(1 << bits)
    maximum = (1 << bits) - 1
    return max(minimum, minimum if low is None else low), min(
        maximum, maximum if high is None else high
    )


def _items(schema: Json) -> Test | None:
    items = schema.get("items")
    maximum = schema.get("maxItems")
    minimum = schema.get("minItems")
    of_item = compiled(items) if isinstance(items, dict) else None
    is_unique = schema.get("uniqueItems")
    if of_item is None and maximum is None and minimum is None and not is_unique:
        return None
    low = minimum or 0
    high = math.inf if maximum is None else maximum

    def test(value: Any) -> bool:
        if value.__class__ is not list:
            return True
        if not low <= len(value) <= high:
            return False
        if of_item is not None:
            for item in value:
                if not of_item(item):
                    return False
        return not is_unique or not has_duplicates(value)

    return test


def _enum(schema: Json) -> Test | None:
    allowed = schema.get("enum")
    if not allowed:
        return None
    texts = frozenset(each for each in allowed if each.__class__ is str)
    if len(texts) == len(allowed):
        return lambda value: value.__class__ is str and value in texts
    return lambda value: is_in_enum(value, allowed)


def _members(schema: Json) -> Test | None:
    maximum = schema.get("maxProperties")
    minimum = schema.get("minProperties")
    required = tuple(schema.get("required") or ())
    additional = schema.get("additionalProperties")
    properties = schema.get("properties") or {}
    tests: dict[str, Test | None] = {}
    for name, child in properties.items():
        tests[name] = _lazy(tests, name, child)
    other: Test | None = compiled(additional) if isinstance(additional, dict) else None
    if additional is False:
        other = _never
    is_open = other is None and not any(tests.values())
    if is_open and maximum is None and minimum is None and not required:
        return None
    low = minimum or 0
    high = math.inf if maximum is None else maximum
    classes = {
        name: _CLASSES[kind]
        for name, test in tests.items()
        for kind, plain_type in _PLAIN.items()
        if test is plain_type
    }

    def test(value: Any) -> bool:
        if value.__class__ is not dict:
            return True
        for key, item in value.items():
            if item.__class__ is classes.get(key):
                continue
            each = tests.get(key, other)
            if each is not None and not each(item):
                return False
        for key in required:
            if key not in value:
                return False
        return low <= len(value) <= high

    return test
