"""Parses JSON as Kubernetes does: duplicate fields, the depth limit and error messages.

Bodies are parsed by orjson, which keeps the last duplicate field and has its own error messages. A
second pass runs only when strict validation or an error message needs it.

Source: sigs.k8s.io/json and Go's encoding/json/scanner.go.
"""

import json
import re
from typing import Any, Final

import orjson

from pybernetes.formats.go_json import go_type as go_type
from pybernetes.formats.yaml_limits import DUPLICATES_MAX

DEPTH_MARGIN: Final = 16
"""Nesting levels reserved for lists, tables and watch events; orjson's limit is 254."""

NODES_MAX: Final = 200_000
"""Maximum values in one body; in memory each can take a hundred times its encoded size."""

SCAN_STEPS_MAX: Final = 20_000
"""Tokens that are scanned for Go's wording of an error; a later error is worded by orjson."""
ORDERED_FIELDS_MAX: Final = 10_000
"""Fields whose strict errors are reported in the order of the text."""
PATH_CHARS_MAX: Final = 512

NODE_BYTES_MIN: Final = 2
_ENDED: Final = "unexpected end of JSON input"


class JsonError(ValueError):
    """The text is invalid JSON or exceeds a limit; the message follows Go's."""


def load(text: bytes) -> Any:
    """Parse JSON. Raises JsonError."""
    try:
        return orjson.loads(text)
    except orjson.JSONDecodeError as error:
        syntax_message = syntax_error(text)
        if syntax_message is None:
            raise JsonError(str(error)) from None
        raise JsonError(syntax_message or f"invalid UTF-8 or number: {error}") from None


def check(value: Any, size: int) -> bytes:
    """Re-encode a value parsed from `size` bytes. Raises JsonError if it exceeds a limit."""
    if size > NODES_MAX * NODE_BYTES_MIN and _nodes(value) > NODES_MAX:
        raise JsonError(f"more than {NODES_MAX} values")
    nested = value
    for _ in range(DEPTH_MARGIN):
        nested = [nested]
    try:
        return orjson.dumps(nested)
    except orjson.JSONEncodeError:
        raise JsonError("exceeded max depth") from None


def _nodes(value: Any) -> int:
    count = 0
    stack = [value]
    while stack and count <= NODES_MAX:
        each = stack.pop()
        count += 1
        if each.__class__ is dict:
            stack.extend(each.values())
        elif each.__class__ is list:
            stack.extend(each)
    return count


def strict_errors(text: bytes, written: bytes) -> list[str]:
    """Return the candidate strict errors of a text with duplicate fields, in source order.

    Every field is listed as unknown, and the repeated ones also as duplicates. A text without
    duplicates gives []. `written` is the output of `check`: a dropped duplicate lowers the colon
    count, so most texts need no second parse. Raises JsonError if the dropped fields exceed a
    limit.
    """
    if text.count(b":") == written.count(b":") and b"\\u003" not in text:
        return []
    fields = _Fields()
    try:
        fields.visit(json.loads(text, object_pairs_hook=_Pairs), "")
    except RecursionError:
        raise JsonError("exceeded max depth") from None
    return list(fields.errors) if fields.duplicates else []


class _Pairs(list[tuple[str, Any]]):
    """A JSON object as key-value pairs, including duplicates."""


class _Fields:
    """Collects the possible strict errors of a text, within the limits above."""

    def __init__(self) -> None:
        self.errors: dict[str, None] = {}
        self.duplicates = 0
        self._values = 0

    def visit(self, value: Any, path: str) -> None:
        if not isinstance(value, list):
            return
        self._values += len(value)
        if self._values > NODES_MAX:
            raise JsonError(f"more than {NODES_MAX} values")
        if not isinstance(value, _Pairs):
            for index, inner in enumerate(value):
                if inner and isinstance(inner, list):
                    self.visit(inner, f"{path}[{index}]"[:PATH_CHARS_MAX])
            return
        seen: set[str] = set()
        for key, inner in value:
            field_path = (f"{path}.{key}" if path else key)[:PATH_CHARS_MAX]
            if key not in seen:
                seen.add(key)
                if len(self.errors) < ORDERED_FIELDS_MAX:
                    self.errors[f'unknown field "{field_path}"'] = None
            elif self.duplicates < DUPLICATES_MAX:
                self.duplicates += 1
                self.errors[f'duplicate field "{field_path}"'] = None
            self.visit(inner, field_path)


_SPACE: Final = re.compile(rb"[ \t\r\n]*")
_STRING: Final = re.compile(rb'(?:[^"\\\x00-\x1f]+|\\(?:["\\/bfnrt]|u[0-9a-fA-F]{4})){1,256}')
"""Matches a bounded part of a JSON string, since `re` keeps state for every repetition of a
group.
"""
_ESCAPED: Final = re.compile(rb"u[0-9a-fA-F]{0,4}")
_DIGITS: Final = re.compile(rb"[0-9]*")
_LITERALS: Final = {b"t": b"true", b"f": b"false", b"n": b"null"}


