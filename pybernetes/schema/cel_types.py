"""Derives the CEL types of the built-in kinds, against which expressions are type-checked.

Source: Kubernetes staging/src/k8s.io/apiserver/pkg/cel/common/schemas.go, which derives them from
OpenAPI schemas.
"""

from functools import cache
from typing import Final

from pybernetes.cel import types as cel
from pybernetes.cel.escaping import RESERVED, unescape
from pybernetes.cel.types import CelType

from .types import Field, Scalar, Type

_SCALARS: Final = {
    Scalar.STRING: cel.STRING,
    Scalar.BOOL: cel.BOOL,
    Scalar.INT32: cel.INT,
    Scalar.INT64: cel.INT,
    Scalar.DOUBLE: cel.DOUBLE,
    Scalar.BYTES: cel.BYTES,
}
_SPECIAL: Final = {
    "quantity": cel.STRING,
    "duration": cel.STRING,
    "time": cel.TIMESTAMP,
    "microtime": cel.TIMESTAMP,
    "strings": cel.list_of(cel.STRING),
}
"""CEL types of messages with a custom JSON form; any not listed are dyn."""


@cache
def declare(type_: Type) -> CelType:
    """Return the CEL type of a built-in message; its fields are resolved lazily."""
    if type_.json:
        return _SPECIAL.get(type_.json, cel.DYN)

    def find(escaped: str) -> cel.Field | None:
        """Look up a field by its CEL identifier, in which `a-b` is written `a__dash__b`.

        A reserved word is accepted in both forms: `namespace` and `__namespace__`.
        """
        key = escaped if escaped in RESERVED else unescape(escaped)
        field = type_.fields.get(key) if key is not None else None
        return None if field is None else cel.Field(field.json, _field(field))

    return cel.object_of(type_.name, cache(find))


def _field(field: Field) -> CelType:
    element = _SCALARS[field.scalar] if field.type is None else declare(field.type)
    if field.map:
        return cel.map_of(cel.STRING, element)
    return cel.list_of(element) if field.repeated else element
