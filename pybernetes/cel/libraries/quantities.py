"""The CEL quantity library: `quantity('1.5Gi').isLessThan(quantity('2G'))`.

Source: Kubernetes staging/src/k8s.io/apiserver/pkg/cel/library/quantity.go.
"""

from collections.abc import Callable
from decimal import Decimal
from typing import ClassVar, Final

from pybernetes.primitives.dataclass import dataclass

from ...machinery import quantity as quantities
from ..errors import EvaluationError
from ..overloads import Library, Overload
from ..types import BOOL, DOUBLE, INT, STRING, CelType, opaque
from .costs import read_cost, read_estimate

QUANTITY: Final = opaque("kubernetes.Quantity")

_INT_MIN = -(1 << 63)
_INT_MAX = (1 << 63) - 1


@dataclass(frozen=True, slots=True)
class Quantity:
    """A resource quantity; equality compares amounts, not their notation."""

    cel_type: ClassVar[CelType] = QUANTITY

    amount: Decimal
    is_whole: bool
    """Whether Kubernetes would store it as an integer, which depends on its notation."""

    def __eq__(self, other: object) -> bool:
        return isinstance(other, Quantity) and self.amount == other.amount

    def __hash__(self) -> int:
        return hash(self.amount)


def parse(text: str) -> Quantity:
    """Parse a quantity."""
    try:
        return Quantity(quantities.parse(text), quantities.is_whole(text))
    except ValueError as error:
        raise EvaluationError(str(error)) from None


def is_quantity(text: str) -> bool:
    """Return whether a string is a valid quantity."""
    try:
        quantities.parse(text)
    except ValueError:
        return False
    return True


def is_integer(quantity: Quantity) -> bool:
    """Return whether `asInteger` would succeed."""
    return quantity.is_whole and _INT_MIN <= quantity.amount <= _INT_MAX


def as_integer(quantity: Quantity) -> int:
    """Return the amount as an integer."""
    if not is_integer(quantity):
        raise EvaluationError("cannot convert value to integer")
    return int(quantity.amount)


def sign(quantity: Quantity) -> int:
    """Return 1, 0 or -1."""
    return (quantity.amount > 0) - (quantity.amount < 0)


def compare(left: Quantity, right: Quantity) -> int:
    """Return 1 if the first is greater, -1 if the second is, else 0."""
    return (left.amount > right.amount) - (left.amount < right.amount)


def add(left: Quantity, right: Quantity | int) -> Quantity:
    """Return the sum."""
    other = _quantity(right)
    return Quantity(left.amount + other.amount, left.is_whole and other.is_whole)


def subtract(left: Quantity, right: Quantity | int) -> Quantity:
    """Return the difference."""
    other = _quantity(right)
    return Quantity(left.amount - other.amount, left.is_whole and other.is_whole)


def _quantity(value: Quantity | int) -> Quantity:
    return value if isinstance(value, Quantity) else Quantity(Decimal(value), is_whole=True)


def _member(
    name: str, result: CelType, function: Callable[..., object], *argument_types: CelType
) -> Overload:
    """Declare a CEL method that is called on a quantity, as in `q.add(1)`."""
    return Overload(name, (QUANTITY, *argument_types), result, function, member=True)


QUANTITIES: Final = Library(
    (
        Overload("quantity", (STRING,), QUANTITY, parse, cost=read_cost, estimate=read_estimate),
        Overload(
            "isQuantity", (STRING,), BOOL, is_quantity, cost=read_cost, estimate=read_estimate
        ),
        Overload("sign", (QUANTITY,), INT, sign),
        _member("isGreaterThan", BOOL, lambda left, right: left.amount > right.amount, QUANTITY),
        _member("isLessThan", BOOL, lambda left, right: left.amount < right.amount, QUANTITY),
        _member("compareTo", INT, compare, QUANTITY),
        _member("asApproximateFloat", DOUBLE, lambda quantity: float(quantity.amount)),
        _member("asInteger", INT, as_integer),
        _member("isInteger", BOOL, is_integer),
        _member("add", QUANTITY, add, QUANTITY),
        _member("add", QUANTITY, add, INT),
        _member("sub", QUANTITY, subtract, QUANTITY),
        _member("sub", QUANTITY, subtract, INT),
    ),
    types=(QUANTITY,),
)
