"""Parses the fieldPath of CRD validation rules: `.spec.ports['http'].number`.

Source: Kubernetes
staging/src/k8s.io/apiextensions-apiserver/pkg/apiserver/schema/cel/validation.go.
"""

import re
from typing import Final

from pybernetes.machinery.resource import Json

_STEP: Final = re.compile(
    r"\.(?P<name>[^.\[\]'][^.\[\]]*)"  # .name
    r"|\['(?P<quoted>(?:[^'\\]|\\.)*)'\]",  # ['name'], which may have backslash escapes
    re.DOTALL,
)
_ESCAPE: Final = re.compile(r"\\(.)", re.DOTALL)
_ESCAPES: Final = {
    "a": "\a",
    "b": "\b",
    "f": "\f",
    "n": "\n",
    "r": "\r",
    "t": "\t",
    "v": "\v",
    "'": "'",
    "\\": "\\",
}


def resolve(path: str, schema: Json) -> str | None:
    """Return a fieldPath as errors show it, such as `spec.ports[http].number`.

    Returns None if it is malformed, or names a field that the schema lacks.
    """
    resolved = ""
    position = 0
    while position < len(path):
        step = _STEP.match(path, position)
        if step is None:
            return None
        name = _field_name(step)
        if name is None:
            return None
        position = step.end()
        properties = schema.get("properties")
        additional = schema.get("additionalProperties")
        if properties and name in properties:
            schema = properties[name]
            resolved += f".{name}" if resolved else name
        elif not properties and isinstance(additional, dict):  # a key of a map
            schema = additional
            resolved += f"[{name}]"
        else:
            return None
    return resolved


def _field_name(step: re.Match[str]) -> str | None:
    """Return the field name in one step of a path, or None if it has an unknown escape."""
    if step["name"] is not None:
        return step["name"]
    escaped = _ESCAPE.findall(step["quoted"])
    if any(letter not in _ESCAPES for letter in escaped):
        return None
    return _ESCAPE.sub(lambda escape: _ESCAPES[escape[1]], step["quoted"])
