"""The CEL lexer. Source: the grammar of cel-go, parser/gen/CEL.g4."""

import re
from collections.abc import Callable
from typing import Final, NamedTuple

_ESCAPE: Final = (
    r"\\(?:[abfnrtv\"'\\?`]|[0-3][0-7]{2}|[xX][0-9a-fA-F]{2}|u[0-9a-fA-F]{4}|U[0-9a-fA-F]{8})"
)
"""One valid backslash escape: a single character, or an octal, hex or Unicode number."""
_STRING: Final = rf'''
    [rR](?:"""(?s:.*?)"""|\'\'\'(?s:.*?)\'\'\'|"[^"\n\r]*"|'[^'\n\r]*')
    |"""(?:{_ESCAPE}|[^\\])*?"""|\'\'\'(?:{_ESCAPE}|[^\\])*?\'\'\'
    |"(?:{_ESCAPE}|[^\\"\n\r])*"|'(?:{_ESCAPE}|[^\\'\n\r])*'
'''
"""A string literal. The three lines match raw, triple-quoted and plainly quoted strings."""
_SPACE_AND_COMMENTS: Final = r"(?>[\t \r\n\f]+|//[^\n]*)*+"
"""Any run of whitespace and `//` comments, matched without backtracking."""
_TOKEN: Final = re.compile(
    rf"""{_SPACE_AND_COMMENTS}(?:
    (?P<BYTES>[bB](?:{_STRING}))
    |(?P<STRING>{_STRING})
    |(?P<NUM_FLOAT>(?:[0-9]+\.[0-9]+|\.[0-9]+)(?:[eE][+-]?[0-9]+)?|[0-9]+[eE][+-]?[0-9]+)
    |(?P<NUM_UINT>(?:0x[0-9a-fA-F]+|[0-9]+)[uU])
    |(?P<NUM_INT>0x[0-9a-fA-F]+|[0-9]+)
    |(?P<IDENTIFIER>[A-Za-z_][A-Za-z0-9_]*)
    |(?P<ESC_IDENTIFIER>`[A-Za-z0-9_.\-/ ]+`)
    |(?P<sign>==|!=|<=|>=|&&|\|\||[\[\]{{}}().,\-!?:+*/%<>])
    |(?P<end>\Z))""",
    re.VERBOSE,
)
"""Whitespace and comments, then one token. The upper-case groups have the grammar's names."""
_UNCLOSED_STRING: Final = rf"""(?:"(?:{_ESCAPE}|[^\\"\n\r])*|'(?:{_ESCAPE}|[^\\'\n\r])*)"""
"""An opening quote and the valid string content after it, such as `"abc`."""
_INCOMPLETE_ESCAPE: Final = (
    r"(?:\\(?:[xX][0-9a-fA-F]?|u[0-9a-fA-F]{0,3}|U[0-9a-fA-F]{0,7}|[0-3][0-7]?)?)"
)
"""The start of an escape that lacks its last characters, such as one of two hex digits."""
_ANY_CHARACTER: Final = r"(?s:.)"
_INVALID_TOKEN: Final = re.compile(
    rf"""{_SPACE_AND_COMMENTS}(
    {_UNCLOSED_STRING}{_INCOMPLETE_ESCAPE}?{_ANY_CHARACTER}?
    |[=&|]{_ANY_CHARACTER}?  # half of an operator
    |{_ANY_CHARACTER})""",
    re.VERBOSE,
)
"""The text that cel-go skips after a lexer error, up to the first unmatched character."""

_KEYWORDS: Final = frozenset(("true", "false", "null", "in"))
_CONTROL_CHARACTERS: Final = dict(zip("abfnrtv", "\a\b\f\n\r\t\v", strict=True))
_ESCAPE_IN_STRING: Final = re.compile(
    r"\\(?:([0-3][0-7]{2})|[xX]([0-9a-fA-F]{2})|(u[0-9a-fA-F]{4}|U[0-9a-fA-F]{8})|(.))"
)
"""An escape in a string. The groups: octal digits, hex digits, a code point, one character."""
_ESCAPE_IN_BYTES: Final = re.compile(rb"\\(?:([0-3][0-7]{2})|[xX]([0-9a-fA-F]{2})|([^uU]))")
"""An escape in bytes. The groups: octal digits, hex digits, one character."""


class Token(NamedTuple):
    """A token. `kind` is the operator or keyword itself, or the grammar's token name."""

    kind: str
    text: str
    at: int
    """The offset of its first character."""


def tokenize(text: str, report: Callable[[int, str], None]) -> list[Token]:
    """Return the tokens, ending with `<EOF>`.

    Unrecognized text is skipped, after a call of `report(offset, message)`.
    """
    scanned_tokens: list[Token] = []
    offset = 0
    while True:
        match = _TOKEN.match(text, offset)
        if match is None:
            invalid = _INVALID_TOKEN.match(text, offset)
            if invalid is None:
                return [*scanned_tokens, Token("<EOF>", "<EOF>", len(text))]
            report(invalid.start(1), f"Syntax error: token recognition error at: '{invalid[1]}'")
            offset = invalid.end()
            continue
        group = str(match.lastgroup)
        if group == "end":
            return [*scanned_tokens, Token("<EOF>", "<EOF>", len(text))]
        word = match[group]
        kind = word if group == "sign" or word in _KEYWORDS else group
        scanned_tokens.append(Token(kind, word, match.start(group)))
        offset = match.end()


def _body(literal: str) -> tuple[str, bool]:
    """Return the text between a literal's quotes, and whether the literal is raw."""
    is_raw = literal[0] in "rR"
    quoted = literal[1:] if is_raw else literal
    quote_length = 3 if len(quoted) >= 6 and quoted[:3] in ('"""', "'''") else 1
    return quoted[quote_length:-quote_length].replace("\r\n", "\n").replace("\r", "\n"), is_raw


def decode_string(literal: str) -> str:
    """Decode a string literal. Raises ValueError with cel-go's wording."""
    body, is_raw = _body(literal)
    return body if is_raw or "\\" not in body else _ESCAPE_IN_STRING.sub(_unescape_character, body)


def _unescape_character(escape: re.Match[str]) -> str:
    octal, hex_digits, code_point, simple = escape.groups()
    if simple:
        return _CONTROL_CHARACTERS.get(simple, simple)
    number = int(octal, 8) if octal else int(hex_digits or code_point[1:], 16)
    is_surrogate = 0xD800 <= number < 0xE000
    if number > 0x10FFFF or is_surrogate:
        raise ValueError("invalid unicode code point")
    return chr(number)


def decode_bytes(literal: str) -> bytes:
    """Decode a bytes literal. Raises ValueError with cel-go's wording."""
    body, is_raw = _body(literal[1:])  # without the `b` prefix
    encoded = body.encode()
    if is_raw or b"\\" not in encoded:
        return encoded
    # Unicode escapes are not allowed in bytes. Look for `u` or `U` after an odd number of
    # backslashes; an even number only escape each other.
    if re.search(rb"(?<!\\)(?:\\\\)*\\[uU]", encoded):
        raise ValueError("unable to unescape string")
    return _ESCAPE_IN_BYTES.sub(_unescape_byte, encoded)


def _unescape_byte(escape: re.Match[bytes]) -> bytes:
    octal, hex_digits, simple = escape.groups()
    if simple:
        character = simple.decode("latin1")
        return _CONTROL_CHARACTERS.get(character, character).encode("latin1")
    return bytes((int(octal, 8) if octal else int(hex_digits, 16),))
