"""Parses URLs as Go does, with Go's error messages.

Source: Go's package net/url.
"""

import json
import re
from typing import Final
from urllib.parse import quote, unquote

from pybernetes.primitives.dataclass import dataclass

from . import addresses

_SCHEME: Final = re.compile(r"(?:([A-Za-z][A-Za-z0-9+.-]*))?:")
_ESCAPE: Final = re.compile("%(?![0-9A-Fa-f]{2})")
_HOST_ESCAPE: Final = re.compile("%(?!25)[0-7][0-9A-Fa-f]")
_NOT_IN_HOST: Final = re.compile(r"""[^A-Za-z0-9\-_.~!$&'()*+,;=:\[\]<>"%\x80-\U0010ffff]""")
_USER: Final = re.compile(r"[A-Za-z0-9\-._:~!$&'()*+,;=%@]*")
_PORT: Final = re.compile("(?::[0-9]*)?")
_PATH: Final = re.compile(r"[A-Za-z0-9\-_.~$&+,/:;=@!'()*\[\]%]*")
_PATH_SAFE: Final = "$&+,/:;=@~"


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
        if not host.endswith("]") and ":" in host:
            host = host[: host.rindex(":")] if _PORT.fullmatch(host[host.rindex(":") :]) else host
        return host[1:-1] if host.startswith("[") and host.endswith("]") else host

    @property
    def port(self) -> str:
        """The digits after the host."""
        _, _, port = self.host.rpartition("]")[2].rpartition(":")
        return port if ":" in self.host.rpartition("]")[2] else ""

    def values(self) -> dict[str, list[str]]:
        """Return the parameters of the query, each with all its values."""
        query_values: dict[str, list[str]] = {}
        for pair in self.query.split("&"):
            key, _, value = pair.partition("=")
            if pair and ";" not in pair and not _ESCAPE.search(pair):
                query_values.setdefault(_unescaped(key), []).append(_unescaped(value))
        return query_values


def parse(text: str) -> Url:
    """Parse a URL. Raises ValueError with Go's wording."""
    check(text)
    before, _, fragment = text.partition("#")
    url = _read(before, text, may_lack_scheme=True)
    if problem := _escape_error(fragment):
        raise _parse_error(text, problem)
    return Url(
        url.scheme,
        url.opaque,
        url.user,
        url.host,
        url.path,
        url.query,
        fragment,
    )


def check(text: str) -> None:
    """Raise ValueError unless a string is a valid request URI: an absolute URL or path."""
    _read(text, text, may_lack_scheme=False)


def _read(text: str, original: str, *, may_lack_scheme: bool) -> Url:
    if re.search(r"[\x00-\x1f\x7f]", text):
        raise _parse_error(original, "net/url: invalid control character in URL")
    if not text:
        raise _parse_error(original, "empty url")
    if text == "*":
        return Url(path="*")
    match = _SCHEME.match(text)
    if match and not match[1]:
        raise _parse_error(original, "missing protocol scheme")
    scheme, rest = (match[1].lower(), text[match.end() :]) if match else ("", text)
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
        user, host = _authority(authority, original)
    if problem := _escape_error(rest):
        raise _parse_error(original, problem)
    path = rest if _PATH.fullmatch(rest) else quote(unquote(rest), safe=_PATH_SAFE)
    return Url(scheme, "", user, host, path, query)


def _authority(text: str, original: str) -> tuple[str, str]:
    user, at, host = text.rpartition("@")
    port = host.rpartition("]")[2] if "[" in host else host[host.find(":") :] if ":" in host else ""
    if "[" in host and "]" not in host:
        raise _parse_error(original, "missing ']' in host")
    if not _PORT.fullmatch(port):
        raise _parse_error(original, f"invalid port {json.dumps(port)} after host")
    if problem := _host_error(host):
        raise _parse_error(original, problem)
    if at and not _USER.fullmatch(user):
        raise _parse_error(original, "net/url: invalid userinfo")
    if problem := _escape_error(user):
        raise _parse_error(original, problem)
    return user, unquote(host)


def _host_error(host: str) -> str:
    if problem := _escape_error(host):
        return problem
    if match := _HOST_ESCAPE.search(host):
        return f"invalid URL escape {json.dumps(match[0])}"
    if match := _NOT_IN_HOST.search(host):
        return f"invalid character {json.dumps(match[0])} in host name"
    if "[" in host:
        literal = unquote(host[host.rindex("[") + 1 : host.rindex("]")])
        try:
            if addresses.address(literal).version == 4:
                return "invalid IP-literal"
        except ValueError as error:
            return f"invalid host: {error}"
    return ""


def _escape_error(text: str) -> str:
    match = _ESCAPE.search(text)
    return f"invalid URL escape {json.dumps(text[match.start() :][:3])}" if match else ""


def _unescaped(text: str) -> str:
    return unquote(text.replace("+", " "))


def _parse_error(text: str, reason: str) -> ValueError:
    return ValueError(f"parse {json.dumps(text, ensure_ascii=False)}: {reason}")
