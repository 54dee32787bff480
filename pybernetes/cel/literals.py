"""Checks the literals of a CEL expression at compile time, such as `[1, "a"]` or `duration("x")`.

Source: cel-go cel/validator.go.
"""

from collections.abc import Callable, Iterable
from typing import Any, Final

from . import regex
from .errors import EvaluationError, PatternError
from .issues import Issues
from .times import SECOND, parse_duration, parse_timestamp, timestamp
from .tree import Call, List, Literal, Map, Node

_CHECKS: Final[dict[str, Callable[[Any], object]]] = {
    "duration": lambda value: isinstance(value, int) or parse_duration(value),
    "timestamp": lambda value: (
        timestamp(value * SECOND) if isinstance(value, int) else parse_timestamp(value)
    ),
    "matches": regex.compiled,
    "find": regex.compiled,
    "findAll": regex.compiled,
}
"""For each CEL function, a check that raises EvaluationError for an invalid literal argument.

What a check returns is ignored. Every integer is a valid duration.
"""
_CHECKED_LATE: Final = frozenset(("find", "findAll"))
"""Functions whose patterns cel-go checks only at program creation, after type checking."""


def check_uniform(nodes: Iterable[List | Map], issues: Issues) -> None:
    """Report list and map literals with items of different types."""
    for node in nodes:
        if isinstance(node, List):
            _check_same_type([(entry.value, entry.optional) for entry in node.items], issues)
        else:
            _check_same_type([(entry.key, False) for entry in node.entries], issues)
            _check_same_type([(entry.value, entry.optional) for entry in node.entries], issues)


def _check_same_type(items: list[tuple[Node, bool]], issues: Issues) -> None:
    """Report the first item whose type differs. Each item comes with whether it is optional."""
    expected = None
    for node, optional in items:
        # An optional item, `?x`, has the type optional(T), and contributes a T.
        item_type = node.type.parameters[0] if optional and node.type.parameters else node.type
        expected = expected or item_type
        if item_type != expected:
            issues.report(node.at, f"expected type '{expected}' but found '{item_type}'")
            return


def check_literals(nodes: Iterable[Node], issues: Issues) -> None:
    """Report invalid duration, timestamp and regular expression literals.

    For a function in `_CHECKED_LATE`, this raises PatternError instead, because Kubernetes words
    that error differently.
    """
    for node in nodes:
        if not isinstance(node, Call) or node.function not in _CHECKS:
            continue
        index = 1 if node.member else 0  # in `text.matches("a")`, argument 0 is `text`
        literal = node.arguments[index] if index < len(node.arguments) else None
        if isinstance(literal, Literal):
            try:
                _CHECKS[node.function](literal.value)
            except EvaluationError as error:
                if node.function in _CHECKED_LATE:
                    raise PatternError(str(error)) from None
                issues.report(literal.at, f"invalid {node.function} argument")
