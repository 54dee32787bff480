"""Compiles CEL's function calls and operators into closures, for `compiler.py`.

A constant cost is returned to the compiler, which adds it up; a cost that depends on the values is
charged to the frame at run time.
"""

from collections.abc import Callable
from functools import partial
from math import ceil
from typing import Any, Final

from . import schematic
from .access import Frame, Run
from .equality import Spend, contains, has_key
from .errors import CostExceeded, EvaluationError
from .overloads import COST_PER_CHARACTER, Overload
from .tree import Call, Literal
from .types import CelType
from .values import Optional, is_of, type_of

_NUMBER_KINDS: Final = frozenset(("int", "uint", "double"))
_SCALAR_KINDS: Final = _NUMBER_KINDS | {"bool", "timestamp", "duration"}
_SET_ITEM_KINDS: Final = frozenset(("int", "string"))
"""The item kinds for which `in` turns a constant list into a Python set."""
_SHORT_STRING_MAX: Final = 10
"""Strings up to this length cost 1 to compare."""
_ANY_KINDS: Final = ("dyn", "parameter")
"""The kinds of parameter type that accept any value: `dyn`, and a type variable."""
_CONTAINERS: Final = frozenset((list, dict))


def spender(frame: Frame) -> Spend:
    """Return a function that charges costs to a frame's budget."""

    def spend(cost: int) -> None:
        remaining = frame[0] - cost
        if remaining < 0:
            raise CostExceeded
        frame[0] = remaining

    return spend


def _size(value: Any) -> int:
    if type(value) is Optional and value.present:
        return _size(value.value)
    try:
        return len(value)
    except TypeError:
        return 1


def call(node: Call, argument_runs: list[Run]) -> tuple[Run, int]:
    """Compile a function call; return its closure and its constant cost, or 0."""
    argument_types = [argument.type for argument in node.arguments]
    if node.function == "_+_" and argument_types[0].keys is not None:  # a list of type set or map
        merge = partial(schematic.merged, argument_types[0].keys)
        return _call_and_charge(merge, _merge_cost, argument_runs), 0
    overload = node.overloads[0] if len(node.overloads) == 1 else None
    if overload and all(map(_matches_statically, argument_types, overload.parameters)):
        if isinstance(overload.cost, int):
            return _call_without_charge(overload.function, argument_runs), overload.cost
        return _call_and_charge(overload.function, overload.cost, argument_runs), 0
    return _dynamic_dispatch(node.overloads, argument_runs), 0


def _merge_cost(result: list[Any], _left: Any, _right: Any) -> int:
    """Merging costs 1, plus 1 for every 16 items of the result."""
    return 1 + len(result) // 16


def _matches_statically(actual: CelType, expected: CelType) -> bool:
    """Return whether a type statically matches a parameter, needing no run-time check."""
    if expected.kind in _ANY_KINDS:
        return True
    if actual.kind != expected.kind:
        return False
    return all(map(_matches_statically, actual.parameters, expected.parameters))


def _call_without_charge(function: Callable[..., Any], argument_runs: list[Run]) -> Run:
    match argument_runs:
        case [only]:
            return lambda frame: function(only(frame))
        case [first, second]:
            return lambda frame: function(first(frame), second(frame))
    return lambda frame: function(*[run(frame) for run in argument_runs])


def _call_and_charge(
    function: Callable[..., Any], cost_of: Callable[..., int], argument_runs: list[Run]
) -> Run:
    def run(frame: Frame) -> Any:
        values = [run_argument(frame) for run_argument in argument_runs]
        result = function(*values)
        remaining = frame[0] - cost_of(result, *values)
        if remaining < 0:
            raise CostExceeded
        frame[0] = remaining
        return result

    return run


def _dynamic_dispatch(overloads: tuple[Overload, ...], argument_runs: list[Run]) -> Run:
    """Return a closure that selects the overload at run time."""
    cache: dict[tuple[type, ...], Overload] = {}

    def run(frame: Frame) -> Any:
        values = [run_argument(frame) for run_argument in argument_runs]
        python_types = (*map(type, values),)
        if (overload := cache.get(python_types)) is None:
            overload = _matching_overload(overloads, values)
            # For a list or a map, the choice also depends on the elements.
            if _CONTAINERS.isdisjoint(python_types):
                cache[python_types] = overload
        result = overload.function(*values)
        cost = overload.cost
        if not isinstance(cost, int):
            cost = cost(result, *values)
        remaining = frame[0] - cost
        if remaining < 0:
            raise CostExceeded
        frame[0] = remaining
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
            kind == expected_kind or expected_kind in _ANY_KINDS
            for kind, expected_kind in zip(kinds, expected, strict=True)
        ):
            return overload
    raise EvaluationError("no such overload")


def equality(node: Call, argument_runs: list[Run]) -> tuple[Run, int]:
    """Compile `==` or `!=`; return its closure and its constant cost, or 0."""
    run_left, run_right = argument_runs
    left_type = node.arguments[0].type
    left_kind, right_kind = (argument.type.kind for argument in node.arguments)
    result_if_same = node.function == "_==_"  # False for `!=`
    are_scalars = left_kind == right_kind and left_kind in _SCALAR_KINDS
    are_numbers = {left_kind, right_kind} <= _NUMBER_KINDS
    has_short_string = left_kind == right_kind == "string" and any(
        map(_is_short_literal, node.arguments)
    )
    if are_scalars or are_numbers or has_short_string:
        if result_if_same:
            return lambda frame: run_left(frame) == run_right(frame), 1
        return lambda frame: run_left(frame) != run_right(frame), 1

    def run(frame: Frame) -> bool:
        left = run_left(frame)
        right = run_right(frame)
        spend = spender(frame)
        # A comparison ends with the shorter value.
        spend(ceil(min(_size(left), _size(right)) * COST_PER_CHARACTER))
        return schematic.same(left_type, left, right, spend) is result_if_same

    return run, 0


def _is_short_literal(node: object) -> bool:
    return isinstance(node, Literal) and 0 < len(node.value) <= _SHORT_STRING_MAX


def membership(
    node: Call, argument_runs: list[Run], *, is_container_constant: bool
) -> tuple[Run, int]:
    """Compile `a in b`; return its closure and its constant cost, or 0.

    A constant `b` is evaluated now. That costs nothing, so the frame `[0]`, which has no budget, is
    enough.
    """
    run_needle, run_container = argument_runs
    needle_type, container_type = (argument.type for argument in node.arguments)
    is_list_of_same_kind = (
        container_type.kind == "list" and container_type.parameters[0].kind == needle_type.kind
    )
    if is_container_constant and is_list_of_same_kind and needle_type.kind in _SET_ITEM_KINDS:
        members = frozenset(run_container([0]))
        return lambda frame: run_needle(frame) in members, 0

    if is_list_of_same_kind and needle_type.kind == "string":

        def in_strings(frame: Frame) -> bool:
            needle = run_needle(frame)
            container = run_container(frame)
            spend = spender(frame)
            spend(len(container))
            return needle in container

        return in_strings, 0

    def run(frame: Frame) -> bool:
        needle = run_needle(frame)
        container = run_container(frame)
        spend = spender(frame)
        if type(container) is not list:
            spend(1)
            if type(container) is dict:
                return has_key(container, needle)
            raise EvaluationError("no such overload")
        spend(len(container))
        return contains(container, needle, spend)

    return run, 0
