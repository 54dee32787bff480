"""Shared by all parts of a KubeSchedulerConfiguration: strict decoding and its errors."""

import json
import re
from collections.abc import Iterator
from typing import Any, TypeVar

import msgspec

from pybernetes.machinery.causes import Cause

Faults = Iterator[Cause]

T = TypeVar("T")

_PLACE = re.compile(r" - at `\$(?P<path>[^`]*)`$")


class Part(msgspec.Struct, frozen=True, forbid_unknown_fields=True, rename="camel"):
    """The base of all sections of the file: camelCase names, and no unknown fields."""

    def faults(self, path: str) -> Faults:
        """Yield the section's validation errors; `path` is its field path."""
        yield from ()


def converted(tree: Any, type_: type[T], path: str = "") -> T:
    """Decode a section of the file. Raises ValueError with the path of the invalid field."""
    try:
        return msgspec.convert(tree, type_)
    except msgspec.ValidationError as error:
        text = str(error)
        place = _PLACE.search(text)
        field = path + (place["path"] if place else "")
        told = _PLACE.sub("", text)
        raise ValueError(f"{field.lstrip('.')}: {told}" if field else told) from None


def invalid(path: str, value: Any, detail: str) -> Cause:
    """Return `Invalid value: -1: <detail>`."""
    return Cause(path, "FieldValueInvalid", f"Invalid value: {json.dumps(value)}: {detail}")


def forbidden(path: str, detail: str) -> Cause:
    """Return `Forbidden: <detail>`."""
    return Cause(path, "FieldValueForbidden", f"Forbidden: {detail}")


def within(path: str, value: int, least: int, most: int) -> Faults:
    """Yield a validation error if a number is outside a range."""
    if not least <= value <= most:
        yield invalid(path, value, f"not in valid range [{least}, {most}]")
