"""An outgoing response, the same for HTTP/1.1 and HTTP/2."""

from collections.abc import Awaitable, Callable, Iterable, Sequence
from http import HTTPStatus
from typing import Final, Protocol

from .request import Request

Fields = Sequence[tuple[str, str]]
"""Headers in their order; names in any case."""

WRITE_CHUNK_BYTES: Final = 256 << 10
"""Maximum size of one transport write: a huge write costs TLS three times as much."""

WRITE_BUFFER_BYTES: Final = 1 << 20
"""The per-connection write buffer limit; beyond it, writers wait."""


class Disconnected(ConnectionError):
    """The client has disconnected."""


class MessageTooBig(Disconnected):
    """A websocket message exceeds the limit. The handler may still send an error before it ends."""


class Duplex(Protocol):
    """A bidirectional byte stream after an upgrade."""

    async def read(self) -> bytes:
        """Return the next received bytes, or b"" at EOF. One reader at a time."""
        ...

    async def write(self, data: bytes) -> None:
        """Send bytes, waiting while the write buffer is full. Raises Disconnected."""
        ...


class Reply(Protocol):
    """One response: complete (`respond`), streamed (`start`, `write`, `end`), or an `upgrade`.

    A handler is cancelled when its client disconnects; until then, writing raises Disconnected.
    """

    @property
    def is_started(self) -> bool:
        """Whether the status and headers have been sent."""
        ...

    async def respond(self, status: int, headers: Fields, body: bytes = b"") -> None:
        """Send a complete response, waiting while the write buffer is full."""
        ...

    async def respond_in_pieces(
        self, status: int, headers: Fields, size: int, chunks: Iterable[bytes | memoryview]
    ) -> None:
        """Send a complete response of `size` bytes, pulling each chunk when it can be written."""
        ...

    def start(self, status: int, headers: Fields, size: int | None = None) -> None:
        """Send the status and headers of a streamed response.

        `size` is the Content-Length, if known; the caller must write exactly that many bytes.
        """
        ...

    @property
    def is_writable(self) -> bool:
        """Whether the write buffer is below its limit."""
        ...

    def write_now(self, data: bytes) -> None:
        """Send a chunk without waiting; the caller must check `is_writable` first."""
        ...

    async def until_writable(self) -> None:
        """Wait until the write buffer is below its limit. Raises Disconnected."""
        ...

    async def write(self, data: bytes) -> None:
        """Send a chunk, waiting while the write buffer is full."""
        ...

    def end(self) -> None:
        """Finish a streamed response."""
        ...

    def upgrade(self, headers: Fields) -> Duplex:
        """Switch to the requested protocol. Raises HttpError if no upgrade was requested."""
        ...

    def allow_pauses(self) -> None:
        """Let the client stop reading for `HttpLimits.pause_s`, as a pager or a debugger does.

        Call this before the first write. `upgrade` implies it.
        """
        ...

    def keep_handler(self) -> None:
        """Do not cancel the handler when an upgraded client disconnects: it reads up to EOF."""
        ...


Handler = Callable[[Request, Reply], Awaitable[None]]


def reason(status: int) -> str:
    """Return the reason phrase of a status code."""
    try:
        return HTTPStatus(status).phrase
    except ValueError:
        return "Unknown"
