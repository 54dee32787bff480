"""Reads HTTP/1.1 messages from bytes, for every server and client of Pybernetes.

llhttp (httptools) parses heads and chunks. It is never given bytes beyond the end of the current
message, so pipelined requests stay unparsed, and an upgrade leaves the other protocol's bytes
intact. Framing that could be read in two ways is an error (RFC 9112, section 11.2).

The caller appends received bytes to a reader's `pending`. It calls `read_head` until that succeeds,
then `read_body` until `is_complete`. A head is the start line with the headers. Consumed headers
are those that the caller interprets itself; the reader keeps them apart from the rest. The methods
named `on_...` are llhttp's callbacks.
"""

import re
from collections.abc import Callable
from typing import Any, Final

import httptools

Fields = list[tuple[bytes, bytes]]

HEAD_BYTES_MAX: Final = 64 << 10
"""The maximum size of a head. It also limits the excess framing of a chunked body."""
FRAMING_PER_BYTE_MAX: Final = 16
"""The bytes of framing (chunk sizes, extensions, line ends) allowed for each byte of a body.

A chunk of one byte needs five. The rest is room for extensions.
"""
HEADERS_MAX: Final = 256
METHOD_BYTES_MAX: Final = 256
"""Maximum size of a method, with the empty lines before it."""

BODILESS: Final = (204, 304)
CONTINUE = 100
SWITCHING_PROTOCOLS = 101
FRAMING: Final = frozenset((b"connection", b"content-length", b"transfer-encoding"))
_KEEP_ALIVE: Final = frozenset((b"keep-alive",))
_NO_OPTIONS: Final = frozenset[bytes]()
CHUNKED: Final = b"Transfer-Encoding: chunked\r\n"
_BLANK_LINE: Final = b"\r\n\r\n"
_BLANK_LINE_BYTES: Final = len(_BLANK_LINE)
_TAIL_BYTES: Final = _BLANK_LINE_BYTES - 1
"""How much of a blank line an earlier read can have ended with."""
_UNTIL_CLOSED: Final = 1 << 64
"""The length of a body that ends with its connection."""
_COMMON_METHODS: Final = (b"GET ", b"POST ", b"PUT ", b"HEAD ", b"DELETE ", b"PATCH ", b"OPTIONS ")
_SPECIAL_METHODS: Final = (b"CONNECT", b"PRI")
"""The methods whose request line has another syntax."""
_METHOD: Final = re.compile(rb"[\r\n]*([-!#$%&'*+.^_`|~0-9A-Za-z]*)")
"""Matches any empty lines before a request, and then its method, which may be incomplete."""
_join_field: Final = b": ".join


class HttpError(Exception):
    """An error that becomes a response with a status code and a one-line message."""

    def __init__(self, status: int, reason: str) -> None:
        super().__init__(reason)
        self.status = status
        self.reason = reason


def tokens(value: bytes) -> list[bytes]:
    """Return the elements of a comma-separated header, in lower case."""
    return [token.strip() for token in value.lower().split(b",")]


def _end_of_blank_line(tail: bytes, data: bytes, start: int) -> int:
    """Return the end of the next blank line, which may begin in `tail`, or the end of `data`.

    Both a head and a chunked body end with a blank line. `tail` is the last bytes before `start`.
    """
    if tail:
        position = (tail + data[start : start + _TAIL_BYTES]).find(_BLANK_LINE)
        if position >= 0:
            return start + position + _BLANK_LINE_BYTES - len(tail)
    position = data.find(_BLANK_LINE, start)
    return len(data) if position < 0 else position + _BLANK_LINE_BYTES


class _ChunkDecoder:
    """Decodes one chunked body."""

    def __init__(self, excess_framing_bytes_max: int) -> None:
        self.is_complete = False
        self._excess_framing_bytes_max = excess_framing_bytes_max
        self.trailers: Fields = []
        self._pieces: list[bytes] = []
        self._tail = b""
        self._excess_framing_bytes = 0
        self.on_body = self._pieces.append
        self._parser: Any = httptools.HttpRequestParser(self)
        # llhttp reads chunks only after a head that announces them.
        self._parser.feed_data(b"POST / HTTP/1.1\r\n%b\r\n" % CHUNKED)

    def decode(self, data: bytes) -> tuple[bytes, bytes]:
        """Return the body bytes in `data`, and what follows the body. Raises HttpError."""
        start = 0
        while start < len(data) and not self.is_complete:
            # Feed llhttp only up to the next blank line, since the body may end there.
            end = _end_of_blank_line(self._tail, data, start)
            pieces_before = len(self._pieces)
            portion = data[start:end]
            start = end
            self._tail = (self._tail + portion[-_TAIL_BYTES:])[-_TAIL_BYTES:]
            try:
                self._parser.feed_data(portion)
            except httptools.HttpParserError, httptools.HttpParserUpgrade:
                raise HttpError(400, "malformed chunked encoding") from None
            # Framing bytes add up, and each body byte pays off some of them. So endless chunk
            # extensions reach the limit, while a long body in tiny chunks does not.
            body_bytes = sum(map(len, self._pieces[pieces_before:]))
            allowed = body_bytes * (1 + FRAMING_PER_BYTE_MAX)
            self._excess_framing_bytes = max(0, self._excess_framing_bytes + len(portion) - allowed)
            if (
                self._excess_framing_bytes > self._excess_framing_bytes_max
                or len(self.trailers) > HEADERS_MAX
            ):
                raise HttpError(400, "chunk extensions or trailers are too large")
        body = b"".join(self._pieces)
        self._pieces.clear()
        return body, data[start:]

    def on_header(self, name: bytes, value: bytes) -> None:
        self.trailers.append((name, value))

    def on_message_complete(self) -> None:
        self.is_complete = True


