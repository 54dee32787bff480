"""The CEL standard library of functions and operators.

`_==_`, `_!=_`, `@in`, `_[_]` and `_[?_]` are here for the checker only; the compiler implements
them.

Source: cel-go common/stdlib/standard.go.
"""

import operator
from collections.abc import Callable
from math import ceil, copysign, inf, isnan, nan
from typing import Any, Final

from . import regex
from .conversions import CONVERSIONS, int64, uint64
from .equality import is_zero
from .errors import EvaluationError
from .overloads import (
    COST_PER_CHARACTER,
    COST_PER_PATTERN_CHARACTER,
    Estimate,
    Library,
    Overload,
    Size,
    traversal_cost,
)
from .times import SECOND, TIMESTAMP_GETTERS, duration, in_zone, timestamp
from .types import (
    BOOL,
    BYTES,
    DOUBLE,
    DURATION,
    INT,
    STRING,
    TIMESTAMP,
    UINT,
    CelType,
    list_of,
    map_of,
    optional_of,
    parameter,
)
from .values import NONE, Duration, Optional, Timestamp

_A: Final = parameter("A")
_B: Final = parameter("B")
_LIST: Final = list_of(_A)
_MAP: Final = map_of(_A, _B)

CostFunction = Callable[..., int]
Estimator = Callable[..., Estimate]


def _binary(
    name: str,
    operand_type: CelType,
    function: Callable[..., Any],
    result: CelType | None = None,
    *,
    cost: int | CostFunction = 1,
    estimate: Estimator | None = None,
) -> Overload:
    """Return a binary operator whose result has the operands' type, unless `result` is given."""
    return Overload(
        name,
        (operand_type, operand_type),
        result or operand_type,
        function,
        cost=cost,
        estimate=estimate,
    )


def _quotient(left: int, right: int) -> int:
    """Divide as Go does, rounding towards zero."""
    if right == 0:
        raise EvaluationError("division by zero")
    magnitude = abs(left) // abs(right)
    return magnitude if (left < 0) == (right < 0) else -magnitude


def _remainder(left: int, right: int) -> int:
    if right == 0:
        raise EvaluationError("modulus by zero")
    return abs(left) % abs(right) * (-1 if left < 0 else 1)


def _divide_doubles(left: float, right: float) -> float:
    """Divide doubles. Dividing by zero gives an infinity or NaN, where Python would raise."""
    if right:
        return left / right
    if not left or isnan(left):
        return nan
    return inf * copysign(1, left) * copysign(1, right)


def _concat_cost(result: Any, left: Any, right: Any) -> int:
    return ceil(len(result) * COST_PER_CHARACTER)


def _concat_estimate(left: Any, right: Any) -> Estimate:
    size = left.size.plus(right.size)
    return Estimate(size.worst_cost(COST_PER_CHARACTER), size)


def _compare_cost(result: bool, left: Any, right: Any) -> int:
    return ceil(min(len(left), len(right)) * COST_PER_CHARACTER)


def _compare_estimate(left: Any, right: Any) -> Estimate:
    return Estimate(Size(0, min(left.size.most, right.size.most)).worst_cost(COST_PER_CHARACTER))


_ARITHMETIC: Final = (
    _binary("_+_", BYTES, operator.add, cost=_concat_cost, estimate=_concat_estimate),
    _binary("_+_", DOUBLE, operator.add),
    _binary("_+_", DURATION, lambda a, b: duration(a.nanoseconds + b.nanoseconds)),
    Overload(
        "_+_",
        (DURATION, TIMESTAMP),
        TIMESTAMP,
        lambda span, moment: timestamp(
            moment.nanoseconds + span.nanoseconds, moment.offset_minutes
        ),
    ),
    Overload(
        "_+_",
        (TIMESTAMP, DURATION),
        TIMESTAMP,
        lambda moment, span: timestamp(
            moment.nanoseconds + span.nanoseconds, moment.offset_minutes
        ),
    ),
    _binary("_+_", INT, lambda a, b: int64(a + b)),
    # Differs from cel-go: concatenation copies the lists, so every 128 items cost one more unit.
    _binary(
        "_+_",
        _LIST,
        operator.add,
        cost=lambda result, left, right: 1 + len(result) // 128,
        estimate=lambda left, right: Estimate(1, left.size.plus(right.size)),
    ),
    _binary("_+_", STRING, operator.add, cost=_concat_cost, estimate=_concat_estimate),
    _binary("_+_", UINT, lambda a, b: uint64(a + b)),
    _binary("_-_", DOUBLE, operator.sub),
    _binary("_-_", DURATION, lambda a, b: duration(a.nanoseconds - b.nanoseconds)),
    _binary("_-_", INT, lambda a, b: int64(a - b)),
    Overload(
        "_-_",
        (TIMESTAMP, DURATION),
        TIMESTAMP,
        lambda moment, span: timestamp(
            moment.nanoseconds - span.nanoseconds, moment.offset_minutes
        ),
    ),
    _binary(
        "_-_", TIMESTAMP, lambda a, b: duration(a.nanoseconds - b.nanoseconds), result=DURATION
    ),
    _binary("_-_", UINT, lambda a, b: uint64(a - b)),
    _binary("_*_", DOUBLE, operator.mul),
    _binary("_*_", INT, lambda a, b: int64(a * b)),
    _binary("_*_", UINT, lambda a, b: uint64(a * b)),
    _binary("_/_", DOUBLE, _divide_doubles),
    _binary("_/_", INT, lambda a, b: int64(_quotient(a, b))),
    _binary("_/_", UINT, lambda a, b: uint64(_quotient(int(a), int(b)))),
    _binary("_%_", INT, _remainder),
    _binary("_%_", UINT, lambda a, b: uint64(_remainder(int(a), int(b)))),
    Overload("-_", (DOUBLE,), DOUBLE, operator.neg),
    Overload("-_", (INT,), INT, lambda a: int64(-a)),
    Overload("!_", (BOOL,), BOOL, operator.not_),
)


