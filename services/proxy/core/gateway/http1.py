"""The gateway's requests and responses from and to HTTP/1.1."""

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
    if len(consumed) > 1 and not reader.is_http_10:
        read_options(request, consumed)
        # Never to HTTP/2, which would bypass routing.
        if (protocol := reader.upgrade) and not any(
            each.startswith((b"h2", b"http", b"tls")) for each in tokens(protocol)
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
    """Return a request's head and first body bytes: chunked, if the length is not known."""
    if request.length is not None:
        hop = b"Content-Length: %d\r\n" % request.length
    elif not is_end:
        hop = CHUNKED
        body = format_chunk(body)
    elif body or request.method in _METHODS_WITH_BODY:
        hop = b"Content-Length: %d\r\n" % len(body)
    else:
        hop = b""
    if request.upgrade:
        hop += b"Connection: Upgrade\r\nUpgrade: %b\r\n" % request.upgrade
    elif request.accepts_trailers:
        hop += b"Connection: TE\r\nTE: trailers\r\n"
    return b"%b %b HTTP/1.1\r\nHost: %b\r\n%b%b\r\n%b" % (
        request.method,
        request.target,
        request.authority,
        format_fields(request.headers),
        hop,
        body,
    )


def format_response(response: Response, hop: bytes, body: bytes) -> bytes:
    """Return a response's head, with the hop-by-hop header lines `hop`, and then `body`."""
    status = response.status
    fields = format_fields(response.headers)
    return b"HTTP/1.1 %d %b\r\n%b%b\r\n%b" % (status, REASONS.get(status, b""), fields, hop, body)
