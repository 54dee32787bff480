"""Converts between HTTP/1.1 and the gateway's `Request` and `Response`.

End-to-end headers are forwarded unchanged. The headers that the readers consume, such as Host and
Content-Length, become attributes of the `Request` or `Response`. The headers for the next hop are
then written anew from those attributes.
"""

from typing import Final

from pybernetes.formats.http1 import (
    CHUNKED,
    SWITCHING_PROTOCOLS,
    RequestReader,
    ResponseReader,
    format_chunk,
    format_fields,
    tokens,
)

from .messages import REASONS, Request, Response, read_options

_METHODS_WITH_BODY: Final = (b"POST", b"PUT", b"PATCH")


def read_request(reader: RequestReader) -> Request | None:
    """Return the next request, or None if its head is not complete. Raises HttpError."""
    if not reader.read_head():
        return None
    consumed = reader.consumed
    authority = consumed.get(b"host", b"").rstrip()
    request = Request(reader.method, reader.target, authority, reader.end_to_end(), reader.length)
    has_more_than_host = len(consumed) > 1
    if has_more_than_host and not reader.is_http_10:
        read_options(request, consumed)
        # Pass on upgrades such as WebSocket, but none to HTTP or TLS, which would bypass routing.
        protocol = reader.upgrade
        if protocol and not any(
            name.startswith((b"h2", b"http", b"tls")) for name in tokens(protocol)
        ):
            request.upgrade = protocol
    return request


def read_response(reader: ResponseReader, method: bytes) -> Response | None:
    """Return the next response, or None if its head is not complete. Raises HttpError."""
    if not (status := reader.read_head(method)):
        return None
    response = Response(status, reader.end_to_end(), reader.length)
    if status == SWITCHING_PROTOCOLS:
        response.upgrade = reader.consumed.get(b"upgrade", b"")
    return response


def format_request(request: Request, body: bytes, *, is_end: bool) -> bytes:
    """Return a request's head and first body bytes: chunked, if the length is not known.

    `is_end` says that `body` is the whole body.
    """
    if request.length is not None:
        hop_headers = b"Content-Length: %d\r\n" % request.length
    elif not is_end:
        hop_headers = CHUNKED
        body = format_chunk(body)
    elif body or request.method in _METHODS_WITH_BODY:
        hop_headers = b"Content-Length: %d\r\n" % len(body)
    else:
        hop_headers = b""
    if request.upgrade:
        hop_headers += b"Connection: Upgrade\r\nUpgrade: %b\r\n" % request.upgrade
    elif request.accepts_trailers:
        hop_headers += b"Connection: TE\r\nTE: trailers\r\n"
    return b"%b %b HTTP/1.1\r\nHost: %b\r\n%b%b\r\n%b" % (
        request.method,
        request.target,
        request.authority,
        format_fields(request.headers),
        hop_headers,
        body,
    )


def format_response(response: Response, hop: bytes, body: bytes) -> bytes:
    """Return a response's head, with the hop-by-hop header lines `hop`, and then `body`."""
    status = response.status
    fields = format_fields(response.headers)
    return b"HTTP/1.1 %d %b\r\n%b%b\r\n%b" % (status, REASONS.get(status, b""), fields, hop, body)
