"""Parses the fieldPath of CRD validation rules: `.spec.ports['http'].number`.

Source: Kubernetes
staging/src/k8s.io/apiextensions-apiserver/pkg/apiserver/schema/cel/validation.go.
"""

import re
from typing import Final

from pybernetes.machinery.resource import Json

_STEP: Final = re.compile(
    r"\.(?P<name>[^.\[\]'][^.\[\]]*)|\['(?P<quoted>(?:[^'\\]|\\.)*)'\]", re.DOTALL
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
    """Return the path as errors show it, like `spec.ports[http].number`, or None if it is
    invalid.
    """
    resolved = ""
    at = 0
    while at < len(path):
        step = _STEP.match(path, at)
        if step is None:
            return None
        name = _name(step)
        at = step.end()
        properties = schema.get("properties")
        additional = schema.get("additionalProperties")
        if name is not None and properties and name in properties:
            schema = properties[name]
            resolved += f".{name}" if resolved else name
        elif name is not None and not properties and isinstance(additional, dict):
            schema = additional
            resolved += f"[{name}]"
        else:
            return None
    return resolved


def _name(step: re.Match[str]) -> str | None:
    if step["name"] is not None:
        return step["name"]
    escaped = _ESCAPE.findall(step["quoted"])
    if any(letter not in _ESCAPES for letter in escaped):
        return None
    return _ESCAPE.sub(lambda found: _ESCAPES[found[1]], step["quoted"])