class _SyntaxError(Exception):
    """A syntax error, with Go's message."""


def syntax_error(text: bytes) -> str | None:
    """Return a text's syntax error; "" if it is valid, None if it is too long to scan."""
    try:
        return "" if _scan(text) else None
    except _SyntaxError as match:
        return str(match)


def _scan(text: bytes) -> bool:
    """Return whether the end was reached within SCAN_STEPS_MAX. Raises _Fault."""
    at = 0
    open_ = list[bytes]()
    state = "value"
    for _ in range(SCAN_STEPS_MAX):
        at = _space(text, at)
        char = text[at : at + 1]
        if state == "after":
            if not open_:
                if char:
                    raise _unexpected(text, at, "after top-level value")
                return True
            in_object = open_[-1] == b"{"
            if char == b",":
                state = "key" if in_object else "value"
            elif char == (b"}" if in_object else b"]"):
                open_.pop()
            else:
                last = "object key:value pair" if in_object else "array element"
                raise _unexpected(text, at, f"after {last}")
            at += 1
        elif state == "colon":
            if char != b":":
                raise _unexpected(text, at, "after object key")
            state = "value"
            at = at + 1
        elif (state == "first key" and char == b"}") or (state == "first item" and char == b"]"):
            open_.pop()
            state = "after"
            at = at + 1
        elif state in ("key", "first key"):
            if char != b'"':
                raise _unexpected(text, at, "looking for beginning of object key string")
            state = "colon"
            at = _string(text, at)
        elif char in (b"{", b"["):
            open_.append(char)
            state = "first key" if char == b"{" else "first item"
            at = at + 1
        else:
            state = "after"
            at = _scalar(text, at)
    return False


def _space(text: bytes, at: int) -> int:
    match = _SPACE.match(text, at)
    assert match is not None
    return match.end()


def _scalar(text: bytes, at: int) -> int:
    """Return the position after a string, a number or a literal."""
    char = text[at : at + 1]
    if char == b'"':
        return _string(text, at)
    if char == b"-" or char.isdigit():
        return _number(text, at)
    literal = _LITERALS.get(char)
    if literal is None:
        raise _unexpected(text, at, "looking for beginning of value")
    for index in range(1, len(literal)):
        if text[at + index : at + index + 1] != literal[index : index + 1]:
            where = f"in literal {literal.decode()} (expecting {_quoted(literal[index])})"
            raise _unexpected(text, at + index, where)
    return at + len(literal)


def _string(text: bytes, at: int) -> int:
    at += 1
    while match := _STRING.match(text, at):
        at = match.end()
    char = text[at : at + 1]
    if char == b'"':
        return at + 1
    if char != b"\\":
        raise _unexpected(text, at, "in string literal")
    escaped = _ESCAPED.match(text, at + 1)
    if escaped is not None:
        raise _unexpected(text, escaped.end(), "in \\u hexadecimal character escape")
    raise _unexpected(text, at + 1, "in string escape code")


def _number(text: bytes, at: int) -> int:
    if text[at : at + 1] == b"-":
        at += 1
    if text[at : at + 1] == b"0":
        at += 1
    else:
        at = _digits(text, at, "in numeric literal")
    if text[at : at + 1] == b".":
        at = _digits(text, at + 1, "after decimal point in numeric literal")
    if text[at : at + 1] in (b"e", b"E"):
        at += 1
        if text[at : at + 1] in (b"+", b"-"):
            at += 1
        at = _digits(text, at, "in exponent of numeric literal")
    return at


def _digits(text: bytes, at: int, where: str) -> int:
    match = _DIGITS.match(text, at)
    assert match is not None
    if match.end() == at:
        raise _unexpected(text, at, where)
    return match.end()


def _unexpected(text: bytes, at: int, where: str) -> _SyntaxError:
    if at >= len(text):
        return _SyntaxError(_ENDED)
    return _SyntaxError(f"invalid character {_quoted(text[at])} {where}")


_ESCAPES: Final = {
    "\a": "\\a",
    "\b": "\\b",
    "\f": "\\f",
    "\n": "\\n",
    "\r": "\\r",
    "\t": "\\t",
    "\v": "\\v",
    "\\": "\\\\",
    "'": "\\'",
}


def _quoted(byte: int) -> str:
    """Return a byte as Go quotes a character."""
    char = chr(byte)
    if char in _ESCAPES:
        return f"'{_ESCAPES[char]}'"
    return f"'{char}'" if char.isprintable() else f"'\\x{byte:02x}'"
