"""The CEL abstract syntax tree (AST). The parser builds it and the checker adds types.

`at` is the offset of the character that error messages point at.
"""

from typing import Any

from pybernetes.primitives.dataclass import dataclass

from .overloads import Overload
from .types import ERROR, CelType


@dataclass(slots=True, eq=False, kw_only=True)
class Node:
    """The base class of AST nodes."""

    at: int
    type: CelType = ERROR
    """The expression's type. ERROR is a placeholder until the checker has run."""


@dataclass(slots=True, eq=False, kw_only=True)
class Literal(Node):
    """A literal such as `1`, `'a'` or `true`. Its type is known from the start."""

    value: Any


@dataclass(slots=True, eq=False, kw_only=True)
class Name(Node):
    """A variable, a constant or a type."""

    name: str


@dataclass(slots=True, eq=False, kw_only=True)
class Select(Node):
    """A field selection: `a.b`, `a.?b` if `optional`, or `has(a.b)` if `is_has`."""

    operand: Node
    field: str
    optional: bool = False
    is_has: bool = False
    key: str = ""
    """The field's key in the JSON tree."""


@dataclass(slots=True, eq=False, kw_only=True)
class Call(Node):
    """A function or an operator: `f(a)`, `a.f()`, `a + b` as `_+_`."""

    function: str
    arguments: list[Node]
    """The call arguments, starting with the receiver if there is one."""
    member: bool = False
    """Whether the call is written with a receiver, as in `a.f()`."""
    overloads: tuple[Overload, ...] = ()
    """The candidate overloads; if there are several, one is selected at run time."""


@dataclass(slots=True, eq=False, kw_only=True)
class Logic(Node):
    """A chain of one logical operator: `a && b && c`, or the same with `||`."""

    is_or: bool
    terms: list[Node]


@dataclass(slots=True, eq=False, kw_only=True)
class Conditional(Node):
    """A conditional: `condition ? if_true : if_false`."""

    condition: Node
    if_true: Node
    if_false: Node


class Entry:
    """An item of a list, an entry of a map or a field of an object; `?` makes it optional.

    `key` is None in a list, the key's Node in a map, and the field's name in an object.
    """

    __slots__ = ("at", "key", "optional", "value")

    def __init__(self, at: int, key: Any, value: Node, *, optional: bool) -> None:
        self.at = at
        self.key = key
        self.value = value
        self.optional = optional


@dataclass(slots=True, eq=False, kw_only=True)
class List(Node):
    """A list literal: `[1, ?b]`."""

    items: list[Entry]


@dataclass(slots=True, eq=False, kw_only=True)
class Map(Node):
    """A map literal: `{'a': 1, ?'b': c}`."""

    entries: list[Entry]


@dataclass(slots=True, eq=False, kw_only=True)
class NewObject(Node):
    """An object construction: `Object.spec{replicas: 3}`."""

    name: str
    fields: list[Entry]


@dataclass(slots=True, eq=False, kw_only=True)
class Loop(Node):
    """A comprehension macro over a list or map, such as `all`, `map` or `filter`."""

    macro: str
    collection: Node
    """The list or map to iterate over."""
    names: tuple[str, ...]
    """One variable for items or keys, or two: index and item, or key and value."""
    condition: Node | None
    """The condition of `all`, `exists`, `exists_one` and `filter`; the filter of the others."""
    transform: Node | None = None
    """The transform of each item, for macros that produce a list or map."""


@dataclass(slots=True, eq=False, kw_only=True)
class Bind(Node):
    """`cel.bind(name, value, body)`, or `value.optMap(name, body)` if `optional`."""

    name: str
    value: Node
    body: Node
    optional: bool = False
    is_flat: bool = False
    """Whether the body's result is already an optional, as in `optFlatMap`."""
