"""Produces the schema validation errors of custom resources, in Kubernetes' wording.

This is the slow path, which explains the errors. values.py only decides whether an object is valid.

If no anyOf or oneOf alternative matches, the errors of the one with the highest score are reported.
The points are awarded as for kube-openapi's `MatchCount`, so that both pick the same alternative.

Errors are ratcheted where the old and the new value can be correlated.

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
from .json_types import INT64_END, TYPE_NAMES, allows_type, has_duplicates, is_in_enum, types_of

ABSENT: Final = object()
"""Sentinel for a value with no correlated old value."""

ROOT_FIELD: Final = "<nil>"
"""The field name for errors about the object as a whole."""

_NUMBER_FORMATS: Final = ("int32", "int64", "float", "double")


@dataclass(slots=True)
class _Result:
    """The errors of a value, and a score for how closely it matches the schema."""

    errors: list[Cause] = field(default_factory=list)
    score: int = 0

    def add(self, other: _Result) -> None:
        self.errors += other.errors
        self.score += other.score


def faults(schema: Json, value: Any, old: Any = ABSENT, *, root_field: str = "") -> list[Cause]:
    """Validate a whole object, or the part of one that is in `root_field`, such as `status`."""
    result = _Validator(root_field).validate(schema, value, path="", old=old)
    return list(dict.fromkeys(result.errors))  # without duplicates


class _Validator:
    """One validation run. Paths are relative to the schema's root."""

    def __init__(self, root_field: str) -> None:
        self._root_field = root_field

    def validate(self, schema: Json, value: Any, path: str, old: Any) -> _Result:
        """Validate a value, ignoring its errors if it is unchanged (ratcheting)."""
        result = self._validate_strictly(schema, value, path, old)
        if result.errors and old is not ABSENT and is_same(schema, value, old):
            return _Result([], result.score)
        return result

    def _validate_strictly(self, schema: Json, value: Any, path: str, old: Any) -> _Result:
        """Validate a value, and report its errors even if it is unchanged."""
        if value is None:
            return self._validate_null(schema, path)
        if value.__class__ is int and value >= INT64_END:
            value = float(value)  # as Go decodes it
        steps: list[_Result] = []
        if types_of(schema) or formats.of(schema):
            steps.append(self._validate_type(schema, value, path))
        steps.append(self._validate_junctors(schema, value, path, old))
        if value.__class__ is str:
            steps.append(_Result(self._string_errors(schema, value, path)))
            format_ = formats.of(schema)
            if format_ and format_ not in _NUMBER_FORMATS:
                steps.append(_Result(self._format_errors(format_, value, path)))
        elif value.__class__ in (int, float):
            steps.append(self._validate_number(schema, value, path))
        elif value.__class__ is list:
            steps.append(self._validate_list(schema, value, path, old))
        steps.append(_Result(self._enum_errors(schema, value, path)))
        if value.__class__ is dict:
            steps.append(self._validate_object(schema, value, path, old))

        # The value earns one point, and one more for each step, whether that passed or not.
        total = _Result(score=1 + len(steps))
        for step in steps:
            total.add(step)
        return total

    def _validate_null(self, schema: Json, path: str) -> _Result:
        if allows_type(schema, None):
            return _Result(self._enum_errors(schema, None, path), score=1)
        type_error = self._type_error(path, expected=",".join(types_of(schema)), actual="null")
        return _Result([type_error, *self._enum_errors(schema, None, path)])

    def _validate_type(self, schema: Json, value: Any, path: str) -> _Result:
        if allows_type(schema, value):
            return _Result(score=1)
        format_ = formats.of(schema)
        if format_ and value.__class__ not in (str, list):
            expected = format_
            actual = {int: "int64", float: "float64"}.get(value.__class__, "")
        else:
            expected = ",".join(types_of(schema))
            actual = TYPE_NAMES[value.__class__]
        return _Result([self._type_error(path, expected, actual)])

    def _field(self, path: str) -> str:
        """Return the field name for an error at `path`, which is relative to the root field."""
        # At the root, where the path is "", `f"{path}.{key}"` gives ".key". Kubernetes keeps
        # that dot in the message, but not in the field name.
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

    def _enum_errors(self, schema: Json, value: Any, path: str) -> list[Cause]:
        allowed = schema.get("enum")
        if not allowed or is_in_enum(value, allowed):
            return []
        allowed_texts = [choice if choice.__class__ is str else _json(choice) for choice in allowed]
        return [checks.not_supported(self._field(path), value, allowed_texts)]

    def _validate_number(self, schema: Json, value: float, path: str) -> _Result:
        result = _Result(score=1)
        for error in numbers.faults(schema, value, path):
            if error.is_at_root:
                result.errors.append(self._root_error(error.detail))
            else:
                result.errors.append(self._invalid(path, value, error.detail))
        return result

    def _format_errors(self, format_: str, value: str, path: str) -> list[Cause]:
        if formats.matches(format_, value):
            return []
        return [self._type_error(path, expected=format_, actual=value)]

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
        result = _Result(score=1)
        item_schema = schema.get("items")
        maximum = schema.get("maxItems")
        minimum = schema.get("minItems")
        if isinstance(item_schema, dict):
            # In a map list, this finds the old item with the same keys.
            find_old = item_finder(schema, old) if old.__class__ is list else None
            for index, item in enumerate(value):
                old_item = None if find_old is None else find_old(item)
                old_value = ABSENT if old_item is None else old_item
                result.add(self.validate(item_schema, item, f"{path}[{index}]", old_value))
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
        is_object_root = not path and not self._root_field
        for key, item in value.items():
            old_value = old_fields.get(key, ABSENT)
            if is_object_root and key in ("apiVersion", "kind"):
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
        result = _Result(score=1)
        if schema.get("anyOf"):
            branches = self._validate_branches(schema["anyOf"], value, path, old)
            result.add(self._require_any(branches, path))
        if schema.get("oneOf"):
            branches = self._validate_branches(schema["oneOf"], value, path, old)
            result.add(self._require_exactly_one(branches, path))
        if schema.get("allOf"):
            branches = self._validate_branches(schema["allOf"], value, path, old)
            result.add(self._require_all(branches, path))
        if schema.get("not") is not None:
            negated = self._validate_strictly(schema["not"], value, path, old)
            if not negated.errors:
                detail = f"{_json(path)} must not validate the schema (not)"
                result.errors.append(self._root_error(detail))
        return result

    def _validate_branches(
        self, schemas: list[Json], value: Any, path: str, old: Any
    ) -> list[_Result]:
        return [self._validate_strictly(schema, value, path, old) for schema in schemas]

    def _require_any(self, branches: list[_Result], path: str) -> _Result:
        for branch in branches:
            if not branch.errors:
                return branch
        detail = f"{_json(path)} must validate at least one schema (anyOf)"
        return self._none_matched(branches, detail)

    def _require_exactly_one(self, branches: list[_Result], path: str) -> _Result:
        valid = [branch for branch in branches if not branch.errors]
        if len(valid) == 1:
            return valid[0]
        detail = f"{_json(path)} must validate one and only one schema (oneOf)"
        if not valid:
            return self._none_matched(branches, f"{detail}. Found none valid")
        return _Result([self._root_error(f"{detail}. Found {len(valid)} valid alternatives")])

    def _require_all(self, branches: list[_Result], path: str) -> _Result:
        result = _Result()
        for branch in branches:
            result.add(branch)
        if result.errors:
            detail = f"{_json(path)} must validate all the schemas (allOf)"
            if all(branch.errors for branch in branches):
                detail += ". None validated"
            result.errors.append(self._root_error(detail))
        return result

    def _none_matched(self, branches: list[_Result], detail: str) -> _Result:
        """Return the error `detail`, followed by the errors of the closest branch."""
        closest = max(branches, key=lambda branch: branch.score)
        return _Result([self._root_error(detail), *closest.errors], closest.score)


def _json(value: Any) -> str:
    return json.dumps(value, ensure_ascii=False, separators=(",", ":"))
