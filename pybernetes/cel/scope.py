"""The variables, constants, types and functions that are in scope for a CEL expression."""

from collections.abc import Callable, Iterable, Mapping
from typing import Any, Final

from . import types
from .overloads import Library, Overload
from .types import CelType

_BASIC: Final = {
    "bool": types.BOOL,
    "int": types.INT,
    "uint": types.UINT,
    "double": types.DOUBLE,
    "string": types.STRING,
    "bytes": types.BYTES,
    "null_type": types.NULL,
    "type": types.TYPE,
    "list": types.LIST,
    "map": types.MAP,
    "optional_type": types.optional_of(types.DYN),
    "google.protobuf.Timestamp": types.TIMESTAMP,
    "google.protobuf.Duration": types.DURATION,
}


class Functions:
    """The functions, constants, types and macros that a list of CEL libraries declares.

    All environments with the same libraries share one instance.
    """

    def __init__(self, libraries: Iterable[Library]) -> None:
        self.overloads: dict[str, tuple[Overload, ...]] = {}
        self.constants: dict[str, tuple[CelType, Any]] = {
            name: (types.type_of(kind), kind) for name, kind in _BASIC.items()
        }
        """The type and the value of each constant. The name of a type is a constant too."""
        self.finders: list[Callable[[str], CelType | None]] = []
        """The libraries' functions that find an object type by name."""
        self.macros: set[str] = set()
        for library in libraries:
            for overload in library.overloads:
                self.overloads[overload.name] = (*self.overloads.get(overload.name, ()), overload)
            self.constants |= library.constants
            self.constants |= {kind.name: (types.type_of(kind), kind) for kind in library.types}
            self.macros |= library.macros
            if library.find_type:
                self.finders.append(library.find_type)


class Scope:
    """The names that one expression can reference."""

    def __init__(self, functions: Functions, variables: Mapping[str, CelType]) -> None:
        self.functions = functions
        self.overloads = functions.overloads
        self.variables = variables

    def named(self, name: str) -> CelType | None:
        """Return the type of a variable or constant; the name `int` has type `type(int)`."""
        if (variable := self.variables.get(name)) is not None:
            return variable
        if (constant := self.functions.constants.get(name)) is not None:
            constant_type, _ = constant
            return constant_type
        object_type = self.object_type(name)
        return types.type_of(object_type) if object_type else None

    def constant(self, name: str) -> tuple[CelType, Any] | None:
        """Return a constant's type and value; None if the name is unknown or is a variable."""
        if name in self.variables:
            return None
        if constant := self.functions.constants.get(name):
            return constant
        object_type = self.object_type(name)
        return (types.type_of(object_type), object_type) if object_type else None

    def object_type(self, name: str) -> CelType | None:
        """Return an object type that expressions can construct."""
        for find in self.functions.finders:
            if cel_type := find(name):
                return cel_type
        return None
