"""The nginx variables that annotations may use in URLs and header values."""

import re
from collections.abc import Callable, Mapping
from typing import Final, NamedTuple
from urllib.parse import quote

from pybernetes.formats.http1 import HttpError

from .hosts import parse_authority
from .messages import Origin, Request, value_of

EXPANDED_BYTES_MAX: Final = 64 << 10
HOSTS: Final = ("host", "server_name", "http_host", "best_http_host")

_VARIABLE: Final = re.compile(r"\$(?:\{(\w+)\}|(\w*))", re.ASCII)
_NOT_IN_URL: Final = re.compile(r"[^!-~]")


class Routed(NamedTuple):
    """A request with the path and query (including its `?`) that routing gave it."""

    request: Request
    origin: Origin
    path: str
    query: str


_VALUES: Final[Mapping[str, Callable[[Routed], str]]] = {
    **dict.fromkeys(HOSTS[:2], lambda x: parse_authority(x.request.authority)[0]),
    **dict.fromkeys(HOSTS[2:], lambda x: x.request.authority.decode()),
    **dict.fromkeys(
        ("scheme", "pass_access_scheme"),
        lambda x: "http" if x.origin.server_name is None else "https",
    ),
    **dict.fromkeys(("args", "query_string"), lambda x: x.query[1:]),
    "is_args": lambda x: x.query[:1],
    "uri": lambda x: x.path,
    "request_uri": lambda x: x.path + x.query,
    "escaped_request_uri": lambda x: quote(x.path + x.query, "", "latin-1"),
    "request_method": lambda x: x.request.method.decode("latin-1"),
    "remote_addr": lambda x: x.origin.client_ip,
}


def unknown(template: str) -> list[str]:
    """Return the variables in a template that have no value here."""
    names = (braced or plain for braced, plain in _VARIABLE.findall(template))
    return [f"${each}" for each in names if each not in _VALUES and not each.startswith("http_")]


def expand(template: str, routed: Routed) -> str:
    """Return a template with the values of a request. Raises HttpError."""
    room = EXPANDED_BYTES_MAX

    def value(match: re.Match[str]) -> str:
        nonlocal room
        if (name := match[1] or match[2]) in _VALUES:
            text = _VALUES[name](routed)
        else:
            header = name.removeprefix("http_").replace("_", "-").lower().encode()
            text = (value_of(routed.request.headers, header) or b"").decode("latin-1")
        if (room := room - len(text)) < 0:
            raise HttpError(414, "the request is too long for the route's nginx variables")
        return text

    return _VARIABLE.sub(value, template)


def expand_url(template: str, routed: Routed) -> bytes:
    """Like `expand`, but escapes the characters that would break a request line."""
    return _NOT_IN_URL.sub(lambda x: f"%{ord(x[0]):02X}", expand(template, routed)).encode()
