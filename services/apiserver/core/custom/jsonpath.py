"""JSONPath for kubectl and printer columns: `.status.conditions[?(@.type=="Ready")].status`.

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
_MEMBER: Final = re.compile(r"\s*'([^']*)'\s*")
_SLICE: Final = re.compile(r"(-?[0-9]*)(?::(-?[0-9]*))?(?::([0-9]*))?")
_FILTER: Final = re.compile(r"""\[\?\(((?:[^'")]|'(?:\\.|[^'\\])*'|"(?:\\.|[^"\\])*")*)\)\]""")
_COMPARED: Final = re.compile(r"([^!<>=]+)([!<>=]+)(.+)", re.DOTALL)
_COMPARISONS: Final[dict[str, Callable[[Any, Any], bool]]] = {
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
        return _joined(self.steps)([tree])


@memoized
def parse(text: str) -> JsonPath:
    """Parse a JSONPath. Raises JsonPathError."""
    return JsonPath(tuple(_steps(text)))


def _steps(text: str) -> Iterator[_Step]:
    at = 0
    while at < len(text):
        char = text[at]
        if char in " @$":
            at += 1
        elif text.startswith("..", at):
            yield _descendants
            at += 2
            if text[at : at + 1].isalnum() or text[at : at + 1] == "_":
                at, name = _name(text, at)
                yield _member(name)
        elif char == ".":
            at, name = _name(text, at + 1)
            yield _all if name == "*" else _member(name)
        elif text.startswith("[?(", at):
            match = _match(_FILTER, text, at, "unterminated filter")
            yield _filter(match[1])
            at = match.end()
        elif char == "[":
            end = text.find("]", at)
            if end < 0:
                raise JsonPathError("unterminated array")
            yield _subscript(text[at + 1 : end])
            at = end + 1
        else:
            at, value = _constant(text, at)
            yield _always(value)


def _constant(text: str, at: int) -> tuple[int, Any]:
    """Parse a literal in a filter. Return the position after it, and its value."""
    if text[at] in "'\"":
        match = _match(_QUOTED, text, at, "unterminated quoted string")
        return match.end(), re.sub(r"\\(.)", r"\1", match[0][1:-1])
    if found_number := _NUMBER.match(text, at):
        try:
            literal = found_number[0]
            value = float(literal) if "." in literal else int(literal)
        except ValueError:
            raise JsonPathError(f"cannot parse number {literal}") from None
        return found_number.end(), value
    end, name = _name(text, at)
    if name not in ("true", "false"):
        raise JsonPathError(f"unrecognized identifier {name or text[at]}")
    return end, name == "true"


def _match(pattern: re.Pattern[str], text: str, at: int, error_message: str) -> re.Match[str]:
    match = pattern.match(text, at)
    if match is None:
        raise JsonPathError(error_message)
    return match


def _name(text: str, at: int) -> tuple[int, str]:
    match = _match(_NAME, text, at, "unrecognized character")
    return match.end(), match[0].replace("\\", "")


def _joined(steps: tuple[_Step, ...]) -> _Step:
    def join(values: list[Any]) -> list[Any]:
        for step in steps:
            values = step(values)
        return values

    return join


def _always(value: Any) -> _Step:
    return lambda found: [value]


def _member(name: str) -> _Step:
    return lambda found: [each[name] for each in found if each.__class__ is dict and name in each]


def _children(value: Any) -> list[Any]:
    if value.__class__ is dict:
        return list(value.values())
    return list(value) if value.__class__ in (list, str) else []


def _all(values: list[Any]) -> list[Any]:
    return [part for each in values for part in _children(each)]


def _descendants(values: list[Any]) -> list[Any]:
    """Recursive descent (`..`): return every value that has children, at any depth."""
    result: list[Any] = []
    pending = [each for each in reversed(values) if each.__class__ is not str]
    while pending:
        each = pending.pop()
        if parts := _children(each):
            result.append(each)
            pending.extend(part for part in reversed(parts) if part.__class__ is not str)
    return result


def _subscript(text: str) -> _Step:
    """Parse a bracket expression: field names, indexes or slices."""
    if "," in text:
        steps = [_subscript(part.strip()) for part in text.split(",")]
        return lambda found: [each for step in steps for each in step(found)]
    if member := _MEMBER.fullmatch(text):
        return _joined(tuple(_steps(f".{member[1]}")))
    matched = _SLICE.fullmatch(":" if text == "*" else text)
    if matched is None or not text:
        raise JsonPathError(f"invalid array index {text}")
    first, end, stride = matched.groups()
    start = int(first) if first else 0
    is_index = end is None
    stop = start + 1 if is_index else int(end) if end else None
    step = int(stride) if stride else 1
    if step <= 0:
        raise JsonPathError("step must be > 0")
    return lambda found: [
        item for each in found if each is not None for item in _slice(each, start, stop, step)
    ]


def _slice(value: Any, start: int, stop: int | None, step: int) -> list[Any]:
    if value.__class__ is not list:
        raise JsonPathError("is not array or slice")
    size = len(value)
    first = start + size if start < 0 else start
    last = size if stop is None else stop
    if last < 0 or (last == 0 and start == -1):
        last += size
    if first == last:
        return []
    if not (0 <= first < size and first <= last <= size):
        raise JsonPathError(f"array index out of bounds: index {first}, length {size}")
    return value[first:last:step]


def _filter(text: str) -> _Step:
    compared = _COMPARED.fullmatch(text)
    if compared is None:
        path = parse(text)
        return lambda found: [item for item in _items(found) if _exists(path, item)]
    left = parse(compared[1])
    right = parse(compared[3])
    compare = _COMPARISONS.get(compared[2])
    if compare is None:
        raise JsonPathError(f"unrecognized filter operator {compared[2]}")
    return lambda found: [item for item in _items(found) if _compare(compare, left, right, item)]


def _items(values: list[Any]) -> Iterator[Any]:
    for each in values:
        if each.__class__ is not list:
            raise JsonPathError("is not array or slice and cannot be filtered")
        yield from each


def _exists(path: JsonPath, item: Any) -> bool:
    try:
        return bool(path.find(item))
    except JsonPathError:
        return False


def _value(path: JsonPath, item: Any) -> list[Any]:
    values = path.find(item)
    if len(values) > 1:
        raise JsonPathError("can only compare one element at a time")
    return values


def _compare(
    compare: Callable[[Any, Any], bool], left: JsonPath, right: JsonPath, item: Any
) -> bool:
    one = _value(left, item)
    other = _value(right, item)
    if not one or not other:
        return False
    try:
        return compare(one[0], other[0])
    except TypeError:
        raise JsonPathError("incompatible types for comparison") from None
