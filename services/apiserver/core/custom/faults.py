"""Produces the schema validation errors of custom resources, in Kubernetes' wording.

This is the slow path, which explains the errors. values.py only decides whether an object is valid.

If no anyOf or oneOf alternative matches, the errors of the closest one are reported. That is the
one with the highest match count, which grows with every step of validation. The increments follow
kube-openapi's, so that both pick the same alternative.

Ratcheting: errors in values that an update leaves unchanged are ignored, where old and new can be
correlated (object fields and items of map lists).

Source: kube-openapi pkg/validation/validate, Kubernetes staging/src/k8s.io/apiextensions-apiserver/
pkg/apiserver/validation/{validation,ratcheting}.go.
"""

import json
from dataclasses import field
from typing import Any, Final

from pybernetes.formats import regexps
from pybernetes.machinery.causes import Cause
from pybernetes.machinery.resource import Json
from pybernetes.primitives.dataclass import dataclass

from ..rules import checks
from . import formats, numbers
from .correlation import is_same, item_finder
from .json_types import NAMES, allows_type, has_duplicates, is_in_enum, types_of

ABSENT: Final = object()
"""Sentinel for a value with no correlated old value."""

ROOT_FIELD: Final = "<nil>"
"""The field name for errors about the object as a whole."""


@dataclass(slots=True)
class _Result:
    """Errors and a match count, which is used to pick the closest alternative."""

    errors: list[Cause] = field(default_factory=list)
    match_count: int = 0

    def add(self, other: "_Result") -> None:
        self.errors += other.errors
        self.match_count += other.match_count


def faults(schema: Json, value: Any, old: Any = ABSENT, *, at: str = "") -> list[Cause]:
    """Validate a value at the field `at`, or at the object's root if `at` is empty."""
    result = _Validator(at).validate(schema, value, "", old)
    return list(dict.fromkeys(result.errors))  # without duplicates


