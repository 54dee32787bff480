"""Expands the nginx variables, such as `$host`, in the URLs and headers of Ingress annotations."""

import re
from collections.abc import Callable, Mapping
from typing import Final, NamedTuple
from urllib.parse import quote

from pybernetes.formats.http1 import HttpError

from .hosts import parse_authority
from .messages import Origin, Request, value_of

EXPANDED_BYTES_MAX: Final = 64 << 10
HOSTS: Final = ("host", "server_name", "http_host", "best_http_host")
"""The variables that stand for the request's host."""

_VARIABLE: Final = re.compile(r"\$(?:\{(\w+)\}|(\w*))", re.ASCII)
"""Matches `${name}` or `$name`."""
_NOT_IN_URL: Final = re.compile(r"[^!-~]")
"""Matches a space, and anything that is not printable ASCII."""


class Routed(NamedTuple):
    """A request with the path and query (including its `?`) that routing gave it."""

    request: Request
    origin: Origin
    path: str
    query: str


def _host_name(routed: Routed) -> str:
    host, _ = parse_authority(routed.request.authority)
    return host


def _scheme(routed: Routed) -> str:
    """Return the request's scheme. The SNI `server_name` is None only without TLS."""
    return "http" if routed.origin.server_name is None else "https"


_VALUES: Final[Mapping[str, Callable[[Routed], str]]] = {
    "host": _host_name,
    "server_name": _host_name,
    "http_host": lambda routed: routed.request.authority.decode(),
    "best_http_host": lambda routed: routed.request.authority.decode(),
    "scheme": _scheme,
    "pass_access_scheme": _scheme,
    "args": lambda routed: routed.query[1:],
    "query_string": lambda routed: routed.query[1:],
    "is_args": lambda routed: routed.query[:1],
    "uri": lambda routed: routed.path,
    "request_uri": lambda routed: routed.path + routed.query,
    "escaped_request_uri": lambda routed: quote(
        routed.path + routed.query, safe="", encoding="latin-1"
    ),
    "request_method": lambda routed: routed.request.method.decode("latin-1"),
    "remote_addr": lambda routed: routed.origin.client_ip,
}
"""The supported variables. In addition, `$http_NAME` is the request header NAME."""


def unknown(template: str) -> list[str]:
    """Return the variables in a template that have no value here."""
    names = (braced or plain for braced, plain in _VARIABLE.findall(template))
    return [f"${name}" for name in names if name not in _VALUES and not name.startswith("http_")]


def expand(template: str, routed: Routed) -> str:
    """Return a template with the values of a request. Raises HttpError."""
    remaining_bytes = EXPANDED_BYTES_MAX

    def substitute(match: re.Match[str]) -> str:
        nonlocal remaining_bytes
        braced_name, plain_name = match.groups()
        name = braced_name or plain_name
        if name in _VALUES:
            text = _VALUES[name](routed)
        else:
            header = name.removeprefix("http_").replace("_", "-").lower().encode()
            text = (value_of(routed.request.headers, header) or b"").decode("latin-1")
        remaining_bytes -= len(text)
        if remaining_bytes < 0:
            raise HttpError(414, "the request is too long for the route's nginx variables")
        return text

    return _VARIABLE.sub(substitute, template)


def expand_url(template: str, routed: Routed) -> bytes:
    """Like `expand`, but escapes the characters that would break a request line."""
    return _NOT_IN_URL.sub(lambda match: f"%{ord(match[0]):02X}", expand(template, routed)).encode()