class Reader:
    """Reads the messages of one direction of a connection: a head, then its body, and so on."""

    _new_parser: Callable[[Any], Any]

    def __init__(
        self,
        consumed_names: frozenset[bytes] = FRAMING,
        head_bytes_max: int = HEAD_BYTES_MAX,
        headers_max: int = HEADERS_MAX,
    ) -> None:
        """`consumed_names` includes FRAMING, and for requests `host` and `upgrade`."""
        self.pending = b""
        """The received bytes that are not parsed yet; the caller appends to this buffer."""
        self.is_complete = True
        """The body of the last head has been read."""
        self.keeps_alive = True
        self.head_bytes = 0
        """The number of bytes received so far for an incomplete message head."""
        self.headers: Fields = []
        """The headers of the last head, except for the consumed ones."""
        self.consumed: dict[bytes, bytes] = {}
        """The consumed headers of the last head, by lower-case name; repeats joined by commas."""
        self.options = _NO_OPTIONS
        """The tokens of the last head's Connection header."""
        self.length: int | None = None
        """The last head's Content-Length; None if it has none."""
        self.is_http_10 = False
        self.trailers: Fields = []
        self._parser: Any = None
        self._consumed_names = consumed_names
        self._head_bytes_max = head_bytes_max
        self._headers_max = headers_max
        self._is_head_parsed = False
        self._tail = b""  # the last bytes parsed, in which the head's blank line may have begun
        # The headers of the head that is being parsed.
        self._next_headers: Fields = []
        self._next_consumed: dict[bytes, bytes] = {}
        self._body_bytes_left = 0
        self._chunk_decoder: _ChunkDecoder | None = None

    def end_to_end(self) -> Fields:
        """Return `headers` without those that Connection names, which a proxy must not forward."""
        if self.options <= _KEEP_ALIVE:  # Connection is absent, or says only keep-alive
            return self.headers
        return [field for field in self.headers if field[0].lower() not in self.options]

    def read_body(self) -> bytes:
        """Return the body bytes that have arrived. Raises HttpError."""
        data = self.pending
        decoder = self._chunk_decoder
        if decoder is not None:
            data, self.pending = decoder.decode(data)
            if decoder.is_complete:
                self.is_complete = True
                self._chunk_decoder = None
                self.trailers = decoder.trailers
            return data
        bytes_left = self._body_bytes_left
        if len(data) < bytes_left:
            self._body_bytes_left = bytes_left - len(data)
            self.pending = b""
            return data
        self._body_bytes_left = 0
        self.is_complete = True
        self.pending = data[bytes_left:]
        return data[:bytes_left]

    def _parse_head(self) -> bool:
        """Feed `pending` to llhttp; return whether that completed a head. Raises HttpError."""
        if self._parser is None:
            self._parser = self._new_parser(self)
        while data := self.pending:
            end = _end_of_blank_line(self._tail, data, 0)
            self.head_bytes += end
            if self.head_bytes > self._head_bytes_max:
                raise HttpError(431, "headers are too large")
            self.pending = data[end:]
            data = data[:end]
            try:
                self._parser.feed_data(data)
            except httptools.HttpParserUpgrade:
                self._is_head_parsed = True
            except httptools.HttpParserError as error:
                raise HttpError(400, f"malformed HTTP message: {error}") from None
            if self._is_head_parsed:
                self._is_head_parsed = False
                self.head_bytes = 0
                self._tail = b""
                return True
            self._tail = (self._tail + data[-_TAIL_BYTES:])[-_TAIL_BYTES:]
        return False

    def _publish_head(self) -> bool:
        """Set the attributes of a head; return whether its body is chunked. Raises HttpError."""
        self.headers = self._next_headers
        self._next_headers = []
        self.consumed = consumed = self._next_consumed
        self._next_consumed = {}
        self.trailers = []
        if len(self.headers) > self._headers_max:
            raise HttpError(431, "too many headers")
        version = self._parser.get_http_version()
        self.is_http_10 = version == "1.0"
        if version != "1.1" and not self.is_http_10:
            raise HttpError(505, "unsupported HTTP version")
        connection = consumed.get(b"connection")
        if connection is None:
            self.options = _NO_OPTIONS
            self.keeps_alive = version == "1.1"
        elif connection == b"keep-alive":
            self.options = _KEEP_ALIVE
            self.keeps_alive = True
        else:
            self.options = options = frozenset(tokens(connection))
            is_persistent = version == "1.1" or b"keep-alive" in options
            self.keeps_alive = is_persistent and b"close" not in options
        length = consumed.get(b"content-length")
        try:
            self.length = None if length is None else int(length)
        except ValueError:  # llhttp allows any number of leading zeros
            raise HttpError(400, "malformed Content-Length") from None
        if b"transfer-encoding" not in consumed:
            return False
        if length is not None or self.is_http_10:
            raise HttpError(400, "ambiguous Transfer-Encoding")
        if tokens(consumed[b"transfer-encoding"]) != [b"chunked"]:
            raise HttpError(501, "only Transfer-Encoding: chunked is supported")
        return True

    def on_header(self, name: bytes, value: bytes) -> None:
        """Take a header from llhttp."""
        lower_name = name.lower()
        if lower_name not in self._consumed_names:
            self._next_headers.append((name, value))
        elif lower_name in self._next_consumed:
            self._next_consumed[lower_name] += b"," + value
        else:
            self._next_consumed[lower_name] = value

    def on_headers_complete(self) -> None:
        """Note the end of a head."""
        self._is_head_parsed = True


