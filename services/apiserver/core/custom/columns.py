"""The table columns of a custom resource: its name, then the CRD's additionalPrinterColumns.

Source: Kubernetes staging/src/k8s.io/apiextensions-apiserver/pkg/registry/customresource/
tableconvertor and pkg/apiserver/helpers.go.
"""

from collections.abc import Iterable, Iterator
from datetime import datetime
from functools import partial
from typing import Any, Final

import orjson

from pybernetes.machinery import timestamps
from pybernetes.machinery.resource import Json
from pybernetes.schema import golang

from ..columns import AGE, NAME, Cell, Column, human_duration
from . import jsonpath
from .jsonpath import JsonPath, JsonPathError

_DEFAULT_SPEC: Final[Json] = {
    "name": "Age",
    "type": "date",
    "jsonPath": ".metadata.creationTimestamp",
    "description": AGE.description,
}
"""The default column for a CRD without additionalPrinterColumns."""


def of(specs: Iterable[Json]) -> tuple[Column, ...]:
    """Return the columns for the entries of a CRD's additionalPrinterColumns.

    An entry with an invalid JSONPath is left out, and so are all entries after it.
    """
    return (NAME, *_columns(list(specs) or [_DEFAULT_SPEC]))


def _columns(specs: Iterable[Json]) -> Iterator[Column]:
    for spec in specs:
        path_text = spec["jsonPath"]
        type_ = spec["type"]
        try:
            path = jsonpath.parse(path_text)
        except JsonPathError:
            return
        yield Column(
            spec["name"],
            partial(_cell, path, type_),
            type=type_,
            format=spec.get("format") or "",
            priority=spec.get("priority") or 0,
            description=spec.get("description")
            or f"Custom resource definition column (in JSONPath format): {path_text}",
        )


def _cell(path: JsonPath, type_: str, obj: Json, now: datetime) -> Cell:
    try:
        matches = path.find(obj)
    except JsonPathError:
        return None
    return _typed_cell(type_, matches[0], now) if matches else None


def _typed_cell(type_: str, value: Any, now: datetime) -> Cell:
    """Convert a value to the column's type. None, an empty cell, if it has another type."""
    match type_, value:
        case "string", _:
            return _text(value)
        case "boolean", bool():
            return value
        case "integer" | "number", bool():  # a bool would also match `int()` below
            return None
        case "integer", int() | float():
            return int(value)
        case "number", int() | float():
            return value
        case "date", str():
            return _age(value, now)
    return None


def _text(value: Any) -> str:
    if isinstance(value, (dict, list)):
        return orjson.dumps(value, option=orjson.OPT_SORT_KEYS).decode()
    return "null" if value is None else golang.text(value)


def _age(timestamp: str, now: datetime) -> str:
    try:
        then = timestamps.parse(timestamp)
    except ValueError:
        return "<invalid>"
    return human_duration((now - then).total_seconds())
