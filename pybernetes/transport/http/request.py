"""A request, the same for HTTP/1.1 and HTTP/2."""

import asyncio
from collections.abc import Iterable, Iterator, Mapping
from typing import Any, Final, Protocol, overload
from urllib.parse import parse_qsl, unquote

from pybernetes.formats.http1 import HttpError

from ..peer import Peer

QUERY_PARAMETERS_MAX: Final = 1_000


class Headers(Mapping[str, str]):
    """Case-insensitive request headers; the values of repeated headers are joined."""

    __slots__ = ("_fields", "_pairs")

    def __init__(self, pairs: Iterable[tuple[bytes, bytes]]) -> None:
        """The names in `pairs` must be lower case."""
        self._pairs = list(pairs)
        self._fields: dict[bytes, bytes] = dict(self._pairs)
        if len(self._fields) != len(self._pairs):
            self._join_repeated()

    def _join_repeated(self) -> None:
        joined: dict[bytes, list[bytes]] = {}
        for name, value in self._pairs:
            joined.setdefault(name, []).append(value)
        self._fields = {
            name: (b"; " if name == b"cookie" else b", ").join(values)
            for name, values in joined.items()
        }

    @property
    def fields(self) -> Mapping[bytes, bytes]:
        """The headers as bytes, with lower-case names."""
        return self._fields

    def all(self, name: str) -> list[str]:
        """Return the value of every line of that name."""
        lowered = name.lower().encode()
        return [
            value.decode("latin-1") for header_name, value in self._pairs if header_name == lowered
        ]

    @overload
    def get(self, name: str, /) -> str | None: ...
    @overload
    def get(self, name: str, /, default: str) -> str: ...
    @overload
    def get[T](self, name: str, /, default: T) -> str | T: ...
    def get(self, name: str, /, default: Any = None) -> Any:
        """Return a header's value, or `default` if it is absent."""
        value = self._fields.get(name.lower().encode("latin-1", "replace"))
        return default if value is None else value.decode("latin-1")

    def __getitem__(self, name: str) -> str:
        return self._fields[name.lower().encode("latin-1", "replace")].decode("latin-1")

    def __iter__(self) -> Iterator[str]:
        return (name.decode("latin-1") for name in self._fields)

    def __len__(self) -> int:
        return len(self._fields)


class Flow(Protocol):
    """The flow-control callbacks from a request body to its connection."""

    def on_read_started(self, body: Body) -> None:
        """Resume receiving: a handler is waiting for the body."""

    def on_read_stopped(self) -> None:
        """Note that the handler has stopped waiting."""

    def on_consumed(self, size: int) -> None:
        """Allow `size` more bytes, after the handler has read that many."""


class Body:
    """An incoming request body, which the connection feeds and the handler reads.

    The connection's flow control buffers only a small part until the handler starts to read.
    """

    __slots__ = (
        "_chunks",
        "_error",
        "_flow",
        "_waiter",
        "_wake_above_bytes",
        "declared",
        "expects_continue",
        "is_complete",
        "size",
    )

    def __init__(self, flow: Flow, declared: int | None) -> None:
        self._flow = flow
        self.declared = declared
        """The Content-Length, or None if it is unknown."""
        self.is_complete = declared == 0
        self.expects_continue = False
        """The client is waiting for `100 Continue`."""
        self.size = 0
        """The number of bytes received so far, including those that were already read."""
        self._chunks: list[bytes] = []
        self._error: HttpError | None = None
        self._wake_above_bytes = 0
        """The size beyond which `feed` wakes the reader."""
        self._waiter: asyncio.Future[None] | None = None

    async def read(self, limit: int) -> bytes:
        """Read the whole body, of at most `limit` bytes. Call this only once.

        Raises HttpError: 413 if the body is too large, 408 on a timeout, 400 if it is truncated.
        """
        self._wake_above_bytes = limit
        if self.declared is not None and self.declared > limit:
            raise _too_large(limit)
        while not self.is_complete and self.size <= limit and self._error is None:
            await self._wait()
        if self.size > limit:
            raise _too_large(limit)
        if not self.is_complete and self._error is not None:
            raise self._error
        chunks = self._chunks
        self._chunks = []
        data = chunks[0] if len(chunks) == 1 else b"".join(chunks)
        self._flow.on_consumed(len(data))
        return data

    async def piece(self) -> bytes:
        """Return the next chunk of a streamed body, or b"" at its end.

        Raises HttpError if the body is truncated or times out. Do not mix with `read`.
        """
        while not self._chunks and not self.is_complete and self._error is None:
            self._wake_above_bytes = self.size  # wake the reader on the next byte
            await self._wait()
        if not self._chunks and not self.is_complete and self._error is not None:
            raise self._error
        data = b"".join(self._chunks)
        self._chunks.clear()
        self._flow.on_consumed(len(data))
        return data

    async def _wait(self) -> None:
        self._waiter = asyncio.get_running_loop().create_future()
        try:
            self._flow.on_read_started(self)
            await self._waiter
        finally:
            self._waiter = None
            self._flow.on_read_stopped()

    # --- called by the connection ---

    def feed(self, data: bytes) -> None:
        """Buffer a received chunk."""
        self.size += len(data)
        self._chunks.append(data)
        if self.size > self._wake_above_bytes:
            self._wake()

    def end(self) -> None:
        """Mark the body as complete."""
        self.is_complete = True
        self._wake()

    def fail(self, error: HttpError) -> None:
        """Fail the reader with an error."""
        self._error = error
        self._wake()

    def discard(self) -> int:
        """Drop the unread bytes and return their size."""
        size = sum(map(len, self._chunks))
        self._chunks.clear()
        return size

    def _wake(self) -> None:
        if self._waiter is not None and not self._waiter.done():
            self._waiter.set_result(None)


