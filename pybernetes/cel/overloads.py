"""Function overloads, the building blocks of CEL libraries.

One overload, and a library of it:

    TRIM = Overload(
        "trim", (STRING,), STRING, str.strip, member=True,
        cost=lambda result, text: traversal_cost(text),
        estimate=lambda text: Estimate(text.size.worst_cost(0.1), text.size),
    )
    STRINGS = Library((TRIM,))

The implementation, here `str.strip`, gets plain Python values, starting with the receiver. It
reports a failure by raising `EvaluationError`.

Kubernetes limits the work of an expression in abstract cost units. `cost` is charged when the call
runs. `estimate` predicts the worst case from the arguments' possible sizes, without running it:
above, 0.1 units per character, and a result of the same size range as the input.
"""

from collections.abc import Callable, Mapping
from dataclasses import field
from math import ceil
from typing import Any, Final, NamedTuple, Protocol

from pybernetes.primitives.dataclass import dataclass

from .types import CelType

UNBOUNDED: Final = (1 << 64) - 1
"""The largest uint64. As a cost or a size, it means that no limit is known."""
COST_PER_CHARACTER: Final = 0.1
"""The cost of reading one character of a string."""
COST_PER_PATTERN_CHARACTER: Final = 0.25
"""The matching cost factor per character of a regular expression."""
LIST_CREATE_COST: Final = 10
MAP_CREATE_COST: Final = 30
OBJECT_CREATE_COST: Final = 40


class Size(NamedTuple):
    """The range of sizes that a value can have, capped at UNBOUNDED."""

    least: int
    most: int

    def plus(self, other: Size) -> Size:
        """Add both bounds."""
        return Size(bounded(self.least + other.least), bounded(self.most + other.most))

    def product(self, other: Size) -> Size:
        """Multiply both bounds."""
        return Size(bounded(self.least * other.least), bounded(self.most * other.most))

    def union(self, other: Size) -> Size:
        """Return the smallest range that contains both."""
        return Size(min(self.least, other.least), max(self.most, other.most))

    def worst_cost(self, factor: float) -> int:
        """Return the worst-case cost at `factor` per unit of size."""
        return ceil_multiply(self.most, factor)


UNKNOWN_SIZE: Final = Size(0, UNBOUNDED)


def bounded(cost: int) -> int:
    """Cap a cost or size at UNBOUNDED."""
    return cost if cost < UNBOUNDED else UNBOUNDED


def ceil_multiply(number: int, factor: float) -> int:
    """Return `number * factor`, rounded up and capped at UNBOUNDED."""
    return bounded(ceil(number * factor))


def traversal_cost(value: Any, factor: float = COST_PER_CHARACTER) -> int:
    """Return the actual cost of reading a string, bytes, a list or a map once."""
    return ceil(len(value) * factor)


class Argument(Protocol):
    """The static information about an argument, for cost estimation."""

    @property
    def type(self) -> CelType:
        """The argument's type."""

    @property
    def size(self) -> Size:
        """The argument's size in characters, bytes, items or entries."""

    @property
    def item(self) -> Argument | None:
        """The same information about the items of a list; None for other arguments."""

    @property
    def literal(self) -> Any:
        """The value if the argument is a literal, else None."""


class Estimate(NamedTuple):
    """The worst-case cost of a call, excluding its arguments, and the size of its result."""

    cost: int
    size: Size | None = None


@dataclass(frozen=True, slots=True, eq=False)
class Overload:
    """One signature of a function, with its implementation and cost."""

    name: str
    parameters: tuple[CelType, ...]
    """The parameter types; for a member function such as `"a".trim()`, the receiver is first."""
    result: CelType
    function: Callable[..., Any]
    member: bool = False
    """Whether the function is called as a method of its first argument."""
    cost: int | Callable[..., int] = 1
    """The actual cost: a number, or a function of the result and the arguments."""
    estimate: Callable[..., Estimate] | None = None
    """The worst-case cost estimator, called with one `Argument` per parameter.

    If it is None, the estimate is `cost` where that is a number, and 1 otherwise.
    """


@dataclass(frozen=True, slots=True, eq=False)
class Library:
    """A set of related functions, constants and types."""

    overloads: tuple[Overload, ...] = ()
    constants: Mapping[str, tuple[CelType, Any]] = field(default_factory=dict)
    types: tuple[CelType, ...] = ()
    """Types that expressions can name: `type(x) == kubernetes.Quantity`."""
    find_type: Callable[[str], CelType | None] | None = None
    """Finds object types that expressions can construct: `Object.spec{replicas: 3}`."""
    macros: frozenset[str] = frozenset()
    """Optional macros that the library enables, such as `cel.bind`."""


BINDINGS: Final = Library(macros=frozenset(("cel.bind",)))
"""`cel.bind(name, value, expression)`, which Kubernetes enables in DRA device selectors."""
