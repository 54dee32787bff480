"""JSONPath for kubectl and printer columns: `.status.conditions[?(@.type=="Ready")].status`.

A path is parsed into steps. Each step is a function from the values that are selected so far to the
next ones. Evaluation starts with the whole object as the only value.

Source: Kubernetes staging/src/k8s.io/client-go/util/jsonpath.
"""

import re
from collections.abc import Callable, Iterator
from typing import Any, Final

from pybernetes.primitives.dataclass import dataclass
from pybernetes.primitives.memo import memoized

_Step = Callable[[list[Any]], list[Any]]
"""Maps the current set of values to the next one."""

_TERMINATORS: Final = " \t\r\n.,[]$@{}"
"""The characters that end a name, unless escaped."""
_NAME: Final = re.compile(rf"(?:\\.|[^\\{re.escape(_TERMINATORS)}])*", re.DOTALL)
_NUMBER: Final = re.compile(r"[+-]?[0-9][0-9.]*")
_QUOTED: Final = re.compile(r"'(?:\\.|[^'\\\n])*'|\"(?:\\.|[^\"\\\n])*\"")
"""A string in single or double quotes, with backslash escapes."""
_MEMBER: Final = re.compile(r"\s*'([^']*)'\s*")
"""The inside of `['name']`; the group is the name."""
_SLICE: Final = re.compile(r"(-?[0-9]*)(?::(-?[0-9]*))?(?::([0-9]*))?")
"""The inside of `[start:stop:step]` or of `[index]`, with a group for each number."""
_FILTER: Final = re.compile(r"""\[\?\(((?:[^'")]|'(?:\\.|[^'\\])*'|"(?:\\.|[^"\\])*")*)\)\]""")
"""`[?(condition)]`; the group is the condition, which may have a `)` only in quotes."""
_COMPARISON: Final = re.compile(r"([^!<>=]+)([!<>=]+)(.+)", re.DOTALL)
"""A condition that compares; the groups are the left side, the operator and the right side."""
_OPERATORS: Final[dict[str, Callable[[Any, Any], bool]]] = {
    "==": lambda left, right: left == right,
    "!=": lambda left, right: left != right,
    "<": lambda left, right: left < right,
    "<=": lambda left, right: left <= right,
    ">": lambda left, right: left > right,
    ">=": lambda left, right: left >= right,
}


class JsonPathError(ValueError):
    """The JSONPath is malformed, or cannot be applied to a value."""


@dataclass(frozen=True, slots=True, eq=False)
class JsonPath:
    """A parsed JSONPath."""

    steps: tuple[_Step, ...]

    def find(self, tree: Any) -> list[Any]:
        """Return the matching values; missing fields match nothing. Raises JsonPathError."""
        return _chain(self.steps)([tree])


@memoized
def parse(text: str) -> JsonPath:
    """Parse a JSONPath. Raises JsonPathError."""
    return JsonPath(tuple(_parse_steps(text)))


def _parse_steps(text: str) -> Iterator[_Step]:
    position = 0
    while position < len(text):
        char = text[position]
        if char in " @$":  # `@` and `$` stand for the current values, so they need no step
            position += 1
        elif text.startswith("..", position):
            yield _descendants
            position += 2
            following = text[position : position + 1]
            if following.isalnum() or following == "_":
                position, name = _parse_name(text, position)
                yield _field_step(name)
        elif char == ".":
            position, name = _parse_name(text, position + 1)
            yield _all_children if name == "*" else _field_step(name)
        elif text.startswith("[?(", position):
            match = _expect(_FILTER, text, position, "unterminated filter")
            yield _parse_filter(match[1])
            position = match.end()
        elif char == "[":
            end = text.find("]", position)
            if end < 0:
                raise JsonPathError("unterminated array")
            yield _parse_subscript(text[position + 1 : end])
            position = end + 1
        else:
            position, value = _parse_literal(text, position)
            yield _literal_step(value)


def _parse_literal(text: str, position: int) -> tuple[int, Any]:
    """Parse a literal in a filter. Return the position after it, and its value."""
    if text[position] in "'\"":
        match = _expect(_QUOTED, text, position, "unterminated quoted string")
        return match.end(), re.sub(r"\\(.)", r"\1", match[0][1:-1])
    if number := _NUMBER.match(text, position):
        try:
            literal = number[0]
            value = float(literal) if "." in literal else int(literal)
        except ValueError:
            raise JsonPathError(f"cannot parse number {literal}") from None
        return number.end(), value
    end, name = _parse_name(text, position)
    if name not in ("true", "false"):
        raise JsonPathError(f"unrecognized identifier {name or text[position]}")
    return end, name == "true"


