"""Field errors in Kubernetes' wording, and the checks that many kinds share.

Functions that return a `Cause` only build it. The checks return the errors that they find, and
callers collect them with `yield from`.

Source: Kubernetes staging/src/k8s.io/apimachinery/pkg/util/validation/field/errors.go.
"""

import json
import re
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from typing import Any, Final

from pybernetes.machinery import names
from pybernetes.machinery.causes import Cause
from pybernetes.machinery.json_values import equal

IMMUTABLE = "field is immutable"
WHOLE = "[]"
"""The field path for errors about the object as a whole."""

DRIVER_BYTES_MAX: Final = 63
TOKEN_S_MIN: Final = 600
TOKEN_S_MAX: Final = 1 << 32

_HTTP_PATH: Final = r"[A-Za-z0-9/\-._~%!$&'()*+,;=:]+"
STANDARD_FINALIZERS = frozenset({"kubernetes", "foregroundDeletion", "orphan"})

Causes = Iterator[Cause]
"""The field errors that a check finds; none if the value is valid."""
CauseList = Sequence[Cause]
"""Field errors as a sequence. For the most frequent checks, a generator would cost too much."""
NameRule = Callable[[str], names.Messages]
"""A function that returns the error messages for a name; none if it is valid."""


def invalid(field: str, value: Any, detail: str) -> Cause:
    """Return `Invalid value: -1: <detail>`."""
    return Cause(field, "FieldValueInvalid", f"Invalid value: {_format_value(value)}: {detail}")


def invalid_unshown(field: str, detail: str) -> Cause:
    """Return `Invalid value: <detail>`, for a value that is too large to show."""
    return Cause(field, "FieldValueInvalid", f"Invalid value: {detail}")


def required(field: str, detail: str = "") -> Cause:
    """Return `Required value: <detail>`."""
    return Cause(field, "FieldValueRequired", _with_detail("Required value", detail))


def forbidden(field: str, detail: str) -> Cause:
    """Return `Forbidden: <detail>`."""
    return Cause(field, "FieldValueForbidden", _with_detail("Forbidden", detail))


def duplicate(field: str, value: Any) -> Cause:
    """Return `Duplicate value: "a"`."""
    return Cause(field, "FieldValueDuplicate", f"Duplicate value: {_format_value(value)}")


def not_found(field: str, value: Any, detail: str = "") -> Cause:
    """Return `Not found: "a"`: a reference to something that the object does not have."""
    return Cause(
        field, "FieldValueNotFound", _with_detail(f"Not found: {_format_value(value)}", detail)
    )


def not_supported(field: str, value: Any, supported: Iterable[str]) -> Cause:
    """Return `Unsupported value: "x": supported values: "a", "b"`."""
    items = ", ".join(f'"{choice}"' for choice in supported)
    message = f"Unsupported value: {_format_value(value)}: supported values: {items}"
    return Cause(field, "FieldValueNotSupported", message)


def too_long(field: str, bytes_max: int) -> Cause:
    """Return `Too long: may not be more than 253 bytes`."""
    return Cause(field, "FieldValueTooLong", f"Too long: may not be more than {bytes_max} bytes")


def at_most_bytes(field: str, value: str, bytes_max: int) -> Causes:
    """Limit a string's length in bytes."""
    if len(value.encode()) > bytes_max:
        yield too_long(field, bytes_max)


def too_many(field: str, item_count: int, items_max: int) -> Cause:
    """Return `Too many: 7: must have at most 3 items`."""
    noun = "item" if items_max == 1 else "items"
    message = f"Too many: {item_count}: must have at most {items_max} {noun}"
    return Cause(field, "FieldValueTooMany", message)


def at_least(field: str, value: Any, minimum: int) -> CauseList:
    """Require a number, if set, to be at least `minimum`."""
    if isinstance(value, int) and value < minimum:
        return [invalid(field, value, f"must be greater than or equal to {minimum}")]
    return ()


def positive(field: str, value: Any) -> Causes:
    """Require a number, if set, to be positive."""
    if isinstance(value, int) and value <= 0:
        yield invalid(field, value, "must be greater than zero")


