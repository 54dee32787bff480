"""Schema validation errors of custom resources, in Kubernetes' wording.

If no anyOf or oneOf alternative matches, the errors of the closest one are reported. Ratcheting:
errors in values that an update leaves unchanged are ignored, where old and new can be correlated
(object fields and items of map lists).

Source: kube-openapi pkg/validation/validate, Kubernetes staging/src/k8s.io/apiextensions-apiserver/
pkg/apiserver/validation/{validation,ratcheting}.go.
"""

from dataclasses import field
from typing import Any, Final

from pybernetes.machinery import regexps
from pybernetes.machinery.causes import Cause
from pybernetes.machinery.dataclass import dataclass
from pybernetes.machinery.resource import Json

from ..rules import checks
from . import formats, numbers
from .correlation import by_keys, is_same
from .json_types import NAMES, has_twins, is_listed, takes, types_of

ABSENT: Final = object()
"""Sentinel for a value with no correlated old value."""

NOWHERE: Final = "<nil>"
"""The field name for errors about the object as a whole."""


@dataclass(slots=True)
class _Result:
    """Errors and a match count, which is used to pick the closest alternative."""

    found: list[Cause] = field(default_factory=list)
    fits: int = 0

    def add(self, other: "_Result") -> None:
        self.found += other.found
        self.fits += other.fits


def faults(schema: Json, value: Any, old: Any = ABSENT, *, at: str = "") -> list[Cause]:
    """Validate a value at the field `at`, or at the object's root if `at` is empty."""
    return list(dict.fromkeys(_Walk(at).value(schema, value, "", old).found))


