"""Finds the CEL rules in a CRD schema, without loading CEL."""

from collections.abc import Iterator
from typing import Final

from pybernetes.machinery.resource import Json

RULES: Final = "x-kubernetes-validations"


def has_rules(schema: Json) -> bool:
    """Return whether a schema has rules, at any depth."""
    return bool(schema.get(RULES)) or any(has_rules(inner) for _, inner in subschemas(schema))


def subschemas(schema: Json) -> Iterator[tuple[str, Json]]:
    """Yield the direct subschemas, each with its path segment."""
    if isinstance(schema.get("additionalProperties"), dict):
        yield "additionalProperties", schema["additionalProperties"]
    for name, inner in (schema.get("properties") or {}).items():
        yield f"properties[{name}]", inner
    if isinstance(schema.get("items"), dict):
        yield "items", schema["items"]