def within(field: str, value: Any, low: int, high: int) -> CauseList:
    """Require a number, if set, to be in an inclusive range."""
    if isinstance(value, int) and not low <= value <= high:
        return [invalid(field, value, f"must be between {low} and {high}, inclusive")]
    return ()


def port(field: str, number: int) -> CauseList:
    """Require a valid port number."""
    return within(field, number, 1, 65535)


def immutable(field: str, new: Any, old: Any) -> Causes:
    """Forbid changing a field."""
    if not equal(new, old):
        yield invalid(field, new, IMMUTABLE)


def newly_invalid(rule: Callable[[Any], Causes], new: Any, old: Any) -> Causes:
    """Report the errors that an update adds, so that an invalid stored object stays writable."""
    if errors := list(rule(new)):
        old_errors = set(rule(old))
        yield from (error for error in errors if error not in old_errors)


def one_of(field: str, value: Any, supported: Iterable[str]) -> CauseList:
    """Require a string, if set, to be one of the supported values."""
    if value and value not in (allowed := tuple(supported)):
        return [not_supported(field, value, allowed)]
    return ()


def unset_or_one_of(field: str, value: str | None, supported: Sequence[str]) -> CauseList:
    """Like `one_of`, for a field in which an empty string counts as set."""
    return () if value is None or value in supported else [not_supported(field, value, supported)]


def required_one_of(field: str, value: Any, supported: Iterable[str]) -> CauseList:
    """Require a string to be set to one of the supported values."""
    return one_of(field, value, supported) if value else [required(field)]


def required_name(field: str, value: Any, rule: NameRule) -> CauseList:
    """Require a string to be set and to satisfy a name rule."""
    return named(field, value, rule) if value else [required(field)]


def all_or_some(field: str, items: Sequence[str], others: str, empty: str = "") -> Causes:
    """Require a non-empty list that is either just `*` or has no `*`.

    `others` names the items in error messages; `empty` is the detail for an empty list.
    """
    if not items:
        yield required(field, empty)
    elif len(items) > 1 and "*" in items:
        yield invalid(field, items, f"if '*' is present, must not specify other {others}")


def unique(field: str, items: Sequence[Any]) -> Causes:
    """Forbid duplicate items."""
    for index, item in enumerate(items):
        if item in items[:index]:
            yield duplicate(f"{field}[{index}]", item)


def named(field: str, value: Any, rule: NameRule) -> CauseList:
    """Require a string to satisfy a name rule."""
    messages = rule(value if isinstance(value, str) else "")
    return [invalid(field, value, message) for message in messages] if messages else ()


def driver(field: str, name: str) -> Causes:
    """Validate a CSI or DRA driver name: a short, case-insensitive DNS subdomain."""
    if not name:
        yield required(field)
        return
    yield from at_most_bytes(field, name, DRIVER_BYTES_MAX)
    for message in names.dns1123_subdomain_errors(name.lower()):
        yield invalid(field, name, message)


def domain_path(field: str, value: str) -> Causes:
    """Require a domain-prefixed path, such as `acme.io/foo`."""
    domain, _, path = value.partition("/")
    if not value:
        yield required(field)
    elif not domain or not path:
        yield invalid(field, value, 'must be a domain-prefixed path (such as "acme.io/foo")')
    else:
        yield from named(field, domain, names.dns1123_subdomain_errors)
        if not re.fullmatch(_HTTP_PATH, path):
            detail = f"Invalid path (regex used for validation is '{_HTTP_PATH}')"
            yield invalid(field, path, detail)


def token_lifetime(field: str, seconds: int) -> Causes:
    """Require a ServiceAccount token lifetime between 10 minutes and 2^32 seconds."""
    if seconds < TOKEN_S_MIN:
        yield invalid(field, seconds, "may not specify a duration less than 10 minutes")
    if seconds > TOKEN_S_MAX:
        yield invalid(field, seconds, "may not specify a duration larger than 2^32 seconds")