def _expect(
    pattern: re.Pattern[str], text: str, position: int, error_message: str
) -> re.Match[str]:
    match = pattern.match(text, position)
    if match is None:
        raise JsonPathError(error_message)
    return match


def _parse_name(text: str, position: int) -> tuple[int, str]:
    """Parse a field name. Return the position after it, and the name without escapes."""
    match = _expect(_NAME, text, position, "unrecognized character")
    return match.end(), match[0].replace("\\", "")


def _chain(steps: tuple[_Step, ...]) -> _Step:
    """Combine steps into one step, which applies them in order."""

    def apply_steps(values: list[Any]) -> list[Any]:
        for step in steps:
            values = step(values)
        return values

    return apply_steps


def _literal_step(value: Any) -> _Step:
    return lambda values: [value]


def _field_step(name: str) -> _Step:
    return lambda values: [
        value[name] for value in values if value.__class__ is dict and name in value
    ]


def _children(value: Any) -> list[Any]:
    if value.__class__ is dict:
        return list(value.values())
    return list(value) if value.__class__ in (list, str) else []  # a string has its characters


def _all_children(values: list[Any]) -> list[Any]:
    return [child for value in values for child in _children(value)]


def _descendants(values: list[Any]) -> list[Any]:
    """Recursive descent (`..`): return every value that has children, at any depth."""
    result: list[Any] = []
    pending = [value for value in reversed(values) if value.__class__ is not str]
    while pending:
        value = pending.pop()
        if children := _children(value):
            result.append(value)
            pending.extend(child for child in reversed(children) if child.__class__ is not str)
    return result


def _parse_subscript(text: str) -> _Step:
    """Parse a bracket expression: field names, indexes or slices."""
    if "," in text:
        steps = [_parse_subscript(part.strip()) for part in text.split(",")]
        return lambda values: [value for step in steps for value in step(values)]
    if member := _MEMBER.fullmatch(text):
        return _chain(tuple(_parse_steps(f".{member[1]}")))
    bounds = _SLICE.fullmatch(":" if text == "*" else text)
    if bounds is None or not text:
        raise JsonPathError(f"invalid array index {text}")
    start_text, stop_text, stride_text = bounds.groups()
    start = int(start_text) if start_text else 0
    stop = int(stop_text) if stop_text else None
    if stop_text is None:  # no colon: a single index
        stop = start + 1
    stride = int(stride_text) if stride_text else 1
    if stride <= 0:
        raise JsonPathError("step must be > 0")
    return lambda values: [
        item for value in values if value is not None for item in _slice(value, start, stop, stride)
    ]


def _slice(value: Any, start: int, stop: int | None, stride: int) -> list[Any]:
    """Slice a list. Unlike in Python, bounds outside the list raise JsonPathError."""
    if value.__class__ is not list:
        raise JsonPathError("is not array or slice")
    size = len(value)
    first = start + size if start < 0 else start
    end = size if stop is None else stop
    if end < 0 or (end == 0 and start == -1):  # the index -1 arrives as the slice -1:0
        end += size
    if first == end:
        return []
    if not (0 <= first < size and first <= end <= size):
        raise JsonPathError(f"array index out of bounds: index {first}, length {size}")
    return value[first:end:stride]


def _parse_filter(text: str) -> _Step:
    """Parse the inside of `[?(...)]`: a comparison, or a path that must exist."""
    comparison = _COMPARISON.fullmatch(text)
    if comparison is None:
        path = parse(text)
        return lambda values: [item for item in _list_items(values) if _exists(path, item)]
    left_text, operator, right_text = comparison.groups()
    left = parse(left_text)
    right = parse(right_text)
    compare = _OPERATORS.get(operator)
    if compare is None:
        raise JsonPathError(f"unrecognized filter operator {operator}")
    return lambda values: [
        item for item in _list_items(values) if _satisfies(compare, left, right, item)
    ]


def _list_items(values: list[Any]) -> Iterator[Any]:
    for value in values:
        if value.__class__ is not list:
            raise JsonPathError("is not array or slice and cannot be filtered")
        yield from value


def _exists(path: JsonPath, item: Any) -> bool:
    try:
        return bool(path.find(item))
    except JsonPathError:
        return False


def _find_at_most_one(path: JsonPath, item: Any) -> list[Any]:
    values = path.find(item)
    if len(values) > 1:
        raise JsonPathError("can only compare one element at a time")
    return values


def _satisfies(
    compare: Callable[[Any, Any], bool], left: JsonPath, right: JsonPath, item: Any
) -> bool:
    left_values = _find_at_most_one(left, item)
    right_values = _find_at_most_one(right, item)
    if not left_values or not right_values:
        return False
    try:
        return compare(left_values[0], right_values[0])
    except TypeError:
        raise JsonPathError("incompatible types for comparison") from None
