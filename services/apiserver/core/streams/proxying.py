"""The proxy subresource: resolves the target, and rewrites requests and responses.

Pure. Source: Kubernetes staging/src/k8s.io/apimachinery/pkg/util/net/port_split.go and
staging/src/k8s.io/apimachinery/pkg/util/proxy.
"""

from collections.abc import Iterable, Mapping
from posixpath import normpath

from pybernetes.formats.channels import BEARER
from pybernetes.formats.urls import urlsplit
from pybernetes.machinery.errors import BadRequest
from pybernetes.primitives.dataclass import dataclass

Fields = list[tuple[str, str]]
"""HTTP headers, as (name, value)."""

HTTP = "http"
HTTPS = "https"
DEFAULT_PORTS = {HTTP: 80, HTTPS: 443}

HOP_BY_HOP = frozenset(
    {
        "connection",
        "keep-alive",
        "proxy-authenticate",
        "proxy-authorization",
        "proxy-connection",
        "te",
        "trailer",
        "transfer-encoding",
        "upgrade",
    }
)
"""Hop-by-hop headers, which are not forwarded. Source: RFC 9110, section 7.6.1."""

_NOT_FORWARDED = frozenset({"authorization", "content-length", "expect", "x-forwarded-for"})
"""Headers that are meant for the API server, or that the proxy sets itself."""
_CROSS_ORIGIN = frozenset(
    f"access-control-allow-{suffix}" for suffix in ("credentials", "headers", "methods", "origin")
)
"""CORS headers are dropped: a backend must not set the API server's CORS policy."""
_NOT_FORWARDED_PREFIXES = ("impersonate-", "x-remote-")
_PROTOCOLS_HEADER = "sec-websocket-protocol"
"""The header that lists WebSocket subprotocols.

A browser sends its token as a subprotocol that starts with `BEARER`. The backend must not see it.
"""


@dataclass(frozen=True, slots=True)
class ProxyName:
    """The target of a proxy URL, which is written `[scheme:]name[:port]`."""

    name: str
    scheme: str = ""
    port: str = ""


def parse_name(text: str, label: str) -> ProxyName:
    """Parse the `[scheme:]name[:port]` of a proxy URL.

    Raises BadRequest, whose message names the kind of target with `label`, such as "pod".
    """
    match text.split(":"):
        case [name] if name:
            return ProxyName(name)
        case [name, port] if name:
            return ProxyName(name, "", port)
        case [scheme, name, port] if name and scheme in ("", HTTP, HTTPS):
            return ProxyName(name, scheme, port)
    raise BadRequest(f'invalid {label} request "{text}"')


def parse_port(text: str) -> int:
    """Parse a port number. Raises BadRequest."""
    number = int(text) if text.isascii() and text.isdigit() and len(text) < 6 else 0
    if not 0 < number <= 65535:
        raise BadRequest(f'invalid port "{text}"')
    return number


def split_target(target: str) -> tuple[str, str, str]:
    """Split a request target into the proxy prefix, the backend path, and the query with its `?`.

    For example, `/api/v1/nodes/a/proxy/logs?x=1` gives `/api/v1/nodes/a/proxy`, `/logs` and `?x=1`.
    The path keeps its escapes, and is empty if not even a slash follows the prefix.
    """
    path, question_mark, query = target.partition("?")
    parts = path.split("/")
    # The prefix is /api/v1/namespaces/NAMESPACE/pods/NAME/proxy or the same for services (8 parts,
    # counting the empty first one), or /api/v1/nodes/NAME/proxy (6 parts).
    depth = 8 if parts[3:4] == ["namespaces"] else 6
    prefix = "/".join(parts[:depth])
    return prefix, path[len(prefix) :], question_mark + query


def request_fields(
    received: Mapping[str, str], *, peer: str, uri: str, scheme: str, is_upgrade: bool
) -> Fields:
    """Return the headers to forward. `peer` is the client's address, `uri` its request URI."""
    connection_headers = _connection_headers(received.get("connection", ""))
    headers = []
    for name, value in received.items():
        lower_name = name.lower()
        is_hop_by_hop = lower_name in HOP_BY_HOP or lower_name in connection_headers
        is_private = lower_name in _NOT_FORWARDED or lower_name.startswith(_NOT_FORWARDED_PREFIXES)
        if not is_hop_by_hop and not is_private and lower_name != _PROTOCOLS_HEADER:
            headers.append((name, value))
    offered = [protocol.strip() for protocol in received.get(_PROTOCOLS_HEADER, "").split(",")]
    protocols = ", ".join(
        protocol for protocol in offered if protocol and not protocol.startswith(BEARER)
    )
    if protocols:
        headers.append(("Sec-WebSocket-Protocol", protocols))
    if is_upgrade:
        headers += [("Connection", "Upgrade"), ("Upgrade", received.get("upgrade", ""))]
    else:
        headers.append(("Connection", "close"))
    earlier_hops = received.get("x-forwarded-for", "")
    if peer:
        headers.append(("X-Forwarded-For", f"{earlier_hops}, {peer}" if earlier_hops else peer))
    header_names = {name.lower() for name, _ in headers}
    for name, value in (
        ("X-Forwarded-Uri", uri),
        ("X-Forwarded-Host", received.get("host", "")),
        ("X-Forwarded-Proto", scheme),
    ):
        if name.lower() not in header_names:
            headers.append((name, value))
    return headers


def response_fields(
    received: Iterable[tuple[str, str]], prefix: str, hosts: Iterable[str]
) -> Fields:
    """Return the response headers, with locations on `hosts` rewritten to go through `prefix`."""
    headers = []
    for name, value in received:
        lower_name = name.lower()
        if lower_name in HOP_BY_HOP or lower_name in _CROSS_ORIGIN or lower_name == "date":
            continue
        if lower_name in ("location", "content-location"):
            value = location(value, prefix, hosts)
        headers.append((name, value))
    return headers


def location(value: str, prefix: str, hosts: Iterable[str]) -> str:
    """Rewrite a URL to go through the proxy's `prefix` if it points to one of `hosts`."""
    try:
        url = urlsplit(value)
    except ValueError:
        return value
    if url.scheme not in ("", HTTP, HTTPS) or (url.netloc and url.netloc not in hosts):
        return value
    path = url.path
    if url.netloc and not path:
        path = "/"
    if not path.startswith("/"):
        return value  # the client resolves a relative path against the proxy's URL anyway
    if "/." in path:
        path = _without_dots(path)
    if path != prefix and not path.startswith(f"{prefix}/"):
        path = prefix + path
    query = f"?{url.query}" if url.query else ""
    fragment = f"#{url.fragment}" if url.fragment else ""
    return f"{path}{query}{fragment}"


def _without_dots(path: str) -> str:
    """Resolve dot segments, so that `..` cannot climb above the backend's root."""
    is_directory = path.endswith(("/", "/.", "/.."))
    clean = normpath(path)
    return f"{clean}/" if is_directory and not clean.endswith("/") else clean


def _connection_headers(connection: str) -> set[str]:
    """Return the headers that `Connection` names."""
    return {name.strip().lower() for name in connection.split(",")} - {""}
