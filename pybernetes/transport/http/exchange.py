"""One HTTP/1.1 request to a backend and its response, over any byte stream."""

from collections.abc import AsyncGenerator, Iterator, Sequence
from contextlib import contextmanager

from pybernetes.formats.http1 import SWITCHING_PROTOCOLS, HttpError, ResponseReader
from pybernetes.machinery.errors import Unavailable
from pybernetes.primitives.dataclass import dataclass
from pybernetes.transport.pipes import Pipe


@dataclass(frozen=True, slots=True)
class Head:
    """The status and headers of a response."""

    status: int
    fields: list[tuple[str, str]]
    """The headers, except the framing ones, Connection, and those that Connection names."""
    size: int | None
    """The Content-Length, if known."""

    @property
    def is_redirect(self) -> bool:
        return self.status // 100 == 3 and any(key.lower() == "location" for key, _ in self.fields)


class Exchange:
    """A request and its response."""

    def __init__(self, pipe: Pipe, method: str) -> None:
        self._pipe = pipe
        self._method = method
        self._reader = ResponseReader()
        self.has_response = False
        """Whether any response bytes have arrived."""
        self.is_reusable = False
        """The response is complete and the connection can be reused (keep-alive)."""

    @property
    def rest(self) -> bytes:
        """Bytes received after the headers of a 101 Switching Protocols response."""
        return self._reader.pending

    async def send_request(
        self, target: str, fields: Sequence[tuple[str, str]], body: bytes = b""
    ) -> None:
        """Send the request head and an optional body. Raises Disconnected."""
        lines = [f"{self._method} {target} HTTP/1.1"]
        lines += [f"{name}: {value}" for name, value in fields]
        text = "\r\n".join(lines)
        # The only line breaks must be those that the join has added.
        if "\n" in text.replace("\r\n", "") or text.count("\r") != len(lines) - 1:
            raise ValueError("a header contains a line break")
        await self._pipe.write(text.encode("latin-1") + b"\r\n\r\n" + body)

    async def head(self) -> Head:
        """Return the final response's head. Raises Unavailable without one, or Disconnected."""
        reader = self._reader
        status = 0
        with _malformed_as_unavailable():
            # Read on while the head is incomplete (status 0), and skip interim 1xx responses.
            while status < 200 and status != SWITCHING_PROTOCOLS:
                if not await self._receive():
                    raise Unavailable("error trying to reach service: EOF")
                self.has_response = True
                status = reader.read_head(self._method.encode())
        fields = [
            (name.decode("latin-1"), _decode_value(value)) for name, value in reader.end_to_end()
        ]
        return Head(status, fields, reader.length)

    async def body(self) -> AsyncGenerator[bytes]:
        """Yield the response body. Raises Unavailable if it is truncated, or Disconnected."""
        reader = self._reader
        while not reader.is_complete:
            if not await self._receive():
                if reader.ends_with_connection:
                    return
                raise Unavailable("error trying to reach service: unexpected EOF")
            with _malformed_as_unavailable():
                chunk = reader.read_body()
            if chunk:
                yield chunk
        self.is_reusable = reader.keeps_alive and not reader.pending

    async def _receive(self) -> bool:
        """Wait for unparsed bytes; return False at EOF."""
        if not self._reader.pending:
            self._reader.pending = await self._pipe.read()
        return bool(self._reader.pending)


@contextmanager
def _malformed_as_unavailable() -> Iterator[None]:
    """Turn a parser's HttpError into Unavailable."""
    try:
        yield
    except HttpError as error:
        text = f"error trying to reach service: malformed HTTP response: {error}"
        raise Unavailable(text) from None


def _decode_value(value: bytes) -> str:
    """Decode a header value as UTF-8, falling back to Latin-1."""
    try:
        return value.decode()
    except UnicodeDecodeError:
        return value.decode("latin-1")
