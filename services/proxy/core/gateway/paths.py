"""URL path normalization (RFC 3986, section 6.2.2), so that no spelling gets around a route.

`/admin`, `/%61dmin` and `/x/../admin` may all be the same to a backend. A *reading* is the path
that some server takes the client's *spelling* to mean. The router looks at up to three:

- The normal reading decodes needless escapes, merges slashes and resolves dot segments.
- The lenient reading also decodes "%2F", takes a backslash for a slash, and drops `;parameters`.
- The reading of nginx decodes "%2F" before it resolves dot segments.
"""

import re
from typing import Final
from urllib.parse import quote, unquote_to_bytes

from pybernetes.formats.http1 import HttpError
from pybernetes.primitives.memo import memoized

PATH_BYTES_MAX: Final = 8_192
"""The longest path, and the longest header or query value that a regex is run on."""

_UNESCAPED: Final = "/!$&'()*+,;=:@"
"""Characters allowed unescaped in a path, besides letters, digits and `-._~`."""

is_plain: Final = re.compile(r"(?:/[\w~-][\w.~-]*)*/?", re.ASCII).fullmatch
"""Matches paths that are normalized, and that every backend reads in the same way.

Their segments have only letters, digits and `-._~`, and do not start with a dot: `/img/a.png`.
"""

_MALFORMED_ESCAPE: Final = re.compile(
    r"%(?![0-9A-Fa-f]{2})|%00"
)  # "%" without two hex digits, or NUL
_ESCAPE_OR_RAW: Final = re.compile(r"%[0-9A-Fa-f]{2}|[^!-~]")  # %XX, or not visible ASCII
_UNRESERVED: Final = re.compile(r"[\w.~-]", re.ASCII)
_PARAMETERS: Final = re.compile(rb";[^/]*")  # as in /cart;jsessionid=1

has_dot_segment: Final = re.compile(r"/(?:\.|%2[eE]){1,2}(?:/|$)").search
"""Finds a segment `.` or `..`, even if its dots are escaped."""


def check_length(path: str) -> None:
    """Raise HttpError for a path that is too long."""
    if len(path) > PATH_BYTES_MAX:
        raise HttpError(414, "the path is too long")


def normalize(path: str) -> str:
    """Decode needless escapes, merge slashes and resolve dot segments. Raises HttpError.

    Each character of `path` stands for one byte. Escapes that change the meaning, like %2F, stay.
    """
    if _MALFORMED_ESCAPE.search(path):
        raise HttpError(400, "malformed percent-encoding in the path")
    return _resolve_dot_segments(_ESCAPE_OR_RAW.sub(_normalize_character, path))


def nginx_reading(path: str) -> str:
    """Return a path as nginx matches it: decoded first, and then resolved. Raises HttpError."""
    if "%" not in path:
        return path
    decoded = unquote_to_bytes(path.encode("latin-1")).decode(errors="replace")
    # nginx's regex engine (PCRE) lets `$` match before a final newline, but ours (RE2) does not.
    if decoded.endswith("\n"):
        raise HttpError(400, "the path ends with a line break")
    return _resolve_dot_segments(decoded)


def _resolve_dot_segments(path: str) -> str:
    segments = path.split("/")
    resolved: list[str] = []
    for segment in segments:
        if segment == "..":
            del resolved[-1:]
        elif segment not in ("", "."):
            resolved.append(segment)
    if segments[-1] in ("", ".", ".."):
        resolved.append("")  # the result ends with a slash
    return "/" + "/".join(resolved)


def _normalize_character(match: re.Match[str]) -> str:
    """Return an escape or a raw byte in normal form: plain if unreserved, or else as %XX."""
    text = match[0]
    code = ord(text) if len(text) == 1 else int(text[1:], 16)
    return chr(code) if _UNRESERVED.match(chr(code)) else f"%{code:02X}"


def lenient_reading(path: str) -> str:
    """Return a path as the most lenient backend reads it. Raises HttpError for dot segments.

    Such a backend decodes every escape, takes a backslash for a slash, and drops `;parameters`.
    """
    decoded = unquote_to_bytes(path).replace(b"\\", b"/")
    segments = _PARAMETERS.sub(b"", decoded).split(b"/")
    if b".." in segments or b"." in segments:
        raise HttpError(400, "ambiguous dot segment in the path")
    return normalize(quote(b"/".join(segments), _UNESCAPED + '"<>[]^`{|}'))


def escape(text: str) -> str:
    """Percent-encode the characters of a configured path or URL that would break a request line."""
    return quote(text, _UNESCAPED + "%?#[]")


@memoized
def rule_path(path: str) -> str:
    """Normalize the path of a routing rule, so that it can be compared with normalized requests."""
    one_character_per_byte = path.encode().decode("latin-1")
    # A "%" that starts no valid escape stands for itself.
    escaped = _MALFORMED_ESCAPE.sub(
        lambda match: "%25" + match[0].removeprefix("%"), one_character_per_byte
    )
    return normalize(escaped)
