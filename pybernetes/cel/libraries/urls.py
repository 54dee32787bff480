"""Parses URLs as Go does, with Go's error messages.

Source: Go's package net/url.
"""

import json
import re
from dataclasses import replace
from typing import Final
from urllib.parse import quote, unquote

from pybernetes.primitives.dataclass import dataclass

from . import addresses

_SCHEME: Final = re.compile(r"(?:([A-Za-z][A-Za-z0-9+.-]*))?:")
"""A scheme and its colon. A bare colon matches too, so that it can be reported as an error."""
_INVALID_ESCAPE: Final = re.compile("%(?![0-9A-Fa-f]{2})")
"""A `%` that is not followed by two hexadecimal digits."""
_HOST_ESCAPE: Final = re.compile("%(?!25)[0-7][0-9A-Fa-f]")
"""An escaped ASCII character, which a host may not have, except for `%` itself."""
_NOT_IN_HOST: Final = re.compile(r"""[^A-Za-z0-9\-_.~!$&'()*+,;=:\[\]<>"%\x80-\U0010ffff]""")
_USER: Final = re.compile(r"[A-Za-z0-9\-._:~!$&'()*+,;=%@]*")
_PORT: Final = re.compile("(?::[0-9]*)?")
_ESCAPED_PATH: Final = re.compile(r"[A-Za-z0-9\-_.~$&+,/:;=@!'()*\[\]%]*")
"""A path that needs no further escaping."""
_PATH_SAFE: Final = "$&+,/:;=@~"
"""The punctuation that stays as it is when a path is escaped."""


@dataclass(frozen=True, slots=True)
class Url:
    """The parts of an absolute URL or path."""

    scheme: str = ""
    opaque: str = ""
    """The text after the scheme if it is not a path, as in `mailto:me`."""
    user: str = ""
    host: str = ""
    path: str = ""
    """The path as written if validly escaped; otherwise re-escaped."""
    query: str = ""
    fragment: str = ""

    @property
    def hostname(self) -> str:
        """The host without a port, and without the brackets of an IPv6 address."""
        host = self.host
        name, colon, port = host.rpartition(":")
        if colon and _PORT.fullmatch(colon + port):
            host = name
        return host[1:-1] if host.startswith("[") and host.endswith("]") else host

    @property
    def port(self) -> str:
        """The digits after the host."""
        _, _, after_brackets = self.host.rpartition("]")
        _, colon, port = after_brackets.rpartition(":")
        return port if colon else ""

    def values(self) -> dict[str, list[str]]:
        """Return the parameters of the query, each with all its values.

        As in Go, a parameter with a semicolon or an invalid escape is skipped.
        """
        query_values: dict[str, list[str]] = {}
        for pair in self.query.split("&"):
            key, _, value = pair.partition("=")
            if pair and ";" not in pair and not _INVALID_ESCAPE.search(pair):
                query_values.setdefault(_unescape_query(key), []).append(_unescape_query(value))
        return query_values


def parse(text: str) -> Url:
    """Parse a URL. Raises ValueError with Go's wording."""
    # The text is read twice. As a request URI it is only validated, because that form has no
    # fragment: `#top` would end up in the path or the query.
    check(text)
    before, _, fragment = text.partition("#")
    url = _split_url(before, text, may_lack_scheme=True)
    if problem := _escape_error(fragment):
        raise _parse_error(text, problem)
    return replace(url, fragment=fragment)


def check(text: str) -> None:
    """Raise ValueError unless a string is a valid request URI: an absolute URL or path."""
    _split_url(text, text, may_lack_scheme=False)


def _split_url(text: str, original: str, *, may_lack_scheme: bool) -> Url:
    """Split a URL into its parts. Raises ValueError, whose message quotes `original`.

    With `may_lack_scheme`, `//host/path` has a host; otherwise all of it is a path.
    """
    if re.search(r"[\x00-\x1f\x7f]", text):
        raise _parse_error(original, "net/url: invalid control character in URL")
    if not text:
        raise _parse_error(original, "empty url")
    if text == "*":
        return Url(path="*")
    match = _SCHEME.match(text)
    if match and not match[1]:
        raise _parse_error(original, "missing protocol scheme")
    scheme = match[1].lower() if match else ""
    rest = text[match.end() :] if match else text
    rest, _, query = rest.partition("?")
    if not rest.startswith("/"):
        if scheme:
            return Url(scheme, opaque=rest, query=query)
        raise _parse_error(original, "invalid URI for request")
    user = host = ""
    may_have_host = scheme or (may_lack_scheme and not rest.startswith("///"))
    if may_have_host and rest.startswith("//"):
        authority, slash, rest = rest[2:].partition("/")
        rest = slash + rest
        user, host = _parse_authority(authority, original)
    if problem := _escape_error(rest):
        raise _parse_error(original, problem)
    path = rest if _ESCAPED_PATH.fullmatch(rest) else quote(unquote(rest), safe=_PATH_SAFE)
    return Url(scheme, user=user, host=host, path=path, query=query)


def _parse_authority(text: str, original: str) -> tuple[str, str]:
    """Return the user and the host of `user@host:port`; the host includes the port."""
    user, at_sign, host = text.rpartition("@")
    if "[" in host:
        _, _, port = host.rpartition("]")
    else:
        _, colon, digits = host.partition(":")
        port = colon + digits
    if "[" in host and "]" not in host:
        raise _parse_error(original, "missing ']' in host")
    if not _PORT.fullmatch(port):
        raise _parse_error(original, f"invalid port {json.dumps(port)} after host")
    if problem := _host_error(host):
        raise _parse_error(original, problem)
    if at_sign and not _USER.fullmatch(user):
        raise _parse_error(original, "net/url: invalid userinfo")
    if problem := _escape_error(user):
        raise _parse_error(original, problem)
    return user, unquote(host)


def _host_error(host: str) -> str:
    """Return what is wrong with a host, or "" if it is valid."""
    if problem := _escape_error(host):
        return problem
    if match := _HOST_ESCAPE.search(host):
        return f"invalid URL escape {json.dumps(match[0])}"
    if match := _NOT_IN_HOST.search(host):
        return f"invalid character {json.dumps(match[0])} in host name"
    # Brackets must enclose an IPv6 address.
    if "[" in host:
        literal = unquote(host[host.rindex("[") + 1 : host.rindex("]")])
        try:
            if addresses.parse_address(literal).version == 4:
                return "invalid IP-literal"
        except ValueError as error:
            return f"invalid host: {error}"
    return ""


def _escape_error(text: str) -> str:
    """Return an error that quotes the first invalid escape, such as `%zz`; "" if there is none."""
    match = _INVALID_ESCAPE.search(text)
    return f"invalid URL escape {json.dumps(text[match.start() :][:3])}" if match else ""


def _unescape_query(text: str) -> str:
    return unquote(text.replace("+", " "))


def _parse_error(text: str, reason: str) -> ValueError:
    return ValueError(f"parse {json.dumps(text, ensure_ascii=False)}: {reason}")
