"""Function overloads, the building blocks of CEL libraries.

One overload, and a library of it:

    TRIM = Overload(
        "trim", (STRING,), STRING, str.strip, member=True,
        cost=lambda result, text: traversal(text),
        estimate=lambda text: Estimate(text.size.times(0.1), text.size),
    )
    STRINGS = Library((TRIM,))

`function` gets plain values of the declared types (`values.py` has those that Python lacks), the
receiver first, and raises `EvaluationError`.
"""

from collections.abc import Callable, Mapping
from dataclasses import field
from math import ceil
from typing import Any, Final, NamedTuple, Protocol

from ..machinery.dataclass import dataclass
from .types import CelType

UNBOUNDED: Final = (1 << 64) - 1
TRAVERSAL: Final = 0.1
"""The cost of reading one character of a string."""
PATTERN: Final = 0.25
"""What each character of a regular expression multiplies the cost of matching by."""


class Size(NamedTuple):
    """The least and the greatest size that a value can have. Nothing exceeds UNBOUNDED."""

    least: int
    most: int

    def plus(self, other: "Size") -> "Size":
        """Add both bounds."""
        return Size(bounded(self.least + other.least), bounded(self.most + other.most))

    def product(self, other: "Size") -> "Size":
        """Multiply both bounds."""
        return Size(bounded(self.least * other.least), bounded(self.most * other.most))

    def union(self, other: "Size") -> "Size":
        """Return what holds for a value that has either size."""
        return Size(min(self.least, other.least), max(self.most, other.most))

    def times(self, factor: float) -> int:
        """Return the highest cost of a function that costs so much for each unit of this size."""
        return scaled(self.most, factor)


UNKNOWN: Final = Size(0, UNBOUNDED)


def bounded(cost: int) -> int:
    """Return a cost or size, or the greatest one if it is greater."""
    return cost if cost < UNBOUNDED else UNBOUNDED


def scaled(number: int, factor: float) -> int:
    """Return a multiple, rounded up."""
    return bounded(ceil(number * factor))


def traversal(value: Any, factor: float = TRAVERSAL) -> int:
    """Return the actual cost of reading a string, bytes, a list or a map once."""
    return ceil(len(value) * factor)


class Argument(Protocol):
    """What is known of an argument before the expression runs."""

    @property
    def type(self) -> CelType:
        """Its type."""

    @property
    def size(self) -> Size:
        """Its size: characters, bytes, items or entries."""

    @property
    def item(self) -> "Argument | None":
        """What is known of each item, if this is a list."""

    @property
    def literal(self) -> Any:
        """The value, if the expression spells it out, or None."""


class Estimate(NamedTuple):
    """The highest cost of a call, without that of its arguments, and the size of its result."""

    cost: int
    size: Size | None = None


@dataclass(frozen=True, slots=True, eq=False)
class Overload:
    """One function for one list of types."""

    name: str
    parameters: tuple[CelType, ...]
    """The receiver first, if it is a member: `"a".trim()`."""
    result: CelType
    function: Callable[..., Any]
    member: bool = False
    cost: int | Callable[..., int] = 1
    """The actual cost: a number, or a function of the result and the arguments."""
    estimate: Callable[..., Estimate] | None = None
    """The worst case: a function of an `Argument` for each parameter. Without it: `cost`, or 1."""


@dataclass(frozen=True, slots=True, eq=False)
class Library:
    """Functions, constants and types that belong together."""

    overloads: tuple[Overload, ...] = ()
    constants: Mapping[str, tuple[CelType, Any]] = field(default_factory=dict)
    types: tuple[CelType, ...] = ()
    """Types that expressions can name: `type(x) == kubernetes.Quantity`."""
    find_type: Callable[[str], CelType | None] | None = None
    """Finds object types that expressions can make: `Object.spec{replicas: 3}`."""
    macros: frozenset[str] = frozenset()
    """Macros that not all expressions have: `cel.bind`."""


BINDINGS: Final = Library(macros=frozenset(("cel.bind",)))
"""`cel.bind(name, value, expression)`, which Kubernetes has where devices are selected."""
