"""Parses JSON as Kubernetes does: duplicate fields, the depth limit and error messages.

Bodies are parsed by orjson, which keeps the last duplicate field and has its own error messages. A
second pass runs only when strict validation or an error message needs it.

Source: sigs.k8s.io/json and Go's encoding/json/scanner.go.
"""

import json
import re
from typing import Any, Final, NamedTuple

import orjson

from pybernetes.formats.go_json import go_type as go_type
from pybernetes.formats.yaml_limits import DUPLICATES_MAX

DEPTH_MARGIN: Final = 16
"""Nesting levels reserved for lists, tables and watch events, within orjson's limit."""

_ENCODER_DEPTH_MAX: Final = 254
_PARSER_DEPTH_MAX: Final = 1024

NODES_MAX: Final = 200_000
"""Maximum values in one body; in memory each can take a hundred times its encoded size."""

SCAN_STEPS_MAX: Final = 20_000
"""How many tokens are scanned to word a syntax error as Go does.

An error further into the text is reported with orjson's message.
"""
ORDERED_FIELDS_MAX: Final = 10_000
"""The most fields whose strict validation errors are reported in the order of the text."""
PATH_CHARS_MAX: Final = 512
"""The length at which a field's path is cut off in a message."""

NODE_BYTES_MIN: Final = 2
"""The shortest encoding of a value with its separator; smaller bodies need no counting."""
_UNEXPECTED_END: Final = "unexpected end of JSON input"


class JsonError(ValueError):
    """The text is invalid JSON or exceeds a limit; the message follows Go's."""


def load(text: bytes) -> Any:
    """Parse JSON. Raises JsonError."""
    try:
        return orjson.loads(text)
    except orjson.JSONDecodeError as error:
        syntax_message = syntax_error(text)
        if syntax_message is None:  # the text is too long to scan
            raise JsonError(str(error)) from None
        # An empty message means that the syntax is valid, so orjson rejected a value.
        raise JsonError(syntax_message or f"invalid UTF-8 or number: {error}") from None


def check(value: Any, size: int) -> bytes:
    """Check the limits of a value parsed from `size` bytes, and re-encode it. Raises JsonError.

    To check the depth, the value is wrapped in DEPTH_MARGIN lists: orjson refuses to encode it if
    it is then too deep. The result includes those brackets, and is the input of `strict_errors`.
    """
    if size > NODES_MAX * NODE_BYTES_MIN and _count_nodes(value) > NODES_MAX:
        raise JsonError(f"more than {NODES_MAX} values")
    nested = value
    for _ in range(DEPTH_MARGIN):
        nested = [nested]
    try:
        return orjson.dumps(nested)
    except orjson.JSONEncodeError:
        raise JsonError("exceeded max depth") from None


def check_text_depth(text: bytes) -> None:
    """Apply the depth limit of `check` to valid JSON whose text is kept. Raises JsonError.

    A text can be deeper than its value, which has only the last of two fields with the same name.
    """
    depth_max = _ENCODER_DEPTH_MAX - DEPTH_MARGIN
    # Enough brackets around the text make the parser refuse what is deeper than that.
    padding = _PARSER_DEPTH_MAX - depth_max
    try:
        orjson.loads(b"[" * padding + text + b"]" * padding)
    except orjson.JSONDecodeError:
        raise JsonError("exceeded max depth") from None


def _count_nodes(value: Any) -> int:
    count = 0
    stack = [value]
    while stack and count <= NODES_MAX:
        node = stack.pop()
        count += 1
        if node.__class__ is dict:
            stack.extend(node.values())
        elif node.__class__ is list:
            stack.extend(node)
    return count


class StrictError(NamedTuple):
    """An error that strict field validation may report."""

    message: str
    is_certain: bool
    """False for an error that applies only if the schema turns out to lack the field."""


