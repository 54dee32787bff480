"""HTTP/1.1 messages from and to bytes, without I/O.

llhttp (httptools) parses heads and chunks. It is never given bytes beyond the end of the current
message, so pipelined requests stay unparsed, and an upgrade leaves the other protocol's bytes
intact. Framing that could be read in two ways is an error (RFC 9112, section 11.2).
"""

import re
from collections.abc import Callable
from typing import Any, Final

import httptools

from .messages import (
    BODILESS,
    HOP_BY_HOP,
    NOT_FORWARDED,
    REASONS,
    SWITCHING_PROTOCOLS,
    Fields,
    HttpError,
    Request,
    Response,
    read_options,
    tokens,
    trailers_of,
)

HEAD_BYTES_MAX: Final = 64 << 10
"""Maximum size of the start line and headers, and of the chunk framing between two body bytes."""
HEADERS_MAX: Final = 256
METHOD_BYTES_MAX: Final = 256
"""Maximum size of a method, with the empty lines before it."""

CHUNKED: Final = b"Transfer-Encoding: chunked\r\n"
_BLANK_LINE: Final = b"\r\n\r\n"
_UNTIL_CLOSED: Final = 1 << 64
"""The length of a body that ends with its connection."""
_METHODS_WITH_BODY: Final = (b"POST", b"PUT", b"PATCH")
_COMMON_METHODS: Final = (b"GET ", b"POST ", b"PUT ", b"HEAD ", b"DELETE ", b"PATCH ", b"OPTIONS ")
_SPECIAL_METHODS: Final = (b"CONNECT", b"PRI")
"""The methods whose request line has another syntax."""
_METHOD: Final = re.compile(rb"[\r\n]*([-!#$%&'*+.^_`|~0-9A-Za-z]*)")
_join_field: Final = b": ".join


def _cut(tail: bytes, data: bytes, start: int) -> int:
    """Return the end of the next blank line, which may begin in `tail`, or the end of `data`.

    Both a head and a chunked body end with one.
    """
    if tail and (position := (tail + data[start : start + 3]).find(_BLANK_LINE)) >= 0:
        return start + position + 4 - len(tail)
    position = data.find(_BLANK_LINE, start)
    return len(data) if position < 0 else position + 4


class _Chunks:
    """Decodes one chunked body."""

    def __init__(self) -> None:
        self.is_complete = False
        self.trailers: Fields = []
        self._pieces: list[bytes] = []
        self._tail = b""
        self._framing_bytes = 0
        self.on_body = self._pieces.append
        self._parser: Any = httptools.HttpRequestParser(self)
        self._parser.feed_data(b"POST / HTTP/1.1\r\n%b\r\n" % CHUNKED)

    def decode(self, data: bytes) -> tuple[bytes, bytes]:
        """Return the body bytes in `data`, and what follows the body. Raises HttpError."""
        start = 0
        while start < len(data) and not self.is_complete:
            end, chunks_before = _cut(self._tail, data, start), len(self._pieces)
            chunk, start = data[start:end], end
            self._tail = (self._tail + chunk[-3:])[-3:]
            try:
                self._parser.feed_data(chunk)
            except (httptools.HttpParserError, httptools.HttpParserUpgrade):
                raise HttpError(400, "malformed chunked encoding") from None
            has_data = len(self._pieces) > chunks_before
            self._framing_bytes = 0 if has_data else self._framing_bytes + len(chunk)
            if self._framing_bytes > HEAD_BYTES_MAX or len(self.trailers) > HEADERS_MAX:
                raise HttpError(400, "chunk extensions or trailers are too large")
        body = b"".join(self._pieces)
        self._pieces.clear()
        return body, data[start:]

    def on_header(self, name: bytes, value: bytes) -> None:
        self.trailers.append((name, value))

    def on_message_complete(self) -> None:
        self.is_complete = True


