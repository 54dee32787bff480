"""Queues the requests of an HTTP/1.1 connection, and passes on their bodies. It does no I/O.

Nothing is read after a malformed request, which prevents request smuggling.
"""

from collections import deque
from typing import Final, cast

from pybernetes.formats.http1 import FRAMING, HttpError, RequestReader

from ..peer import Peer
from .limits import HttpLimits
from .request import NO_BODY, Body, Flow, Headers, Request

_INTERPRETED_HEADERS: Final = FRAMING | {b"host", b"upgrade"}
"""The headers that the reader must interpret itself."""


class RequestParser:
    """Parses the requests of one connection incrementally."""

    def __init__(self, limits: HttpLimits, peer: Peer, flow: Flow) -> None:
        """Take the client's identity, and the connection's flow-control callbacks for bodies."""
        self.requests: deque[Request] = deque()
        """The queue of requests whose headers are complete; their bodies may still be arriving."""
        self.error: HttpError | None = None
        """The error to send after `requests`, before closing the connection."""
        self.has_stopped = False
        """Parsing has stopped; further input is ignored."""
        self.upgrade_bytes: bytearray | None = None
        """The bytes that follow an upgrade request; None if there was none."""
        self.unread_bytes = 0
        """Buffered bytes that no handler has read yet. The connection subtracts what is read."""
        self._limits = limits
        self._peer = peer
        self._flow = flow
        self._reader = RequestReader(
            _INTERPRETED_HEADERS, limits.head_bytes_max, limits.headers_max
        )
        self._incomplete_body: Body | None = None

    @property
    def has_partial_head(self) -> bool:
        """Whether a request's headers have started but are not complete."""
        return self._reader.head_bytes > 0 and not self.has_stopped

    @property
    def has_open_body(self) -> bool:
        """Whether a request body is still incomplete."""
        return self._incomplete_body is not None

    def feed(self, data: bytes) -> None:
        """Parse received bytes."""
        if self.has_stopped:
            return
        reader = self._reader
        reader.pending = data  # `read_head` and `read_body` remove what they consume
        try:
            while reader.pending:
                if self.upgrade_bytes is not None:
                    self.upgrade_bytes += reader.pending
                    self.unread_bytes += len(reader.pending)
                    reader.pending = b""
                elif self._incomplete_body is not None:
                    self._read_body(self._incomplete_body)
                elif not reader.keeps_alive:
                    raise HttpError(400, "data after the last request")
                elif len(self.requests) >= self._limits.pipelined_max:
                    raise HttpError(429, "too many requests at once")
                elif reader.read_head():
                    self.requests.append(self._begin_request())
        except HttpError as error:
            self.stop(error)

    def resume_http(self) -> None:
        """Resume parsing as HTTP after an upgrade was declined."""
        buffered = self.upgrade_bytes
        self.upgrade_bytes = None
        if buffered:
            self.unread_bytes -= len(buffered)
            self.feed(bytes(buffered))

    def take_upgrade_bytes(self) -> bytes:
        """Return the buffered bytes of the upgraded protocol, and stop parsing HTTP."""
        buffered = bytes(self.upgrade_bytes or b"")
        self.upgrade_bytes = bytearray()  # not None, so that `feed` parses no further requests
        return buffered

    def stop(self, error: HttpError) -> None:
        """Stop parsing; an incomplete body fails with `error`."""
        self.has_stopped = True
        if self._incomplete_body is not None:
            body = self._incomplete_body
            self._incomplete_body = None
            body.fail(error)
        elif self.error is None:
            self.error = error

    def detach(self) -> None:
        """Drop the references to a lost connection, so that it needs no garbage collection."""
        self._flow = cast("Flow", None)
        self._incomplete_body = None
        self.requests.clear()

    def _read_body(self, body: Body) -> None:
        if data := self._reader.read_body():
            self.unread_bytes += len(data)
            body.feed(data)
        if self._reader.is_complete:
            self._incomplete_body = None
            body.end()

    def _begin_request(self) -> Request:
        """Return the request whose head was just read. Raises HttpError if it is invalid."""
        reader = self._reader
        if len(reader.target) > self._limits.target_bytes_max:
            raise HttpError(414, "request target too long")
        # Repeated headers are joined with commas, so this also rejects a second Host header.
        if b"," in reader.consumed.get(b"host", b""):
            raise HttpError(400, "malformed Host header")
        fields = (*reader.consumed.items(), *reader.headers)
        headers = Headers([(name.lower(), value.strip(b" \t")) for name, value in fields])
        body = NO_BODY if reader.is_complete else Body(self._flow, reader.length)
        if body is not NO_BODY and b"expect" in headers.fields:
            if headers.fields[b"expect"].lower() != b"100-continue":
                raise HttpError(417, "only Expect: 100-continue is supported")
            body.expects_continue = not reader.is_http_10
        request = Request(
            method=reader.method.decode(),
            target=reader.target,
            version="1.0" if reader.is_http_10 else "1.1",
            headers=headers,
            peer=self._peer,
            body=body,
            body_bytes_max=self._limits.body_bytes_max,
        )
        request.keep_alive = reader.keeps_alive
        if body is not NO_BODY:
            self._incomplete_body = body
        elif protocol := reader.upgrade:
            request.upgrade = protocol.decode("latin-1").lower()
            self.upgrade_bytes = bytearray()
        return request
