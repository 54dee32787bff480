"""The CEL strings library: `'a,b'.split(',')`, `name.lowerAscii()`, `strings.quote(name)`.

Positions count characters.

Source: cel-go, ext/strings.go, version 2.
"""

import string
from collections.abc import Callable
from typing import Any, Final

from ..errors import EvaluationError
from ..overloads import (
    COST_PER_CHARACTER,
    UNBOUNDED,
    Argument,
    Estimate,
    Library,
    Overload,
    Size,
    bounded,
)
from ..types import DYN, INT, STRING, CelType, list_of
from . import costs
from .string_format import format_string

_SPACE: Final = (
    "\t\n\v\f\r \x85\xa0\u1680\u2000\u2001\u2002\u2003\u2004\u2005\u2006\u2007\u2008\u2009\u200a"
    "\u2028\u2029\u202f\u205f\u3000"
)
"""Go's white space characters; Python's set is larger."""

_LOWER: Final = str.maketrans(string.ascii_uppercase, string.ascii_lowercase)
_UPPER: Final = str.maketrans(string.ascii_lowercase, string.ascii_uppercase)
_QUOTE_ESCAPES: Final = str.maketrans(
    {
        "\a": "\\a",
        "\b": "\\b",
        "\f": "\\f",
        "\n": "\\n",
        "\r": "\\r",
        "\t": "\\t",
        "\v": "\\v",
        "\\": "\\\\",
        '"': '\\"',
    }
)


def char_at(text: str, index: int) -> str:
    """Return the character at an index; "" at the index just past the end."""
    if not 0 <= index <= len(text):
        raise EvaluationError(f"index out of range: {index}")
    return text[index : index + 1]


def index_of(text: str, needle: str, offset: int = 0) -> int:
    """Return the first index of a substring at or after an offset, or -1."""
    if not needle:
        return offset
    if offset < 0:
        raise EvaluationError(f"index out of range: {offset}")
    return text.find(needle, offset)


def last_index_of(text: str, needle: str, offset: int | None = None) -> int:
    """Return the last index of a substring at or before an offset, or -1."""
    if offset is None:
        return text.rfind(needle)
    if not needle:
        return offset
    if offset < 0:
        raise EvaluationError(f"index out of range: {offset}")
    return -1 if offset >= len(text) else text.rfind(needle, 0, offset + len(needle))


def lower_ascii(text: str) -> str:
    """Return a string with the letters A to Z in lower case."""
    return text.translate(_LOWER)


def upper_ascii(text: str) -> str:
    """Return a string with the letters a to z in upper case."""
    return text.translate(_UPPER)


def replace(text: str, old: str, new: str, count: int = -1) -> str:
    """Replace all occurrences of a substring, or the first `count`."""
    if len(new) > len(old):
        replacements = text.count(old)
        replacements = min(replacements, count) if count >= 0 else replacements
        costs.check_length(len(text) + replacements * (len(new) - len(old)))
    return text.replace(old, new, max(count, -1))


def split(text: str, separator: str, limit: int = -1) -> list[str]:
    """Return the parts between separators, single characters if it is empty; at most `limit`."""
    if limit == 0:
        return []
    if separator:
        return text.split(separator, limit - 1 if limit > 0 else -1)
    if limit < 0 or limit >= len(text):
        return list(text)
    return [*text[: limit - 1], text[limit - 1 :]]


def substring(text: str, start: int, end: int | None = None) -> str:
    """Return the substring from `start` up to `end`, or to the end of the string."""
    if end is not None and start > end:
        raise EvaluationError(f"invalid substring range. start: {start}, end: {end}")
    for position in (start, len(text) if end is None else end):
        if not 0 <= position <= len(text):
            raise EvaluationError(f"index out of range: {position}")
    return text[start:end]


def trim(text: str) -> str:
    """Return a string without white space around it."""
    return text.strip(_SPACE)


def join(parts: list[str], separator: str = "") -> str:
    """Join strings with a separator."""
    for part in parts:
        if not isinstance(part, str):
            raise EvaluationError(f"join: invalid input: {part}")
    costs.check_length(sum(map(len, parts)) + len(parts) * len(separator))
    return separator.join(parts)


def quote(text: str) -> str:
    """Return a string as a quoted CEL literal."""
    return '"' + text.translate(_QUOTE_ESCAPES) + '"'


