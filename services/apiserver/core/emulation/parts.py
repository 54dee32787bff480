"""Finds the parts of an object that have certain types, such as all its containers."""

from collections import defaultdict
from collections.abc import Iterable, Iterator
from typing import Any

from pybernetes.machinery.resource import Json
from pybernetes.schema.normalise import SCHEMA_OR
from pybernetes.schema.types import Field, Type, Types


class Parts:
    """Walks only the fields that lead to one of the wanted types."""

    def __init__(self, types: Types, wanted: Iterable[str]) -> None:
        parents: dict[str, list[tuple[str, Field, str]]] = defaultdict(list)
        for type_ in types:
            for field in type_.fields.values():
                if field.type is not None:
                    child = _object_type(field.type)
                    parents[child].append((type_.name, field, child))
        self._wanted = frozenset(wanted)
        self._fields: dict[str, list[tuple[Field, str]]] = defaultdict(list)
        reached = list(self._wanted)
        for name in reached:
            for parent, field, child in parents.pop(name, ()):
                self._fields[parent].append((field, child))
                reached.append(parent)

    def of(self, name: str, value: Any, path: str = "") -> Iterator[tuple[str, Json, str]]:
        """Yield (type name, part, path), parents first, for a value whose type has this name."""
        if isinstance(value, list):
            for index, item in enumerate(value):
                yield from self.of(name, item, f"{path}[{index}]")
        if not isinstance(value, dict):
            return
        if name in self._wanted:
            yield name, value, path
        for field, child in self._fields.get(name, ()):
            if member := value.get(field.json):
                below = f"{path}.{field.json}" if path else field.json
                for key, item in member.items() if field.map else ():
                    yield from self.of(child, item, f"{below}[{key}]")
                if not field.map:
                    yield from self.of(child, member, below)


def _object_type(type_: Type) -> str:
    """Return the name of the type that a JSON object has in a field of this type."""
    if type_.json.startswith(SCHEMA_OR):
        return next(field.type.name for field in type_.own_fields if field.type is not None)
    return type_.name
