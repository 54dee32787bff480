"""Converts between HTTP/2 header blocks and the gateway's `Request` and `Response`.

libnghttp2 has already checked the syntax of a received block.
"""

from collections.abc import Iterable

from pybernetes.formats.http1 import Fields, HttpError

from .messages import HOP_BY_HOP, NOT_FORWARDED, Request, Response, read_options

Block = Iterable[tuple[bytes, bytes]]


def parse_request(block: Block) -> Request:
    """Return the request in a header block. Raises HttpError."""
    headers: Fields = []
    consumed: dict[bytes, bytes] = {}  # the headers that are not forwarded as they are
    cookies = []
    for name, value in block:
        if name in NOT_FORWARDED or name.startswith(b":"):
            consumed[name] = consumed[name] + b"," + value if name in consumed else value
        elif name == b"cookie":
            cookies.append(value)
        else:
            headers.append((name, value))
    if cookies:  # HTTP/1.1 allows only one such header
        headers.append((b"cookie", b"; ".join(cookies)))
    authority = consumed.get(b":authority") or consumed.get(b"host", b"")
    if consumed.get(b"host", authority).lower() != authority.lower():
        raise HttpError(400, "Host and :authority differ")
    length = consumed.get(b"content-length")
    request = Request(
        consumed[b":method"],
        consumed.get(b":path", b""),
        authority,
        headers,
        None if length is None else _parse_length(length),
    )
    read_options(request, consumed)
    return request


def parse_response(block: Block) -> Response:
    """Return the response in a header block. Raises HttpError."""
    response = Response(0, [])
    for name, value in block:
        if name == b":status":
            response.status = int(value)
        elif name == b"content-length":
            response.length = _parse_length(value)
        elif name not in HOP_BY_HOP:
            response.headers.append((name, value))
    return response


def _parse_length(value: bytes) -> int:
    try:
        return int(value)
    except ValueError:  # too many digits for `int`: libnghttp2 allows any number of leading zeros
        raise HttpError(400, "malformed Content-Length") from None


def format_fields(fields: Fields) -> Fields:
    """Return headers or trailers as HTTP/2 requires them."""
    return [(name.lower(), value.strip(b" \t")) for name, value in fields]


def format_request(request: Request, scheme: bytes) -> Fields:
    """Return the header block of a request."""
    block = [
        (b":method", request.method),
        (b":scheme", scheme),
        (b":authority", request.authority),
        (b":path", request.target),
        *format_fields(request.headers),
    ]
    if request.length is not None:
        block.append((b"content-length", b"%d" % request.length))
    if request.accepts_trailers:
        block.append((b"te", b"trailers"))
    return block


def format_response(response: Response) -> Fields:
    """Return the header block of a response."""
    block = [(b":status", b"%d" % response.status), *format_fields(response.headers)]
    # HTTP forbids a Content-Length in 1xx and 204 responses.
    if response.length is not None and response.status >= 200 and response.status != 204:
        block.append((b"content-length", b"%d" % response.length))
    return block
