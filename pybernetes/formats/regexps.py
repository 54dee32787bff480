r"""Go-compatible regular expressions: no look-around, and linear matching time.

Patterns are matched by the RE2 library, through its Python binding pyre2. Go's package is modelled
on RE2, so only a few tokens must be translated or rejected first, and error messages are reworded.
`$` matches only the end of the text, and `\d`, `\w` and `\s` are ASCII.

Source: https://pkg.go.dev/regexp/syntax.
"""

import re
from collections.abc import Iterator
from contextlib import suppress
from itertools import accumulate, groupby
from typing import Any, Final, Protocol

from pybernetes.primitives.dataclass import dataclass
from pybernetes.primitives.memo import memoized

from . import pyre2
from .pyre2 import Re2Error

_PROGRAM_SIZES_TO_TRY: Final = (8 << 10, 64 << 10, 1 << 20, 8 << 20)
"""The memory limits that `_program_bytes` tries in turn. The last one is RE2's own limit."""

_ESCAPE: Final = re.compile(
    r"\\(?:"
    r"x\{(?P<hex>[0-9A-Fa-f]+)\}"
    r"|(?P<octal>0[0-7]{0,2}|[1-7][0-7]{1,2})"
    r"|Q(?P<quoted>.*?)(?:\\E|\Z)"  # literal text, up to \E
    r"|(?P<refused>[1-9CZ])"  # back references and other escapes that Go lacks
    r"|."  # an escape that needs no translation
    r"|(?P<end>\Z)"  # a trailing backslash
    r")",
    re.DOTALL,
)
_CLASS_MEMBER: Final = (
    r"\[:\^?[a-z]++:\]"  # a named class, such as [:alpha:]
    r"|\\Q.*?(?:\\E|\Z)"  # literal text, up to \E
    r"|\\."  # any other escape
    r"|[^\]]"  # any character but the closing bracket
)
_CLASS: Final = (
    r"(?P<class>\[\^?+"  # [ or [^
    r"\]?+"  # a bracket in first place is an ordinary member
    rf"(?:{_CLASS_MEMBER})*+)"
    r"(?P<closed>\])?"
)
"""A character class, whose closing bracket may be missing."""
_SPECIAL_GROUP_START: Final = r"\(\?(?:P?<(?P<name>\w++)>|(?P<behind><[=!]))"
"""The start of a named group or of a look-behind."""
_TOKEN: Final = re.compile(f"{_ESCAPE.pattern}|{_CLASS}|{_SPECIAL_GROUP_START}", re.DOTALL)
"""The syntax that Go and pyre2 do not treat alike."""
_GO_MESSAGES: Final = {
    "bad repetition operator": "invalid nested repetition operator",
    "invalid named capture group": "invalid named capture",
    "invalid perl operator": "invalid or unsupported Perl syntax",
    "invalid repetition size": "invalid repeat count",
    "missing ]": "missing closing ]",
    "no argument for repetition operator": "missing argument to repetition operator",
    "pattern too large - compile failed": "expression too large",
}
"""Maps RE2's error messages to Go's."""


class RegexpError(ValueError):
    """A pattern that Go rejects, with Go's error message."""


class Regexp(Protocol):
    """A compiled pattern with a subset of the `re.Pattern` methods."""

    groups: int

    def search(self, text: str) -> Any:
        """Return the first match, or None."""
        ...

    def finditer(self, text: str) -> Any:
        """Return every match. pyre2 repeats some empty ones: use `matches`."""
        ...


@dataclass(frozen=True, slots=True)
class _Rejection:
    """A rejection as a value, so that it is cached too."""

    message: str


def compile(pattern: str) -> Regexp:
    """Return a compiled pattern. Raises RegexpError."""
    compiled = _compile_cached(pattern)
    if isinstance(compiled, _Rejection):
        raise RegexpError(compiled.message)
    return compiled