def _estimate_replace(text: Argument, old: Argument, new: Argument, *_: Argument) -> Estimate:
    size = text.size.most
    old_length_min = old.size.least
    new_length_max = new.size.most
    if old_length_min == 0:  # an empty string matches before and after every character
        longest = (size + 1) * new_length_max + size
    elif new_length_max <= old_length_min:
        longest = size
    else:
        matches_max = -(-size // old_length_min)  # rounded up
        longest = matches_max * new_length_max
    return Estimate(text.size.worst_cost(2 * COST_PER_CHARACTER), Size(0, bounded(longest)))


def _estimate_split(text: Argument, _separator: Argument, *limit: Argument) -> Estimate:
    most = text.size.most
    # The limit is optional, and its value is known only if it is written as a literal.
    if limit and limit[0].literal is not None:
        most = limit[0].literal if limit[0].literal >= 0 else UNBOUNDED
    return Estimate(text.size.worst_cost(2 * COST_PER_CHARACTER), Size(0, most))


def _estimate_join(parts: Argument, *separator: Argument) -> Estimate:
    count = parts.size.most
    item = parts.item  # describes each string of the list
    length = count * item.size.most if item is not None else 0
    # `separator` has zero or one element.
    length += sum(max(count - 1, 0) * between.size.most for between in separator)
    size = Size(0, bounded(length))
    return Estimate(size.worst_cost(COST_PER_CHARACTER), size)


def _estimate_quote(text: Argument) -> Estimate:
    # Two quotes are added, and at worst every character is escaped.
    size = Size(text.size.least + 2, bounded(text.size.most * 2 + 2))
    return Estimate(text.size.worst_cost(COST_PER_CHARACTER), size)


def _member(
    name: str,
    function: Callable[..., Any],
    result: CelType,
    cost_functions: tuple[Callable[..., int], Callable[..., Estimate]] | None,
    *signatures: tuple[CelType, ...],
) -> tuple[Overload, ...]:
    """Return one overload of a method for each signature, whose first type is the receiver's.

    `cost_functions` compute its run-time cost and its estimate. With None, a call costs 1.
    """
    cost, estimate = cost_functions or (1, None)
    return tuple(
        Overload(name, signature, result, function, member=True, cost=cost, estimate=estimate)
        for signature in signatures
    )


_STRING_LIST: Final = list_of(STRING)
_REWRITE_COSTS: Final = (costs.read_cost, costs.rewrite_estimate)
_SEARCH_COSTS: Final = (costs.scan_cost, costs.scan_estimate)
_ONE_STRING = (STRING,)
_TWO_STRINGS = (STRING, STRING)
_THREE_STRINGS = (STRING, STRING, STRING)

STRINGS: Final = Library(
    (
        # The arguments: CEL name, function, result type, cost functions, and then the signatures.
        *_member("charAt", char_at, STRING, None, (STRING, INT)),
        *_member("indexOf", index_of, INT, _SEARCH_COSTS, _TWO_STRINGS, (*_TWO_STRINGS, INT)),
        *_member(
            "lastIndexOf", last_index_of, INT, _SEARCH_COSTS, _TWO_STRINGS, (*_TWO_STRINGS, INT)
        ),
        *_member("lowerAscii", lower_ascii, STRING, _REWRITE_COSTS, _ONE_STRING),
        *_member("upperAscii", upper_ascii, STRING, _REWRITE_COSTS, _ONE_STRING),
        *_member("trim", trim, STRING, _REWRITE_COSTS, _ONE_STRING),
        *_member("substring", substring, STRING, _REWRITE_COSTS, (STRING, INT), (STRING, INT, INT)),
        *_member(
            "replace",
            replace,
            STRING,
            (costs.copy_cost, _estimate_replace),
            _THREE_STRINGS,
            (*_THREE_STRINGS, INT),
        ),
        *_member(
            "split",
            split,
            _STRING_LIST,
            (costs.copy_cost, _estimate_split),
            _TWO_STRINGS,
            (*_TWO_STRINGS, INT),
        ),
        *_member(
            "join",
            join,
            STRING,
            (costs.write_cost, _estimate_join),
            (_STRING_LIST,),
            (_STRING_LIST, STRING),
        ),
        *_member(
            "format",
            format_string,
            STRING,
            (costs.read_cost, costs.read_estimate),
            (STRING, list_of(DYN)),
        ),
        Overload(
            "strings.quote",
            _ONE_STRING,
            STRING,
            quote,
            cost=costs.read_cost,
            estimate=_estimate_quote,
        ),
    )
)
