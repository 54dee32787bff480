"""Shared by all parts of a KubeSchedulerConfiguration: strict decoding and its errors."""

import json
import re
from collections.abc import Iterator
from typing import Any

import msgspec

from pybernetes.machinery.causes import Cause

FieldErrors = Iterator[Cause]


_ERROR_PATH = re.compile(r" - at `\$(?P<path>[^`]*)`$")
"""Matches the end of a msgspec error, such as " - at `$.profiles[0].plugins`"."""


class Part(msgspec.Struct, frozen=True, forbid_unknown_fields=True, rename="camel"):
    """The base of all sections of the file: camelCase names, and no unknown fields."""

    def validate(self, path: str) -> FieldErrors:
        """Yield the section's validation errors; `path` is its field path."""
        yield from ()


def decode[T](tree: Any, type_: type[T], path: str = "") -> T:
    """Decode a section of the file. Raises ValueError with the path of the invalid field."""
    try:
        return msgspec.convert(tree, type_)
    except msgspec.ValidationError as error:
        text = str(error)
        location = _ERROR_PATH.search(text)
        field = path + (location["path"] if location else "")
        detail = _ERROR_PATH.sub("", text)
        raise ValueError(f"{field.lstrip('.')}: {detail}" if field else detail) from None


def invalid(path: str, value: Any, detail: str) -> Cause:
    """Return `Invalid value: -1: <detail>`."""
    return Cause(path, "FieldValueInvalid", f"Invalid value: {json.dumps(value)}: {detail}")


def forbidden(path: str, detail: str) -> Cause:
    """Return `Forbidden: <detail>`."""
    return Cause(path, "FieldValueForbidden", f"Forbidden: {detail}")


def within(path: str, value: int, minimum: int, maximum: int) -> FieldErrors:
    """Yield a validation error if a number is outside an inclusive range."""
    if not minimum <= value <= maximum:
        yield invalid(path, value, f"not in valid range [{minimum}, {maximum}]")
