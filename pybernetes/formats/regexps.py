r"""Go-compatible regular expressions: no look-around, and linear matching time.

Go's package is modelled on RE2; syntax that differs between Go, RE2 and the Python binding is
translated. `$` matches only the end of the text, and `\d`, `\w` and `\s` are ASCII. Source:
https://pkg.go.dev/regexp/syntax.
"""

import re
from contextlib import suppress
from typing import Any, Final, Protocol

from pybernetes.primitives.dataclass import dataclass
from pybernetes.primitives.memo import memoized

_PROGRAM_BYTES: Final = (8 << 10, 64 << 10, 1 << 20, 8 << 20)
"""Size classes of compiled patterns, up to RE2's limit."""

_ESCAPE: Final = re.compile(
    r"\\(?:x\{(?P<hex>[0-9A-Fa-f]+)\}|Q(?P<quoted>.*?)(?:\\E|\Z)|(?P<refused>[1-9CZ])|.|(?P<end>\Z))"
    r"|\(\?<(?=[A-Za-z_])",
    re.DOTALL,
)
_GO_MESSAGES: Final = {
    "bad repetition operator": "invalid nested repetition operator",
    "invalid named capture group": "invalid named capture",
    "invalid perl operator": "invalid or unsupported Perl syntax",
    "invalid repetition size": "invalid repeat count",
    "missing )": "missing closing )",
    "missing ]": "missing closing ]",
    "no argument for repetition operator": "missing argument to repetition operator",
    "pattern too large - compile failed": "expression too large",
    "unexpected end of regular expression": "missing closing ]",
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

    def fullmatch(self, text: str) -> Any:
        """Return the match of the whole text, or None."""
        ...

    def finditer(self, text: str) -> Any:
        """Return every match."""
        ...


@dataclass(frozen=True, slots=True)
class _CompileError:
    why: str


def compile(pattern: str) -> Regexp:
    """Return a compiled pattern. Raises RegexpError."""
    compiled = _compile_cached(pattern)
    if isinstance(compiled, _CompileError):
        raise RegexpError(compiled.why)
    return compiled


def fits(pattern: str, bytes_max: int) -> bool:
    """Return whether a valid pattern compiles within this much memory.

    The time to match one character grows with the size of the compiled program.
    """
    import re2

    re2.set_fallback_notification(re2.FALLBACK_EXCEPTION)
    unique = f"(?P<fits{bytes_max}>)"  # the binding's cache ignores max_mem
    try:
        re2.compile(_ESCAPE.sub(_translated, pattern) + unique, re2.ASCII, max_mem=bytes_max)
    except re2.error:
        return False
    finally:
        re2.purge()
    return True


def _compile(pattern: str) -> Regexp | _CompileError:
    import re2  # few processes need it

    re2.set_fallback_notification(re2.FALLBACK_EXCEPTION)
    try:
        translated = _ESCAPE.sub(_translated, pattern)
    except RegexpError as error:
        return _CompileError(str(error))
    try:
        compiled: Regexp = re2.compile(translated, re2.ASCII)
        re2.purge()  # the binding's own cache keeps patterns of any size
        return compiled
    except (re2.error, OverflowError) as error:
        reason = str(error)
    if reason.startswith("missing )"):  # RE2 also reports this for an extra ")"
        with suppress(re2.error):
            re2.compile(f"({translated}", re2.ASCII)
            re2.purge()
            return _CompileError(_message("unexpected )", pattern))
    return _CompileError(_go_message(reason, pattern))


def _program_bytes(pattern: str) -> int:
    """Estimate a compiled pattern's memory, which the binding does not report."""
    with suppress(RegexpError, OverflowError):
        for size in _PROGRAM_BYTES:
            if fits(pattern, size):
                return size
    return 0  # invalid


_compile_cached = memoized(_compile, _program_bytes)


def _translated(match: re.Match[str]) -> str:
    if match["refused"]:
        raise RegexpError(_message("invalid escape sequence", match[0]))
    if match["end"] is not None:
        raise RegexpError(_message("trailing backslash at end of expression", ""))
    if match["hex"]:
        code = int(match["hex"], 16)
        if code > 0x10FFFF:
            raise RegexpError(_message("invalid escape sequence", match[0]))
        return re.escape(chr(code))
    if match["quoted"] is not None:
        return re.escape(match["quoted"])
    return "(?P<" if match[0] == "(?<" else match[0]


def _go_message(message: str, pattern: str) -> str:
    reason, _, fragment = message.partition(": ")
    return _message(_GO_MESSAGES.get(reason, reason), fragment or pattern)


def _message(reason: str, fragment: str) -> str:
    return f"error parsing regexp: {reason}: `{fragment}`"