class _NoFlow:
    """A no-op `Flow` for the empty body."""

    def on_read_started(self, body: Body) -> None:
        """Do nothing."""

    def on_read_stopped(self) -> None:
        """Do nothing."""

    def on_consumed(self, size: int) -> None:
        """Do nothing."""


NO_BODY: Final = Body(_NoFlow(), declared=0)
"""The shared body of all requests that have none."""


def _too_large(limit: int) -> HttpError:
    return HttpError(413, f"request body too large: limit is {limit}")


class Request:
    """One request; its body is read on demand."""

    __slots__ = (
        "_body_bytes_max",
        "_parameters",
        "_raw_query",
        "body",
        "headers",
        "keep_alive",
        "method",
        "path",
        "peer",
        "target",
        "upgrade",
        "version",
    )

    def __init__(
        self,
        *,
        method: str,
        target: bytes,
        version: str,
        headers: Headers,
        peer: Peer,
        body: Body,
        body_bytes_max: int,
    ) -> None:
        """Raises HttpError if the request target is invalid."""
        self.method = method
        self.target = target
        """The raw request target."""
        self.version = version
        """`1.0`, `1.1` or `2`."""
        self.headers = headers
        self.peer = peer
        self.body = body
        self.upgrade = ""
        """The requested upgrade protocol in lower case, such as `websocket`; set by the
        connection.
        """
        self.keep_alive = True
        """Whether the client may send further requests on this connection."""
        self._body_bytes_max = body_bytes_max
        self._parameters: list[tuple[str, str]] | None = None
        # The usual `/path?query` needs no work; any other form is reduced to it, or rejected.
        if target[:1] != b"/" or b"#" in target:
            target = split_target(target)
        raw_path, _, self._raw_query = target.partition(b"?")
        self.path = raw_path.decode("ascii", "replace")
        """The percent-decoded request path."""
        if "%" in self.path:
            self.path = unquote(self.path, errors="replace")

    @property
    def query(self) -> list[tuple[str, str]]:
        """The parameters, in their order. Raises HttpError when there are too many."""
        if self._parameters is None:
            self._parameters = self._parse_query() if self._raw_query else []
        return self._parameters

    def _parse_query(self) -> list[tuple[str, str]]:
        text = self._raw_query.decode("latin-1")
        # Fast path: a single parameter with nothing to decode.
        if "%" not in text and "+" not in text and "&" not in text:
            name, _, value = text.partition("=")
            return [(name, value)]
        try:
            return parse_qsl(text, keep_blank_values=True, max_num_fields=QUERY_PARAMETERS_MAX)
        except ValueError as error:
            raise HttpError(400, f"malformed query: {error}") from None

    def header(self, name: str) -> str:
        """Return a header's value, or "" if it is absent."""
        return self.headers.get(name, "")

    async def read(self, limit: int | None = None) -> bytes:
        """Return the body, once; `limit` is in bytes. Raises HttpError."""
        if self.body is NO_BODY:
            return b""
        return await self.body.read(self._body_bytes_max if limit is None else limit)


def split_target(target: bytes) -> bytes:
    """Return the path and query of a request target: `http://host/a?b` gives `/a?b`.

    `/a?b` and `*` are returned unchanged. Raises HttpError.
    """
    if target.startswith(b"/") or target == b"*":
        path_and_query = target
    else:
        scheme, separator, rest = target.partition(b"://")
        if not separator or scheme.lower() not in (b"http", b"https"):
            raise HttpError(400, "malformed request target")
        positions = (rest.find(b"/"), rest.find(b"?"))
        host_end = min((position for position in positions if position >= 0), default=len(rest))
        path_and_query = rest[host_end:]
        if not path_and_query.startswith(b"/"):
            path_and_query = b"/" + path_and_query
    if b"#" in path_and_query:
        raise HttpError(400, "a request target must not have a fragment")
    return path_and_query