def strict_errors(text: bytes, reencoded: bytes) -> list[StrictError]:
    """Return all errors that strict field validation might report for a text, in source order.

    Kubernetes reports duplicate and unknown fields mixed, in the order of the text. The schema is
    not known here, so every field is listed as unknown, and the repeated ones also as duplicates.
    The caller picks the errors that apply. A text without duplicates gives [].

    `reencoded` is the same body after parsing and re-encoding by `check`, which drops duplicates.
    Raises JsonError if the text exceeds a limit once the duplicates are counted.
    """
    # Each field has a colon, so equal counts mean that no field was dropped. That does not hold if
    # the text may have an escaped colon (\u003a), which re-encoding turns into a plain one.
    if text.count(b":") == reencoded.count(b":") and b"\\u003" not in text:
        return []
    collector = _StrictErrorCollector()
    try:
        collector.visit(json.loads(text, object_pairs_hook=_Pairs), path="")
    except RecursionError:
        raise JsonError("exceeded max depth") from None
    if not collector.duplicate_count:
        return []
    return [StrictError(message, is_certain) for message, is_certain in collector.errors.items()]


class _Pairs(list[tuple[str, Any]]):
    """A JSON object as key-value pairs, including duplicates."""


class _StrictErrorCollector:
    """Collects the possible strict errors of a text, within the limits above."""

    def __init__(self) -> None:
        self.errors: dict[str, bool] = {}
        """For each message, in source order, whether the error is certain."""
        self.duplicate_count = 0
        self._value_count = 0

    def visit(self, value: Any, path: str) -> None:
        """Collect the errors below a value. Objects are lists too, of the type `_Pairs`."""
        if not isinstance(value, list):
            return
        self._value_count += len(value)
        if self._value_count > NODES_MAX:
            raise JsonError(f"more than {NODES_MAX} values")
        if not isinstance(value, _Pairs):
            for index, child in enumerate(value):
                if child and isinstance(child, list):
                    self.visit(child, f"{path}[{index}]"[:PATH_CHARS_MAX])
            return
        seen: set[str] = set()
        for key, child in value:
            field_path = (f"{path}.{key}" if path else key)[:PATH_CHARS_MAX]
            if key not in seen:
                seen.add(key)
                if len(self.errors) < ORDERED_FIELDS_MAX:
                    self.errors[f'unknown field "{field_path}"'] = False
            elif self.duplicate_count < DUPLICATES_MAX:
                self.duplicate_count += 1
                self.errors[f'duplicate field "{field_path}"'] = True
            self.visit(child, field_path)


_SPACE: Final = re.compile(rb"[ \t\r\n]*")
_STRING_CONTENT: Final = re.compile(
    rb'(?:[^"\\\x00-\x1f]+|\\(?:["\\/bfnrt]|u[0-9a-fA-F]{4})){1,256}'
)
"""Matches valid content of a JSON string: runs of ordinary characters, and escape sequences.

One match covers at most 256 of them, since `re` keeps state for each repetition.
"""
_PARTIAL_UNICODE_ESCAPE: Final = re.compile(rb"u[0-9a-fA-F]{0,4}")
"""Matches the valid start of an incomplete Unicode escape, after its backslash."""
_DIGITS: Final = re.compile(rb"[0-9]*")
_LITERALS: Final = {b"t": b"true", b"f": b"false", b"n": b"null"}


class _SyntaxError(Exception):
    """A syntax error, with Go's message."""


def syntax_error(text: bytes) -> str | None:
    """Return a text's syntax error; "" if it is valid, None if it is too long to scan."""
    try:
        return "" if _scan(text) else None
    except _SyntaxError as error:
        return str(error)