class RequestReader(Reader):
    """Reads a client's requests."""

    _new_parser = httptools.HttpRequestParser

    method = b""
    target = b""
    _next_target = b""
    """The target so far of the head that is being parsed."""
    _replaced_method = b""
    """The current request's method, if llhttp was given GET in its place."""
    _incomplete_method = b""
    """The start of a request whose method has not fully arrived; held back from llhttp."""

    @property
    def upgrade(self) -> bytes:
        """The protocol that the last request asks for. It is ignored in a request with a body."""
        is_asked = b"upgrade" in self.options and self.is_complete and not self.is_http_10
        return self.consumed.get(b"upgrade", b"").rstrip() if is_asked else b""

    def read_head(self) -> bool:
        """Return whether the next request's head is complete. Raises HttpError."""
        starts_rare_method = not self.head_bytes and not self.pending.startswith(_COMMON_METHODS)
        if (self._incomplete_method or starts_rare_method) and not self._replace_method():
            return False
        if not self._parse_head():
            return False
        self.target = self._next_target
        self._next_target = b""
        self.method = self._replaced_method or self._parser.get_method()
        self._replaced_method = b""
        is_chunked = self._publish_head()
        if is_chunked:
            self._chunk_decoder = _ChunkDecoder(self._head_bytes_max)
        if b"host" not in self.consumed and not self.is_http_10:
            raise HttpError(400, "missing Host header")
        self._body_bytes_left = self.length or 0
        self.is_complete = not self._body_bytes_left and self._chunk_decoder is None
        if not self.is_complete or not self.keeps_alive or b"upgrade" in self.consumed:
            # llhttp expects a body, a close or another protocol next, and not a head.
            self._parser = None
        return True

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
            self._incomplete_method = data
            self.pending = b""
            self.head_bytes = len(data)
            return False
        method = match[1]
        if method and method not in _SPECIAL_METHODS:
            self._replaced_method = method
            data = b"GET" + data[match.end() :]
        self._incomplete_method = b""
        self.pending = data
        self.head_bytes = 0
        return True

    def on_url(self, chunk: bytes) -> None:
        """Take a piece of the request target from llhttp."""
        self._next_target += chunk


class ResponseReader(Reader):
    """Reads a backend's responses."""

    _new_parser = httptools.HttpResponseParser

    @property
    def ends_with_connection(self) -> bool:
        """Whether the end of the connection is the regular end of the current body."""
        # The count falls from _UNTIL_CLOSED as bytes arrive, but never by half.
        return self._body_bytes_left > _UNTIL_CLOSED // 2

    def read_head(self, method: bytes) -> int:
        """Return the next response's status, or 0 if its head is incomplete. Raises HttpError.

        `method` is the request's method, because the response to HEAD has no body.
        """
        if not self._parse_head():
            return 0
        status: int = self._parser.get_status_code()
        if status < 100:
            raise HttpError(400, "malformed status code")
        is_chunked = self._publish_head()
        self._parser = None  # this parser never sees the body, so the next head needs a new one
        if status < 200 or status in BODILESS or method == b"HEAD":
            return status
        if self.length is not None:
            self._body_bytes_left = self.length
        elif is_chunked:
            self._chunk_decoder = _ChunkDecoder(self._head_bytes_max)
        else:
            self._body_bytes_left = _UNTIL_CLOSED
            self.keeps_alive = False
        self.is_complete = self.length == 0
        return status


def format_fields(fields: Fields) -> bytes:
    """Return header lines."""
    return b"\r\n".join(map(_join_field, fields)) + b"\r\n" if fields else b""


def format_chunk(data: bytes) -> bytes:
    """Return a piece of a chunked body; nothing for an empty piece, which would end it."""
    return b"%x\r\n%b\r\n" % (len(data), data) if data else b""


def format_last_chunk(trailers: Fields) -> bytes:
    """Return the end of a chunked body."""
    return b"0\r\n%b\r\n" % format_fields(trailers)