class _Walk:
    """One validation run. Paths are relative to the schema's root."""

    def __init__(self, at: str) -> None:
        self._at = at

    def value(self, schema: Json, value: Any, path: str, old: Any) -> _Result:
        """Validate a value, ignoring its errors if it is unchanged (ratcheting)."""
        result = self._judged(schema, value, path, old)
        if result.found and old is not ABSENT and is_same(schema, value, old):
            return _Result([], result.fits)
        return result

    def _judged(self, schema: Json, value: Any, path: str, old: Any) -> _Result:
        result = _Result()
        if value is None:
            if takes(schema, None):
                result.fits += 1
            else:
                result.found.append(self._type(path, ",".join(types_of(schema)), "null"))
            result.found += self._enum(schema, None, path)
            return result
        if types_of(schema) or formats.of(schema):
            if takes(schema, value):
                result.fits += 1
            else:
                result.found.append(self._wrong_type(schema, value, path))
            result.fits += 1
        result.add(self._junctors(schema, value, path, old))
        result.fits += 1
        self._scalar(schema, value, path, result)
        if value.__class__ is list:
            result.add(self._list(schema, value, path, old))
            result.fits += 1
        result.found += self._enum(schema, value, path)
        result.fits += 1
        if value.__class__ is dict:
            result.add(self._object(schema, value, path, old))
            result.fits += 1
        result.fits += 1
        return result

    def _field(self, path: str) -> str:
        path = path.removeprefix(".")
        if not path:
            return self._at or NOWHERE
        return f"{self._at}.{path}" if self._at else path

    def _invalid(self, path: str, value: Any, detail: str) -> Cause:
        return checks.invalid(self._field(path), value, detail)

    def _whole(self, detail: str) -> Cause:
        return checks.invalid(self._at or NOWHERE, "", detail)

    def _type(self, path: str, wanted: str, given: str) -> Cause:
        detail = f'{path} in body must be of type {wanted}: "{given}"'
        message = f'Invalid value: "{given}": {detail}'
        return Cause(self._field(path), "FieldValueTypeInvalid", message)

    def _wrong_type(self, schema: Json, value: Any, path: str) -> Cause:
        format_ = formats.of(schema)
        if format_ and value.__class__ not in (str, list):
            given = {int: "int64", float: "float64"}.get(value.__class__, "")
            return self._type(path, format_, given)
        return self._type(path, ",".join(types_of(schema)), NAMES[value.__class__])

    def _enum(self, schema: Json, value: Any, path: str) -> list[Cause]:
        allowed = schema.get("enum")
        if not allowed or is_listed(value, allowed):
            return []
        listed = [each if each.__class__ is str else _json(each) for each in allowed]
        return [checks.not_supported(self._field(path), value, listed)]

    def _scalar(self, schema: Json, value: Any, path: str, result: _Result) -> None:
        if value.__class__ is str:
            result.found += self._string(schema, value, path)
            result.fits += 1
            format_ = formats.of(schema)
            if format_ and format_ not in ("int32", "int64", "float", "double"):
                if not formats.matches(format_, value):
                    result.found.append(self._type_of_text(path, format_, value))
                result.fits += 1
        elif value.__class__ in (int, float):
            for detail, is_own in numbers.faults(schema, value, path):
                found = self._invalid(path, value, detail) if is_own else self._whole(detail)
                result.found.append(found)
            result.fits += 2

    def _type_of_text(self, path: str, wanted: str, text: str) -> Cause:
        shown = _json(text)
        message = f"Invalid value: {shown}: {path} in body must be of type {wanted}: {shown}"
        return Cause(self._field(path), "FieldValueTypeInvalid", message)

    def _string(self, schema: Json, value: str, path: str) -> list[Cause]:
        longest, shortest = schema.get("maxLength"), schema.get("minLength")
        if longest is not None and len(value) > longest:
            return [checks.too_long(self._field(path), longest)]
        if shortest is not None and len(value) < shortest:
            detail = f"{path} in body should be at least {shortest} chars long"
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

    def _list(self, schema: Json, value: list[Any], path: str, old: Any) -> _Result:
        result = _Result(fits=1)
        items, most, least = (schema.get(key) for key in ("items", "maxItems", "minItems"))
        if isinstance(items, dict):
            find = by_keys(schema, old) if old.__class__ is list else None
            for index, item in enumerate(value):
                before = None if find is None else find(item)
                was = ABSENT if before is None else before
                result.add(self.value(items, item, f"{path}[{index}]", was))
        if least is not None and len(value) < least:
            detail = f"{path} in body should have at least {least} items"
            result.found.append(self._invalid(path, len(value), detail))
        if most is not None and len(value) > most:
            result.found.append(checks.too_many(self._field(path), len(value), most))
        if schema.get("uniqueItems") and has_twins(value):
            detail = f"{path} in body shouldn't contain duplicates"
            result.found.append(self._invalid(path, "", detail))
        return result

    def _object(self, schema: Json, value: Json, path: str, old: Any) -> _Result:
        result = _Result()
        least, most = schema.get("minProperties"), schema.get("maxProperties")
        if least is not None and len(value) < least:
            detail = f"{path} in body should have at least {least} properties"
            result.found.append(self._invalid(path, len(value), detail))
        if most is not None and len(value) > most:
            result.found.append(checks.too_many(self._field(path), len(value), most))
        properties, more = schema.get("properties") or {}, schema.get("additionalProperties")
        before = old if old.__class__ is dict else {}
        for key, item in value.items():
            was = before.get(key, ABSENT)
            if not path and not self._at and key in ("apiVersion", "kind"):
                was = ABSENT  # old and new have been converted to the same
            if key in properties:
                place = f"{path}.{key}" if path else key
                result.add(self.value(properties[key], item, place, was))
            elif isinstance(more, dict):
                result.add(self.value(more, item, f"{path}.{key}", was))
            elif more is False:
                detail = f"{path}.{key} in body is a forbidden property"
                result.found.append(self._invalid(path, key, detail))
        result.found += [
            checks.required(self._field(f"{path}.{key}"))
            for key in schema.get("required") or ()
            if key not in value
        ]
        return result

    def _junctors(self, schema: Json, value: Any, path: str, old: Any) -> _Result:
        result = _Result(fits=1)
        shown = _json(path)
        if schema.get("anyOf"):
            tried = [self._judged(each, value, path, old) for each in schema["anyOf"]]
            fitting = [each for each in tried if not each.found]
            if not fitting:
                detail = f"{shown} must validate at least one schema (anyOf)"
                result.found.append(self._whole(detail))
            result.add(fitting[0] if fitting else _best(tried))
        if schema.get("oneOf"):
            tried = [self._judged(each, value, path, old) for each in schema["oneOf"]]
            fitting = [each for each in tried if not each.found]
            if len(fitting) == 1:
                result.add(fitting[0])
            else:
                many = f"Found {len(fitting)} valid alternatives"
                why = many if fitting else "Found none valid"
                detail = f"{shown} must validate one and only one schema (oneOf). {why}"
                result.found.append(self._whole(detail))
                if not fitting:
                    result.add(_best(tried))
        if schema.get("allOf"):
            tried = [self._judged(each, value, path, old) for each in schema["allOf"]]
            for each in tried:
                result.add(each)
            if any(each.found for each in tried):
                none = ". None validated" if all(each.found for each in tried) else ""
                detail = f"{shown} must validate all the schemas (allOf){none}"
                result.found.append(self._whole(detail))
        forbidden = schema.get("not")
        if forbidden is not None and not self._judged(forbidden, value, path, old).found:
            result.found.append(self._whole(f"{shown} must not validate the schema (not)"))
        return result


def _best(tried: list[_Result]) -> _Result:
    return max(tried, key=lambda each: each.fits)


def _json(value: Any) -> str:
    import json

    return json.dumps(value, ensure_ascii=False, separators=(",", ":"))