def _scan(text: bytes) -> bool:
    """Check a text's syntax; return False if SCAN_STEPS_MAX was not enough. Raises _SyntaxError.

    Each step consumes one token. `state` is "after value", or else names the token that must come
    next. A "first key" or "first item" may also be the closing bracket.
    """
    offset = 0
    open_brackets = list[bytes]()
    state = "value"
    for _ in range(SCAN_STEPS_MAX):
        offset = _skip_space(text, offset)
        char = text[offset : offset + 1]
        if state == "after value":
            if not open_brackets:
                if char:
                    raise _unexpected(text, offset, "after top-level value")
                return True
            in_object = open_brackets[-1] == b"{"
            if char == b",":
                state = "key" if in_object else "value"
            elif char == (b"}" if in_object else b"]"):
                open_brackets.pop()
            else:
                preceding = "object key:value pair" if in_object else "array element"
                raise _unexpected(text, offset, f"after {preceding}")
            offset += 1
        elif state == "colon":
            if char != b":":
                raise _unexpected(text, offset, "after object key")
            state = "value"
            offset += 1
        elif (state == "first key" and char == b"}") or (state == "first item" and char == b"]"):
            open_brackets.pop()
            state = "after value"
            offset += 1
        elif state in ("key", "first key"):
            if char != b'"':
                raise _unexpected(text, offset, "looking for beginning of object key string")
            state = "colon"
            offset = _skip_string(text, offset)
        elif char in (b"{", b"["):
            open_brackets.append(char)
            state = "first key" if char == b"{" else "first item"
            offset += 1
        else:
            state = "after value"
            offset = _skip_scalar(text, offset)
    return False


def _skip_space(text: bytes, offset: int) -> int:
    match = _SPACE.match(text, offset)
    assert match is not None
    return match.end()


def _skip_scalar(text: bytes, offset: int) -> int:
    """Return the position after a string, a number or a literal."""
    char = text[offset : offset + 1]
    if char == b'"':
        return _skip_string(text, offset)
    if char == b"-" or char.isdigit():
        return _skip_number(text, offset)
    literal = _LITERALS.get(char)
    if literal is None:
        raise _unexpected(text, offset, "looking for beginning of value")
    for index in range(1, len(literal)):
        if text[offset + index : offset + index + 1] != literal[index : index + 1]:
            where = f"in literal {literal.decode()} (expecting {_go_quoted(literal[index])})"
            raise _unexpected(text, offset + index, where)
    return offset + len(literal)


def _skip_string(text: bytes, offset: int) -> int:
    """Return the position after the string whose opening quote is at `offset`."""
    offset += 1
    while match := _STRING_CONTENT.match(text, offset):
        offset = match.end()
    char = text[offset : offset + 1]
    if char == b'"':
        return offset + 1
    if char != b"\\":
        raise _unexpected(text, offset, "in string literal")
    escaped = _PARTIAL_UNICODE_ESCAPE.match(text, offset + 1)
    if escaped is not None:
        raise _unexpected(text, escaped.end(), "in \\u hexadecimal character escape")
    raise _unexpected(text, offset + 1, "in string escape code")


def _skip_number(text: bytes, offset: int) -> int:
    if text[offset : offset + 1] == b"-":
        offset += 1
    if text[offset : offset + 1] == b"0":
        offset += 1
    else:
        offset = _skip_digits(text, offset, "in numeric literal")
    if text[offset : offset + 1] == b".":
        offset = _skip_digits(text, offset + 1, "after decimal point in numeric literal")
    if text[offset : offset + 1] in (b"e", b"E"):
        offset += 1
        if text[offset : offset + 1] in (b"+", b"-"):
            offset += 1
        offset = _skip_digits(text, offset, "in exponent of numeric literal")
    return offset


def _skip_digits(text: bytes, offset: int, where: str) -> int:
    match = _DIGITS.match(text, offset)
    assert match is not None
    if match.end() == offset:
        raise _unexpected(text, offset, where)
    return match.end()


def _unexpected(text: bytes, offset: int, where: str) -> _SyntaxError:
    if offset >= len(text):
        return _SyntaxError(_UNEXPECTED_END)
    return _SyntaxError(f"invalid character {_go_quoted(text[offset])} {where}")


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


def _go_quoted(byte: int) -> str:
    """Return a byte as Go quotes a character."""
    char = chr(byte)
    if char in _ESCAPES:
        return f"'{_ESCAPES[char]}'"
    return f"'{char}'" if char.isprintable() else f"'\\x{byte:02x}'"