class _Validator:
    """One validation run. Paths are relative to the schema's root."""

    def __init__(self, root_field: str) -> None:
        self._root_field = root_field

    def validate(self, schema: Json, value: Any, path: str, old: Any) -> _Result:
        """Validate a value, ignoring its errors if it is unchanged (ratcheting)."""
        result = self._validate_strictly(schema, value, path, old)
        if result.errors and old is not ABSENT and is_same(schema, value, old):
            return _Result([], result.match_count)
        return result

    def _validate_strictly(self, schema: Json, value: Any, path: str, old: Any) -> _Result:
        """Validate a value, and report its errors even if it is unchanged.

        Each check that applies to the value adds 1 to the match count, whether it passes or not,
        and a correct type adds 1 more. The totals matter only for comparing alternatives.
        """
        result = _Result()
        if value is None:
            if allows_type(schema, None):
                result.match_count += 1
            else:
                result.errors.append(self._type_error(path, ",".join(types_of(schema)), "null"))
            result.errors += self._enum_errors(schema, None, path)
            return result
        if types_of(schema) or formats.of(schema):
            if allows_type(schema, value):
                result.match_count += 1
            else:
                result.errors.append(self._wrong_type(schema, value, path))
            result.match_count += 1
        result.add(self._validate_junctors(schema, value, path, old))
        result.match_count += 1
        self._validate_scalar(schema, value, path, result)
        if value.__class__ is list:
            result.add(self._validate_list(schema, value, path, old))
            result.match_count += 1
        result.errors += self._enum_errors(schema, value, path)
        result.match_count += 1
        if value.__class__ is dict:
            result.add(self._validate_object(schema, value, path, old))
            result.match_count += 1
        result.match_count += 1
        return result

    def _field(self, path: str) -> str:
        """Return the field name for an error at `path`, which is relative to the root field."""
        path = path.removeprefix(".")
        if not path:
            return self._root_field or ROOT_FIELD
        return f"{self._root_field}.{path}" if self._root_field else path

    def _invalid(self, path: str, value: Any, detail: str) -> Cause:
        return checks.invalid(self._field(path), value, detail)

    def _root_error(self, detail: str) -> Cause:
        return checks.invalid(self._root_field or ROOT_FIELD, "", detail)

    def _type_error(self, path: str, expected: str, actual: str) -> Cause:
        """Return a type error. `actual` is the value's type, or a string in the wrong format."""
        quoted = _json(actual)
        message = f"Invalid value: {quoted}: {path} in body must be of type {expected}: {quoted}"
        return Cause(self._field(path), "FieldValueTypeInvalid", message)

    def _wrong_type(self, schema: Json, value: Any, path: str) -> Cause:
        format_ = formats.of(schema)
        if format_ and value.__class__ not in (str, list):
            actual = {int: "int64", float: "float64"}.get(value.__class__, "")
            return self._type_error(path, format_, actual)
        return self._type_error(path, ",".join(types_of(schema)), NAMES[value.__class__])

    def _enum_errors(self, schema: Json, value: Any, path: str) -> list[Cause]:
        allowed = schema.get("enum")
        if not allowed or is_in_enum(value, allowed):
            return []
        allowed_texts = [choice if choice.__class__ is str else _json(choice) for choice in allowed]
        return [checks.not_supported(self._field(path), value, allowed_texts)]

    def _validate_scalar(self, schema: Json, value: Any, path: str, result: _Result) -> None:
        if value.__class__ is str:
            result.errors += self._string_errors(schema, value, path)
            result.match_count += 1
            format_ = formats.of(schema)
            if format_ and format_ not in ("int32", "int64", "float", "double"):
                if not formats.matches(format_, value):
                    result.errors.append(self._type_error(path, format_, value))
                result.match_count += 1
        elif value.__class__ in (int, float):
            for error in numbers.faults(schema, value, path):
                if error.is_at_root:
                    result.errors.append(self._root_error(error.detail))
                else:
                    result.errors.append(self._invalid(path, value, error.detail))
            result.match_count += 2

    def _string_errors(self, schema: Json, value: str, path: str) -> list[Cause]:
        max_length = schema.get("maxLength")
        min_length = schema.get("minLength")
        if max_length is not None and len(value) > max_length:
            return [checks.too_long(self._field(path), max_length)]
        if min_length is not None and len(value) < min_length:
            detail = f"{path} in body should be at least {min_length} chars long"
            return [self._invalid(path, value, detail)]
        pattern = schema.get("pattern")
        if not pattern:
            return []
        try:
            if regexps.compile(pattern).search(value) is not None:
                return []
        except regexps.RegexpError as error:
            pattern = f"{pattern}, but pattern is invalid: {error}"
        return [self._invalid(path, value, f"{path} in body should match '{pattern}'")]

    def _validate_list(self, schema: Json, value: list[Any], path: str, old: Any) -> _Result:
        result = _Result(match_count=1)
        items = schema.get("items")
        maximum = schema.get("maxItems")
        minimum = schema.get("minItems")
        if isinstance(items, dict):
            # In a map list, this finds the old item with the same keys.
            find_old = item_finder(schema, old) if old.__class__ is list else None
            for index, item in enumerate(value):
                old_item = None if find_old is None else find_old(item)
                old_value = ABSENT if old_item is None else old_item
                result.add(self.validate(items, item, f"{path}[{index}]", old_value))
        if minimum is not None and len(value) < minimum:
            detail = f"{path} in body should have at least {minimum} items"
            result.errors.append(self._invalid(path, len(value), detail))
        if maximum is not None and len(value) > maximum:
            result.errors.append(checks.too_many(self._field(path), len(value), maximum))
        if schema.get("uniqueItems") and has_duplicates(value):
            detail = f"{path} in body shouldn't contain duplicates"
            result.errors.append(self._invalid(path, "", detail))
        return result

    def _validate_object(self, schema: Json, value: Json, path: str, old: Any) -> _Result:
        result = _Result()
        minimum = schema.get("minProperties")
        maximum = schema.get("maxProperties")
        if minimum is not None and len(value) < minimum:
            detail = f"{path} in body should have at least {minimum} properties"
            result.errors.append(self._invalid(path, len(value), detail))
        if maximum is not None and len(value) > maximum:
            result.errors.append(checks.too_many(self._field(path), len(value), maximum))
        properties = schema.get("properties") or {}
        additional = schema.get("additionalProperties")
        old_fields = old if old.__class__ is dict else {}
        for key, item in value.items():
            old_value = old_fields.get(key, ABSENT)
            if not path and not self._root_field and key in ("apiVersion", "kind"):
                # These are never ratcheted. They always look unchanged, because the old and the new
                # object have been converted to the same version.
                old_value = ABSENT
            if key in properties:
                child_path = f"{path}.{key}" if path else key
                result.add(self.validate(properties[key], item, child_path, old_value))
            elif isinstance(additional, dict):
                result.add(self.validate(additional, item, f"{path}.{key}", old_value))
            elif additional is False:
                detail = f"{path}.{key} in body is a forbidden property"
                result.errors.append(self._invalid(path, key, detail))
        result.errors += [
            checks.required(self._field(f"{path}.{key}"))
            for key in schema.get("required") or ()
            if key not in value
        ]
        return result

    def _validate_junctors(self, schema: Json, value: Any, path: str, old: Any) -> _Result:
        """Validate a value against anyOf, oneOf, allOf and not."""
        result = _Result(match_count=1)
        quoted = _json(path)
        if schema.get("anyOf"):
            results = [
                self._validate_strictly(branch, value, path, old) for branch in schema["anyOf"]
            ]
            matching = [outcome for outcome in results if not outcome.errors]
            if not matching:
                detail = f"{quoted} must validate at least one schema (anyOf)"
                result.errors.append(self._root_error(detail))
            result.add(matching[0] if matching else _closest(results))
        if schema.get("oneOf"):
            results = [
                self._validate_strictly(branch, value, path, old) for branch in schema["oneOf"]
            ]
            matching = [outcome for outcome in results if not outcome.errors]
            if len(matching) == 1:
                result.add(matching[0])
            else:
                many = f"Found {len(matching)} valid alternatives"
                suffix = many if matching else "Found none valid"
                detail = f"{quoted} must validate one and only one schema (oneOf). {suffix}"
                result.errors.append(self._root_error(detail))
                if not matching:
                    result.add(_closest(results))
        if schema.get("allOf"):
            results = [
                self._validate_strictly(branch, value, path, old) for branch in schema["allOf"]
            ]
            for outcome in results:
                result.add(outcome)
            if any(outcome.errors for outcome in results):
                none = ". None validated" if all(outcome.errors for outcome in results) else ""
                detail = f"{quoted} must validate all the schemas (allOf){none}"
                result.errors.append(self._root_error(detail))
        forbidden = schema.get("not")
        if (
            forbidden is not None
            and not self._validate_strictly(forbidden, value, path, old).errors
        ):
            result.errors.append(self._root_error(f"{quoted} must not validate the schema (not)"))
        return result


def _closest(results: list[_Result]) -> _Result:
    return max(results, key=lambda result: result.match_count)


def _json(value: Any) -> str:
    return json.dumps(value, ensure_ascii=False, separators=(",", ":"))