def matches(regexp: Regexp, text: str) -> Iterator[Any]:
    """Yield every match, at most one for each position."""
    # After an empty match, pyre2 advances by one byte, which may be inside a character.
    for _, at_position in groupby(regexp.finditer(text), lambda match: match.start()):
        *_, last = at_position
        yield last


def fits(pattern: str, bytes_max: int) -> bool:
    """Return whether a valid pattern compiles within this much memory.

    The time to match one character grows with the size of the compiled program.
    """
    try:
        pyre2.compile(_TOKEN.sub(_translate_token, pattern), bytes_max)
    except Re2Error:
        return False
    return True


def _compile(pattern: str) -> Regexp | _Rejection:
    try:
        translated = _TOKEN.sub(_translate_token, pattern)
    except RegexpError as error:
        return _Rejection(str(error))
    try:
        compiled: Regexp = pyre2.compile(translated)
        return compiled
    except Re2Error as error:
        return _Rejection(_reword_re2_error(str(error), pattern))


def _program_bytes(pattern: str) -> int:
    """Estimate a compiled pattern's memory, which the binding does not report."""
    with suppress(RegexpError):
        for size in _PROGRAM_SIZES_TO_TRY:
            if fits(pattern, size):
                return size
    return 0  # invalid


# The cache is limited by memory, and cannot itself measure what RE2 has allocated.
_compile_cached = memoized(_compile, hidden_bytes=_program_bytes)


def _translate_token(token: re.Match[str]) -> str:
    """Rewrite one token from Go's syntax to pyre2's. Raises RegexpError if Go rejects it."""
    if token["class"]:
        if not token["closed"]:
            raise RegexpError(_format_error("missing closing ]", token[0]))
        return _ESCAPE.sub(_translate_escape_in_class, token[0])
    if token["behind"]:
        raise RegexpError(_format_error("invalid or unsupported Perl syntax", "(?<"))
    if name := token["name"]:
        if not name.isascii():
            raise RegexpError(_format_error("invalid named capture", token[0]))
        return f"(?P<{name}>"
    return _translate_escape(token)


def _translate_escape_in_class(match: re.Match[str]) -> str:
    if match[0] == r"\b":  # Go refuses it in a class, but a stored CRD may have it
        return r"\x08"  # backspace
    return _translate_escape(match)


def _translate_escape(match: re.Match[str]) -> str:
    if match["refused"]:
        raise RegexpError(_format_error("invalid escape sequence", match[0]))
    if match["end"] is not None:
        raise RegexpError(_format_error("trailing backslash at end of expression", ""))
    if match["hex"]:
        code = int(match["hex"], 16)
        if code > 0x10FFFF:
            raise RegexpError(_format_error("invalid escape sequence", match[0]))
        return _literal_pattern(code)
    if match["octal"]:
        return _literal_pattern(int(match["octal"], 8))
    if match["quoted"] is not None:
        return re.escape(match["quoted"])
    return match[0]


def _literal_pattern(code: int) -> str:
    """Return a pattern for one character. A bare digit or letter could become syntax."""
    character = chr(code)
    return rf"\x{code:02x}" if character.isascii() else character


def _reword_re2_error(message: str, pattern: str) -> str:
    reason, _, fragment = message.partition(": ")
    if reason in ("missing )", "unexpected )"):  # pyre2 reports the first for both
        reason = "unexpected )" if _closes_no_group(pattern) else "missing closing )"
        return _format_error(reason, pattern)
    return _format_error(_GO_MESSAGES.get(reason, reason), fragment or pattern)


def _closes_no_group(pattern: str) -> bool:
    """Return whether some ")" has no "(" before it."""
    # Drop escapes and classes, whose parentheses are literal. A named group keeps its "(".
    structure = _TOKEN.sub(lambda token: "(" if token["name"] else "", pattern)
    steps = (1 if bracket == "(" else -1 for bracket in re.findall("[()]", structure))
    return any(depth < 0 for depth in accumulate(steps))


def _format_error(reason: str, fragment: str) -> str:
    return f"error parsing regexp: {reason}: `{fragment}`"
