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
_MEANT: Final = {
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
    shown, at = "", 0
    while at < len(path):
        step = _STEP.match(path, at)
        if step is None:
            return None
        name, at = _name(step), step.end()
        properties, more = schema.get("properties"), schema.get("additionalProperties")
        if name is not None and properties and name in properties:
            schema = properties[name]
            shown += f".{name}" if shown else name
        elif name is not None and not properties and isinstance(more, dict):
            schema = more
            shown += f"[{name}]"
        else:
            return None
    return shown


def _name(step: re.Match[str]) -> str | None:
    if step["name"] is not None:
        return step["name"]
    escaped = _ESCAPE.findall(step["quoted"])
    if any(letter not in _MEANT for letter in escaped):
        return None
    return _ESCAPE.sub(lambda found: _MEANT[found[1]], step["quoted"])
