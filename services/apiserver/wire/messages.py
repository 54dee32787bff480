"""The request and response types that decouple the HTTP server from the handler."""

from collections.abc import AsyncGenerator, Awaitable, Callable, Iterable, Iterator, Sequence
from dataclasses import field, replace
from typing import Protocol

from pybernetes.primitives.dataclass import dataclass
from pybernetes.transport.http import request as http
from pybernetes.transport.http.opening import Opening
from pybernetes.transport.http.query import Query
from pybernetes.transport.peer import Peer

from ..reading.watching import Watch, WatchItem
from .body import ListBody

JSON_TYPE = "application/json"
TEXT_TYPE = "text/plain; charset=utf-8"

UNKNOWN_PEER = Peer("", None)


@dataclass(slots=True)
class Request:
    """An HTTP request; its body is read on demand."""

    method: str
    path: str
    query: Query
    headers: http.Headers
    """Names are case-insensitive."""
    read: Callable[[], Awaitable[bytes]]
    """Reads the body, once. It is not read until the request has been authorized."""
    peer: Peer = UNKNOWN_PEER
    """The remote end of the connection."""
    target: str = ""
    """The raw path and query."""
    audit_id: str = ""
    response_headers: Headers = field(default_factory=list)
    """Headers to add to the response, including an error response."""
    upgrade: str = ""
    """The Upgrade header in lower case: `websocket`, `spdy/3.1`."""

    def header(self, name: str) -> str:
        """Return a header's value, or "" if it is missing."""
        return self.headers.get(name, "")


@dataclass(slots=True)
class Response:
    """A complete, non-streaming response."""

    status: int
    body: bytes | ListBody
    content_type: str = JSON_TYPE
    headers: Sequence[tuple[str, str]] = ()


@dataclass(frozen=True, slots=True)
class Stream:
    """A streaming response, which ends when `chunks` does."""

    chunks: AsyncGenerator[bytes]
    content_type: str = JSON_TYPE
    headers: Sequence[tuple[str, str]] = ()
    status: int = 200


class WatchEncoder(Protocol):
    """Encodes watch events."""

    def event(self, item: WatchItem) -> bytes:
        """Return one event in its wire format."""
        ...


@dataclass(frozen=True, slots=True)
class Events:
    """A watch response: each event is sent as it happens."""

    watch: Watch
    encoder: WatchEncoder
    content_type: str = JSON_TYPE
    headers: Sequence[tuple[str, str]] = ()


@dataclass(frozen=True, slots=True)
class Upgrade:
    """A response that takes over the connection, usually with another protocol."""

    run: Callable[[Opening], Awaitable[None]]
    """Accepts the upgrade through the `Opening`, and runs the session.

    If it raises an ApiError before it has accepted, that error becomes the response.
    """


Answer = Response | Stream | Events | Upgrade
Headers = list[tuple[str, str]]


WARNING_CHARS_MAX = 256
"""Length to which a warning is truncated when the total limit is exceeded."""

WARNINGS_CHARS_MAX = 4 << 10
"""Total length of all warnings, because clients limit header sizes."""


def limited_warnings(texts: Iterable[str], overhead: int = 0) -> Iterator[str]:
    """Yield the warnings that fit into a response's headers; long ones are truncated.

    `overhead` is the size that each warning takes beyond its text.

    Source: Kubernetes staging/src/k8s.io/apiserver/pkg/endpoints/filters/warning.go.
    """
    room = WARNINGS_CHARS_MAX
    for full_text in texts:
        text = full_text if len(full_text) + overhead <= room else full_text[:WARNING_CHARS_MAX]
        if len(text) + overhead <= room:
            room -= len(text) + overhead
            yield text


def warning_headers(texts: Iterable[str]) -> Iterator[tuple[str, str]]:
    """Yield the Warning headers that kubectl prints."""
    for text in limited_warnings(texts):
        escaped = text.replace("\\", "\\\\").replace('"', '\\"')
        if not escaped.isprintable():
            escaped = "".join(
                char if char.isprintable() else char.encode("unicode_escape").decode()
                for char in escaped
            )
        yield "Warning", f'299 - "{escaped}"'  # RFC 7234: a persistent warning, from no named agent


def with_warnings(response: Answer, texts: Iterable[str]) -> Answer:
    """Return a response with warnings added."""
    if isinstance(response, Upgrade):
        return response
    return replace(response, headers=[*response.headers, *warning_headers(texts)])