def descending_path(field: str, path: str) -> Causes:
    """Require a relative path without `..` segments."""
    if path.startswith("/"):
        yield invalid(field, path, "must be a relative path")
    if ".." in path:
        yield from no_backsteps(field, path)


def local_path(field: str, path: str) -> Causes:
    """Require a relative path without `..` segments that does not start with `..` either.

    That prefix is reserved for the kubelet.
    """
    yield from descending_path(field, path)
    if path.startswith("..") and not path.startswith("../"):
        yield invalid(field, path, "must not start with '..'")


def no_backsteps(field: str, path: str) -> Causes:
    """Forbid `..` path segments."""
    if ".." in path.split("/"):
        yield invalid(field, path, "must not contain '..'")


def labels(field: str, label_map: Mapping[str, Any]) -> Causes:
    """Validate label keys and values."""
    for key, value in label_map.items():
        for message in names.qualified_name_errors(key):
            yield invalid(field, key, message)
        for message in names.label_value_errors(value):
            yield invalid(field, value, message)


def finalizer(name: str) -> names.Messages:
    """The name rule that requires a finalizer to be standard or to have a path."""
    if "/" in name or name in STANDARD_FINALIZERS:
        return ()
    return ("name is neither a standard finalizer name nor is it fully qualified",)


def annotation_keys(field: str, keys: Iterable[str]) -> Causes:
    """Validate annotation keys, case-insensitively."""
    for key in keys:
        for message in names.qualified_name_errors(key.lower()):
            yield invalid(field, key, message)


def label_selector(field: str, selector: Any) -> Causes:
    """Validate a LabelSelector, if set."""
    if not isinstance(selector, Mapping):
        return
    yield from labels(f"{field}.matchLabels", selector.get("matchLabels") or {})
    for index, expression in enumerate(selector.get("matchExpressions") or ()):
        yield from label_requirement(f"{field}.matchExpressions[{index}]", expression)


def label_operator(
    field: str, expression: Mapping[str, Any], *, is_lenient: bool = False
) -> Causes:
    """Check that a selector operator has the right values.

    `is_lenient` allows unknown operators.
    """
    operator = expression.get("operator")
    values = expression.get("values") or []
    if operator in ("In", "NotIn"):
        if not values:
            yield required(
                f"{field}.values", "must be specified when `operator` is 'In' or 'NotIn'"
            )
    elif operator in ("Exists", "DoesNotExist"):
        if values:
            yield forbidden(
                f"{field}.values",
                "may not be specified when `operator` is 'Exists' or 'DoesNotExist'",
            )
    elif not is_lenient:
        yield invalid(f"{field}.operator", operator or "", "not a valid selector operator")


def label_requirement(
    field: str, expression: Mapping[str, Any], *, is_lenient: bool = False
) -> Causes:
    """Validate a label selector requirement's operator, key and values."""
    yield from label_operator(field, expression, is_lenient=is_lenient)
    for message in names.qualified_name_errors(expression.get("key") or ""):
        yield invalid(f"{field}.key", expression.get("key") or "", message)
    for index, value in enumerate(expression.get("values") or ()):
        for message in names.label_value_errors(value):
            yield invalid(f"{field}.values[{index}]", value, message)


def with_go_names(tree: Mapping[str, Any], **keys: str) -> dict[str, str]:
    """Return string fields under their Go names, as Kubernetes' error messages show them.

    For example, `Name="name"` returns `tree["name"]` under the key `Name`.
    """
    return {go_name: tree.get(key) or "" for go_name, key in keys.items()}


def aggregate(messages: Sequence[str]) -> str:
    """Join error messages as Kubernetes does: one stands alone, and several as `[a, b]`."""
    return messages[0] if len(messages) == 1 else f"[{', '.join(messages)}]"


def _with_detail(kind: str, detail: str) -> str:
    return f"{kind}: {detail}" if detail else kind


def _format_value(value: Any) -> str:
    if isinstance(value, bool | int | float):
        return json.dumps(value)
    return json.dumps(value, ensure_ascii=False, separators=(",", ":"))
