"""Requests and responses as the gateway forwards them, independent of the HTTP version.

Framing and hop-by-hop headers are never in `headers`. Each hop writes its own from the other
attributes, so a backend cannot disagree with the gateway about where a message ends.
"""

from collections.abc import Iterable, Iterator
from http import HTTPStatus
from itertools import product
from typing import Final, NamedTuple

from pybernetes.formats.http1 import Fields, HttpError, tokens

HOP_BY_HOP: Final = frozenset(
    b"connection content-length http2-settings keep-alive proxy-connection te "
    b"transfer-encoding upgrade".split()
)
_FORWARDING: Final = (
    b"forwarded proxy x-real-ip x-forwarded-for x-forwarded-host x-forwarded-port "
    b"x-forwarded-prefix x-forwarded-proto x-forwarded-scheme x-forwarded-ssl"
)


def _spellings(name: bytes) -> Iterator[bytes]:
    """Yield a header name with every mix of "-" and "_", which CGI and WSGI read as the same."""
    for separators in product((b"-", b"_"), repeat=name.count(b"-")):
        # Each "-" becomes a format placeholder, which is filled with one of the separators.
        yield name.replace(b"-", b"%b") % separators


NOT_FORWARDED: Final = HOP_BY_HOP.union(
    (b"host", b"expect", b"proxy-authorization"),
    (spelling for name in _FORWARDING.split() for spelling in _spellings(name)),
)
"""Request headers that the gateway consumes, or does not accept from untrusted clients."""

REASONS: Final = {status.value: status.phrase.encode() for status in HTTPStatus}

_GRPC_INTERNAL = 13
_GRPC_STATUSES: Final = {
    401: 16,  # UNAUTHENTICATED
    403: 7,  # PERMISSION_DENIED
    404: 12,  # UNIMPLEMENTED
    **dict.fromkeys((408, 504), 4),  # DEADLINE_EXCEEDED
    **dict.fromkeys((413, 431), 8),  # RESOURCE_EXHAUSTED
    **dict.fromkeys((421, 429, 502, 503), 14),  # UNAVAILABLE
}
"""The gRPC status code for each HTTP status; all others become INTERNAL."""


class Origin(NamedTuple):
    """The connection that a request came on."""

    client_ip: str
    server_name: str | None = None
    """The SNI server name; empty if the client sent none, None without TLS."""


class Request:
    """The head of a request."""

    __slots__ = (
        "accepts_trailers",
        "authority",
        "expects_continue",
        "headers",
        "length",
        "method",
        "target",
        "upgrade",
    )

    def __init__(
        self, method: bytes, target: bytes, authority: bytes, headers: Fields, length: int | None
    ) -> None:
        self.method = method
        self.target = target
        self.authority = authority
        self.headers = headers
        self.length = length
        """Content-Length, if present."""
        self.upgrade = b""
        """The protocol that the client asks to switch to, such as `websocket`, or empty."""
        self.expects_continue = False
        self.accepts_trailers = False

    @property
    def is_grpc(self) -> bool:
        """Whether the client expects errors as gRPC statuses."""
        content_type = value_of(self.headers, b"content-type") or b""
        return content_type == b"application/grpc" or content_type.startswith(
            (b"application/grpc+", b"application/grpc;")
        )


class Response:
    """The head of a response."""

    __slots__ = ("headers", "length", "status", "upgrade")

    def __init__(self, status: int, headers: Fields, length: int | None = None) -> None:
        self.status = status
        self.headers = headers
        self.length = length
        """Content-Length, if present."""
        self.upgrade = b""
        """The protocol that the backend switches to, or empty."""


def value_of(headers: Fields, name: bytes) -> bytes | None:
    """Return a header by its lower-case name; repeated values are joined with commas."""
    values = [value.rstrip(b" \t") for key, value in headers if key.lower() == name]
    return b",".join(values) if values else None


def trailers_of(fields: Iterable[tuple[bytes, bytes]]) -> Fields:
    """Return the trailers that may be forwarded."""
    return [(name, value) for name, value in fields if name.lower() not in NOT_FORWARDED]


def read_options(request: Request, consumed: dict[bytes, bytes]) -> None:
    """Set `expects_continue` and `accepts_trailers` from a request's Expect and TE headers.

    `consumed` has the headers that the gateway does not forward, by lower-case name. Raises
    HttpError for an unsupported Expect header.
    """
    if b"expect" in consumed:
        if tokens(consumed[b"expect"]) != [b"100-continue"]:
            raise HttpError(417, "only Expect: 100-continue is supported")
        request.expects_continue = True
    if b"te" in consumed:
        request.accepts_trailers = b"trailers" in tokens(consumed[b"te"])


def grpc_status(error: HttpError) -> Fields:
    """Return the trailers that report an error to a gRPC client."""
    code = _GRPC_STATUSES.get(error.status, _GRPC_INTERNAL)
    return [(b"grpc-status", b"%d" % code), (b"grpc-message", error.reason.encode())]


def error_response(error: HttpError, *, is_grpc: bool) -> tuple[Response, bytes]:
    """Return the head and body of the response to an error."""
    if is_grpc:
        return Response(200, [(b"content-type", b"application/grpc"), *grpc_status(error)]), b""
    body = f"{error.reason}\n".encode()
    headers = [
        (b"Content-Type", b"text/plain; charset=utf-8"),
        (b"X-Content-Type-Options", b"nosniff"),
    ]
    return Response(error.status, headers, len(body)), body
