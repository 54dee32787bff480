"""Calls of functions and operators at run time."""

from collections.abc import Callable
from functools import partial
from math import ceil
from operator import eq
from typing import Any, Final

from . import schematic
from .access import Frame, Run
from .equality import Spend, contains, has_key
from .errors import CostExceeded, EvaluationError
from .overloads import TRAVERSAL, Overload
from .tree import Call, Literal
from .types import CelType
from .values import Optional, is_of, type_of

_NUMBERS: Final = frozenset(("int", "uint", "double"))
_SCALARS: Final = _NUMBERS | {"bool", "timestamp", "duration"}
_HASHED: Final = frozenset(("int", "string"))
_SHORT: Final = 10
"""Strings up to this length cost 1 to compare."""
_ANY: Final = ("dyn", "parameter")
_CONTAINERS: Final = frozenset((list, dict))


def spender(frame: Frame) -> Spend:
    """Return a function that charges costs to a frame's budget."""

    def spend(cost: int) -> None:
        if (left := frame[0] - cost) < 0:
            raise CostExceeded
        frame[0] = left

    return spend


def _size(value: Any) -> int:
    if type(value) is Optional and value.present:
        return _size(value.value)
    try:
        return len(value)
    except TypeError:
        return 1


def call(node: Call, runs: list[Run]) -> tuple[Run, int]:
    """Compile a function call; return its closure and its constant cost, or 0."""
    actual = [argument.type for argument in node.arguments]
    if node.function == "_+_" and (keys := node.arguments[0].type.keys) is not None:
        merge = partial(schematic.merged, keys)
        return _counted(merge, lambda result, one, other: 1 + len(result) // 16, runs), 0
    if len(node.overloads) == 1 and all(
        map(_matches_statically, actual, node.overloads[0].parameters)
    ):
        overload = node.overloads[0]
        if isinstance(overload.cost, int):
            return _plain(overload.function, runs), overload.cost
        return _counted(overload.function, overload.cost, runs), 0
    return _dynamic_dispatch(node.overloads, runs), 0


def _matches_statically(actual: CelType, expected: CelType) -> bool:
    """Return whether a type statically matches a parameter, needing no run-time check."""
    if expected.kind in ("dyn", "parameter"):
        return True
    if actual.kind != expected.kind:
        return False
    return all(map(_matches_statically, actual.parameters, expected.parameters))


def _plain(function: Callable[..., Any], runs: list[Run]) -> Run:
    match runs:
        case [only]:
            return lambda frame: function(only(frame))
        case [one, other]:
            return lambda frame: function(one(frame), other(frame))
    return lambda frame: function(*[run(frame) for run in runs])


def _counted(function: Callable[..., Any], cost_of: Callable[..., int], runs: list[Run]) -> Run:
    def run(frame: Frame) -> Any:
        values = [run(frame) for run in runs]
        result = function(*values)
        if (left := frame[0] - cost_of(result, *values)) < 0:
            raise CostExceeded
        frame[0] = left
        return result

    return run


def _dynamic_dispatch(overloads: tuple[Overload, ...], runs: list[Run]) -> Run:
    """Return a closure that selects the overload at run time."""
    cache: dict[tuple[type, ...], Overload] = {}

    def run(frame: Frame) -> Any:
        values = [run(frame) for run in runs]
        kinds = (*map(type, values),)
        if (implementation := cache.get(kinds)) is None:
            implementation = _matching_overload(overloads, values)
            if _CONTAINERS.isdisjoint(kinds):
                cache[kinds] = implementation
        result = implementation.function(*values)
        cost_of = implementation.cost
        if (
            left := frame[0] - (cost_of if isinstance(cost_of, int) else cost_of(result, *values))
        ) < 0:
            raise CostExceeded
        frame[0] = left
        return result

    return run


def _matching_overload(overloads: tuple[Overload, ...], values: list[Any]) -> Overload:
    """Return the overload that matches the values, falling back to ignoring element types."""
    for overload in overloads:
        if all(map(is_of, values, overload.parameters)):
            return overload
    kinds = [type_of(value).kind for value in values]
    for overload in overloads:
        expected = [parameter.kind for parameter in overload.parameters]
        if all(
            kind == expected_kind or expected_kind in _ANY
            for kind, expected_kind in zip(kinds, expected, strict=True)
        ):
            return overload
    raise EvaluationError("no such overload")


def equality(node: Call, runs: list[Run]) -> tuple[Run, int]:
    """Compile `==` or `!=`; return its closure and its constant cost, or 0."""
    one, other = runs
    kind = node.arguments[0].type
    left, right = (argument.type.kind for argument in node.arguments)
    is_equal = node.function == "_==_"
    if (left == right and left in _SCALARS) or {left, right} <= _NUMBERS:
        if is_equal:
            return lambda frame: eq(one(frame), other(frame)), 1
        return lambda frame: one(frame) != other(frame), 1
    if left == right == "string" and any(map(_is_short, node.arguments)):
        if is_equal:
            return lambda frame: one(frame) == other(frame), 1
        return lambda frame: one(frame) != other(frame), 1

    def run(frame: Frame) -> bool:
        value = one(frame)
        match = other(frame)
        spend = spender(frame)
        spend(ceil(min(_size(value), _size(match)) * TRAVERSAL))
        return schematic.same(kind, value, match, spend) is is_equal

    return run, 0


def _is_short(node: object) -> bool:
    return isinstance(node, Literal) and 0 < len(node.value) <= _SHORT


def membership(node: Call, runs: list[Run], *, constant: bool) -> tuple[Run, int]:
    """Compile `a in b`; return its closure and its constant cost, or 0."""
    one, other = runs
    value, within = (argument.type for argument in node.arguments)
    of_same = within.kind == "list" and within.parameters[0].kind == value.kind
    if constant and of_same and value.kind in _HASHED:
        members = frozenset(other([0]))
        return lambda frame: one(frame) in members, 0

    if of_same and value.kind == "string":

        def listed(frame: Frame) -> bool:
            needle = one(frame)
            container = other(frame)
            spender(frame)(len(container))
            return needle in container

        return listed, 0

    def run(frame: Frame) -> bool:
        needle = one(frame)
        container = other(frame)
        spend = spender(frame)
        if type(container) is not list:
            spend(1)
            if type(container) is dict:
                return has_key(container, needle)
            raise EvaluationError("no such overload")
        spend(len(container))
        return contains(container, needle, spend)

    return run, 0