def _comparisons(name: str, compare: Callable[[Any, Any], bool]) -> tuple[Overload, ...]:
    """Return the overloads of an operator such as `<`. Numbers of different types may be mixed."""

    def compare_times(left: Timestamp | Duration, right: Timestamp | Duration) -> bool:
        return compare(left.nanoseconds, right.nanoseconds)

    def compare_floats(left: float, right: float) -> bool:
        return compare(float(left), float(right))

    integers = (INT, UINT)
    return (
        _binary(name, BOOL, compare, result=BOOL),
        *(Overload(name, (left, right), BOOL, compare) for left in integers for right in integers),
        *(Overload(name, (left, DOUBLE), BOOL, compare_floats) for left in (*integers, DOUBLE)),
        *(Overload(name, (DOUBLE, right), BOOL, compare_floats) for right in integers),
        _binary(name, STRING, compare, result=BOOL, cost=_compare_cost, estimate=_compare_estimate),
        _binary(name, BYTES, compare, result=BOOL, cost=_compare_cost, estimate=_compare_estimate),
        _binary(name, TIMESTAMP, compare_times, result=BOOL),
        _binary(name, DURATION, compare_times, result=BOOL),
    )


def _implemented_by_compiler(*_: Any) -> None:
    raise AssertionError


_CHECKER_ONLY: Final = (
    *(_binary(name, _A, _implemented_by_compiler, result=BOOL) for name in ("_==_", "_!=_")),
    Overload("@in", (_A, _LIST), BOOL, _implemented_by_compiler),
    Overload("@in", (_A, _MAP), BOOL, _implemented_by_compiler),
    Overload("_[_]", (_LIST, INT), _A, _implemented_by_compiler),
    Overload("_[_]", (_MAP, _A), _B, _implemented_by_compiler),
    Overload("_[_]", (optional_of(_LIST), INT), optional_of(_A), _implemented_by_compiler),
    Overload("_[_]", (optional_of(_MAP), _A), optional_of(_B), _implemented_by_compiler),
    Overload("_[?_]", (_LIST, INT), optional_of(_A), _implemented_by_compiler),
    Overload("_[?_]", (optional_of(_LIST), INT), optional_of(_A), _implemented_by_compiler),
    Overload("_[?_]", (_MAP, _A), optional_of(_B), _implemented_by_compiler),
    Overload("_[?_]", (optional_of(_MAP), _A), optional_of(_B), _implemented_by_compiler),
)


def _contains_cost(result: Any, left: str, right: str) -> int:
    return traversal_cost(left) * traversal_cost(right)


def _contains_estimate(text: Any, part: Any) -> Estimate:
    """Multiply the costs of reading both strings.

    They are Sizes because `product` caps the result.
    """
    text_cost = Size(0, text.size.worst_cost(COST_PER_CHARACTER))
    part_cost = Size(0, part.size.worst_cost(COST_PER_CHARACTER))
    return Estimate(text_cost.product(part_cost).most)


def _match_cost(result: Any, text: str, pattern: str) -> int:
    return ceil((1 + len(text)) * COST_PER_CHARACTER) * traversal_cost(
        pattern, COST_PER_PATTERN_CHARACTER
    )


def _match_estimate(text: Any, pattern: Any) -> Estimate:
    text_cost = Size(0, text.size.plus(Size(1, 1)).worst_cost(COST_PER_CHARACTER))
    pattern_cost = Size(0, pattern.size.worst_cost(COST_PER_PATTERN_CHARACTER))
    return Estimate(text_cost.product(pattern_cost).most)