class _Reader:
    """Reads the messages of one direction of a connection: a head, then its body, and so on."""

    _new_parser: Callable[[Any], Any]
    _consumed_names: frozenset[bytes]

    def __init__(self) -> None:
        self.pending = b""
        """The received bytes that are not parsed yet; the caller appends to this buffer."""
        self.is_complete = True
        """The body of the last head has been read."""
        self.keeps_alive = True
        self.head_bytes = 0
        """The number of bytes received so far for an incomplete message head."""
        self.trailers: Fields = []
        self._parser: Any = None
        self._names = self._consumed_names
        self._has_head = False
        self._tail = b""
        self._headers: Fields = []
        self._consumed: dict[bytes, bytes] = {}
        self._left = 0
        self._chunks: _Chunks | None = None

    def read_body(self) -> bytes:
        """Return the body bytes that have arrived. Raises HttpError."""
        data, chunks = self.pending, self._chunks
        if chunks is not None:
            data, self.pending = chunks.decode(data)
            if chunks.is_complete:
                self.is_complete, self._chunks = True, None
                self.trailers = trailers_of(chunks.trailers)
            return data
        left = self._left
        if len(data) < left:
            self._left = left - len(data)
            self.pending = b""
            return data
        self._left = 0
        self.is_complete = True
        self.pending = data[left:]
        return data[:left]

    def _parse_head(self) -> bool:
        """Return whether a head is complete. Raises HttpError."""
        if self._parser is None:
            self._parser = self._new_parser(self)
        while data := self.pending:
            end = _cut(self._tail, data, 0)
            self.head_bytes += end
            if self.head_bytes > HEAD_BYTES_MAX:
                raise HttpError(431, "headers are too large")
            data, self.pending = data[:end], data[end:]
            try:
                self._parser.feed_data(data)
            except httptools.HttpParserUpgrade:
                self._has_head = True
            except httptools.HttpParserError as error:
                raise HttpError(400, f"malformed HTTP message: {error}") from None
            if self._has_head:
                self._has_head, self.head_bytes, self._tail = False, 0, b""
                return True
            self._tail = (self._tail + data[-3:])[-3:]
        return False

    def _take_headers(self, version: str) -> tuple[Fields, dict[bytes, bytes], int | None]:
        """Return the end-to-end headers, the others, and Content-Length. Raises HttpError."""
        headers, consumed = self._headers, self._consumed
        self._headers, self._consumed = [], {}
        if len(headers) > HEADERS_MAX:
            raise HttpError(431, "too many headers")
        if version != "1.1" and version != "1.0":
            raise HttpError(505, "unsupported HTTP version")
        connection = consumed.get(b"connection")
        if connection is None:
            self.keeps_alive = version == "1.1"
        elif connection == b"keep-alive":
            self.keeps_alive = True
        else:
            connection_options = set(tokens(connection))
            self.keeps_alive = b"close" not in connection_options and (
                version == "1.1" or b"keep-alive" in connection_options
            )
            headers = [field for field in headers if field[0].lower() not in connection_options]
        length = consumed.get(b"content-length")
        if b"transfer-encoding" in consumed:
            is_chunked = tokens(consumed[b"transfer-encoding"]) == [b"chunked"]
            if not is_chunked or length is not None or version != "1.1":
                raise HttpError(400, "ambiguous or unsupported Transfer-Encoding")
        if length is None:
            return headers, consumed, None
        try:
            return headers, consumed, int(length)
        except ValueError:  # llhttp allows any number of leading zeros
            raise HttpError(400, "malformed Content-Length") from None

    def on_header(self, name: bytes, value: bytes) -> None:
        """Take a header from llhttp."""
        lower = name.lower()
        if lower not in self._names:
            self._headers.append((name, value))
        elif lower in self._consumed:
            self._consumed[lower] += b"," + value
        else:
            self._consumed[lower] = value

    def on_headers_complete(self) -> None:
        """Note the end of a head."""
        self._has_head = True