_STRINGS: Final = (
    Overload(
        "contains",
        (STRING, STRING),
        BOOL,
        operator.contains,
        member=True,
        cost=_contains_cost,
        estimate=_contains_estimate,
    ),
    *(
        Overload(
            name,
            (STRING, STRING),
            BOOL,
            function,
            member=True,
            cost=lambda result, text, part: traversal_cost(text),
            estimate=lambda text, part: Estimate(part.size.worst_cost(COST_PER_CHARACTER)),
        )
        for name, function in (("endsWith", str.endswith), ("startsWith", str.startswith))
    ),
    *(
        Overload(
            "matches",
            (STRING, STRING),
            BOOL,
            regex.matches,
            member=member,
            cost=_match_cost,
            estimate=_match_estimate,
        )
        for member in (False, True)
    ),
    *(
        Overload("size", (operand_type,), INT, len, member=member)
        for operand_type in (BYTES, _LIST, _MAP, STRING)
        for member in (False, True)
    ),
)


def _timestamp_getters(name: str, get_part: Callable[[Any], int]) -> tuple[Overload, ...]:
    """Return a getter such as `getHours`, without and with a time zone argument."""
    return (
        Overload(name, (TIMESTAMP,), INT, lambda moment: get_part(in_zone(moment)), member=True),
        Overload(
            name,
            (TIMESTAMP, STRING),
            INT,
            lambda moment, zone: get_part(in_zone(moment, zone)),
            member=True,
        ),
    )


def _duration_getter(unit: int) -> Callable[[Duration], int]:
    return lambda delta: _quotient(delta.nanoseconds, unit)


def _milliseconds(moment: Timestamp, zone: str = "UTC") -> int:
    in_zone(moment, zone)  # raises for an unknown zone
    return moment.nanoseconds % SECOND // 1_000_000


_TIMES: Final = (
    *(
        overload
        for name, part in TIMESTAMP_GETTERS.items()
        for overload in _timestamp_getters(name, part)
    ),
    Overload("getMilliseconds", (TIMESTAMP,), INT, _milliseconds, member=True),
    Overload("getMilliseconds", (TIMESTAMP, STRING), INT, _milliseconds, member=True),
    Overload("getHours", (DURATION,), INT, _duration_getter(3600 * SECOND), member=True),
    Overload("getMinutes", (DURATION,), INT, _duration_getter(60 * SECOND), member=True),
    Overload("getSeconds", (DURATION,), INT, _duration_getter(SECOND), member=True),
    Overload("getMilliseconds", (DURATION,), INT, _duration_getter(1_000_000), member=True),
)


def _value(option: Optional) -> Any:
    if option.present:
        return option.value
    raise EvaluationError("optional.none() dereference")


def _unwrap(options: list[Optional]) -> list[Any]:
    return [option.value for option in options if option.present]


def _unwrap_cost(result: Any, options: list[Optional]) -> int:
    return 1 + len(options)


_OPTION: Final = optional_of(_A)
_OPTIONALS: Final = (
    Overload("optional.of", (_A,), _OPTION, Optional),
    Overload(
        "optional.ofNonZeroValue",
        (_A,),
        _OPTION,
        lambda value: NONE if is_zero(value) else Optional(value),
    ),
    Overload("optional.none", (), _OPTION, lambda: NONE),
    Overload("value", (_OPTION,), _A, _value, member=True),
    Overload("hasValue", (_OPTION,), BOOL, lambda option: option.present, member=True),
    Overload("or", (_OPTION, _OPTION), _OPTION, _implemented_by_compiler, member=True),
    Overload("orValue", (_OPTION, _A), _A, _implemented_by_compiler, member=True),
    Overload(
        "first", (_LIST,), _OPTION, lambda items: Optional(items[0]) if items else NONE, member=True
    ),
    Overload(
        "last", (_LIST,), _OPTION, lambda items: Optional(items[-1]) if items else NONE, member=True
    ),
    Overload("optional.unwrap", (list_of(_OPTION),), _LIST, _unwrap, cost=_unwrap_cost),
    Overload("unwrapOpt", (list_of(_OPTION),), _LIST, _unwrap, member=True, cost=_unwrap_cost),
)

STANDARD: Final = Library(
    (
        *_CHECKER_ONLY,
        *_ARITHMETIC,
        *_comparisons("_<_", operator.lt),
        *_comparisons("_<=_", operator.le),
        *_comparisons("_>_", operator.gt),
        *_comparisons("_>=_", operator.ge),
        *_STRINGS,
        *CONVERSIONS,
        *_TIMES,
        *_OPTIONALS,
    )
)