class RequestReader(_Reader):
    """Reads a client's requests."""

    _new_parser = httptools.HttpRequestParser
    _consumed_names = NOT_FORWARDED

    def __init__(self) -> None:
        super().__init__()
        self.is_http_10 = False
        self._target = b""
        self._method = b""
        """The current request's method, if llhttp was given GET in its place."""
        self._incomplete_method = b""

    def read_head(self) -> Request | None:
        """Return the next request, or None if its head is not complete. Raises HttpError."""
        if (
            self._incomplete_method
            or not (self.head_bytes or self.pending.startswith(_COMMON_METHODS))
        ) and not self._replace_method():
            return None
        if not self._parse_head():
            return None
        parser, target, self._target = self._parser, self._target, b""
        method, self._method = self._method or parser.get_method(), b""
        version = parser.get_http_version()
        headers, consumed, length = self._take_headers(version)
        self.is_http_10 = version == "1.0"
        if b"host" not in consumed and not self.is_http_10:
            raise HttpError(400, "missing Host header")
        authority = consumed.get(b"host", b"").rstrip()
        request = Request(method, target, authority, headers, length)
        if b"transfer-encoding" in consumed:
            self._chunks = _Chunks()
        self._left = length or 0
        self.is_complete = not length and self._chunks is None
        if not self.is_complete or not self.keeps_alive:
            self._parser = None
        if len(consumed) > 1 and not self.is_http_10:
            read_options(request, consumed)
            if b"upgrade" in consumed:
                self._parser = None
                request.upgrade = _upgrade(consumed) if self.is_complete else b""
        if self.trailers:
            self.trailers = []
        return request

    def _replace_method(self) -> bool:
        """Replace the method with GET; return False if it is not complete. Raises HttpError.

        Any token is a method, but llhttp accepts only those on its list. A request's framing does
        not depend on its method.
        """
        data = self._incomplete_method + self.pending
        match = _METHOD.match(data, 0, METHOD_BYTES_MAX + 1)
        assert match is not None, "the pattern matches the empty string"
        if match.end() > METHOD_BYTES_MAX:
            raise HttpError(400, "the method is too long")
        if match.end() == len(data):
            self._incomplete_method, self.pending, self.head_bytes = data, b"", len(data)
            return False
        if match[1] and match[1] not in _SPECIAL_METHODS:
            self._method, data = match[1], b"GET" + data[match.end() :]
        self._incomplete_method, self.pending, self.head_bytes = b"", data, 0
        return True

    def on_url(self, chunk: bytes) -> None:
        """Take a piece of the request target from llhttp."""
        self._target += chunk


def _upgrade(consumed: dict[bytes, bytes]) -> bytes:
    """Return the client's requested Upgrade protocol; never HTTP/2, which would bypass routing."""
    protocol = consumed[b"upgrade"].rstrip()
    is_http = any(each.startswith((b"h2", b"http", b"tls")) for each in tokens(protocol))
    is_named = b"upgrade" in tokens(consumed.get(b"connection", b""))
    return protocol if is_named and not is_http else b""


class ResponseReader(_Reader):
    """Reads a backend's responses."""

    _new_parser = httptools.HttpResponseParser
    _consumed_names = HOP_BY_HOP

    @property
    def ends_with_connection(self) -> bool:
        """Whether the end of the connection is the regular end of the current body."""
        return self._left > _UNTIL_CLOSED // 2

    def read_head(self, method: bytes) -> Response | None:
        """Return the next response, or None if its head is not complete. Raises HttpError."""
        if not self._parse_head():
            return None
        parser, self._parser = self._parser, None
        status = parser.get_status_code()
        if status < 100:
            raise HttpError(400, "malformed status code")
        headers, consumed, length = self._take_headers(parser.get_http_version())
        response = Response(status, headers, length)
        if self.trailers:
            self.trailers = []
        if status < 200 or status in BODILESS or method == b"HEAD":
            if status == SWITCHING_PROTOCOLS:
                response.upgrade = consumed.get(b"upgrade", b"")
            return response
        if length is not None:
            self._left = length
        elif b"transfer-encoding" in consumed:
            self._chunks = _Chunks()
        else:
            self._left, self.keeps_alive = _UNTIL_CLOSED, False
        self.is_complete = length == 0
        return response


def format_fields(fields: Fields) -> bytes:
    """Return header lines."""
    return b"\r\n".join(map(_join_field, fields)) + b"\r\n" if fields else b""


def format_chunk(data: bytes) -> bytes:
    """Return a piece of a chunked body; nothing for an empty piece, which would end it."""
    return b"%x\r\n%b\r\n" % (len(data), data) if data else b""


def format_last_chunk(trailers: Fields) -> bytes:
    """Return the end of a chunked body."""
    return b"0\r\n%b\r\n" % format_fields(trailers)


def format_request(request: Request, body: bytes, *, is_end: bool) -> bytes:
    """Return a request's head and first body bytes: chunked, if the length is not known."""
    if request.length is not None:
        hop = b"Content-Length: %d\r\n" % request.length
    elif not is_end:
        hop, body = CHUNKED, format_chunk(body)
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
