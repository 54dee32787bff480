"""The request and response types that decouple the HTTP server from the handler."""

from collections.abc import AsyncGenerator, Awaitable, Callable, Iterable, Iterator, Sequence
from dataclasses import field, replace
from typing import Protocol

from pybernetes.machinery.dataclass import dataclass
from pybernetes.transport.http import request as http
from pybernetes.transport.http.opening import Opening
from pybernetes.transport.http.query import Query
from pybernetes.transport.peer import Peer

from ..reading.watching import Watch, WatchItem
from .body import ListBody

JSON_TYPE = "application/json"
TEXT_TYPE = "text/plain; charset=utf-8"

NOBODY = Peer("", None)


@dataclass(slots=True)
class Request:
    """One request; its body comes when it is asked for."""

    method: str
    path: str
    query: Query
    headers: http.Headers
    """Names in any case."""
    read: Callable[[], Awaitable[bytes]]
    """Return the body, once: nothing of it is read before its sender is known to be allowed to."""
    peer: Peer = NOBODY
    """Who is at the other end."""
    target: str = ""
    """Path and query as they came."""
    audit_id: str = ""
    notes: "Headers" = field(default_factory=list)
    """Headers of the answer, whatever it is."""
    upgrade: str = ""
    """What the client wants to speak instead, in lower case: `websocket`, `spdy/3.1`."""

    def header(self, name: str) -> str:
        """Return a header, "" without it."""
        return self.headers.get(name, "")


@dataclass(slots=True)
class Response:
    """A whole answer."""

    status: int
    body: bytes | ListBody
    content_type: str = JSON_TYPE
    headers: Sequence[tuple[str, str]] = ()


@dataclass(frozen=True, slots=True)
class Stream:
    """An answer that comes piece by piece; it ends when `chunks` does."""

    chunks: AsyncGenerator[bytes, None]
    content_type: str = JSON_TYPE
    headers: Sequence[tuple[str, str]] = ()
    status: int = 200


class WatchEncoder(Protocol):
    """Turns what a watch tells into bytes."""

    def event(self, told: WatchItem) -> bytes:
        """Return one event as it goes over the wire."""
        ...


@dataclass(frozen=True, slots=True)
class Events:
    """An answer that is a watch: each event is sent as it happens."""

    watch: Watch
    teller: WatchEncoder
    content_type: str = JSON_TYPE
    headers: Sequence[tuple[str, str]] = ()


@dataclass(frozen=True, slots=True)
class Upgrade:
    """The answer is a conversation, mostly in another protocol."""

    run: Callable[[Opening], Awaitable[None]]
    """Grants the upgrade and converses; an ApiError before that is the answer instead."""


Answer = Response | Stream | Events | Upgrade
Headers = list[tuple[str, str]]


WARNING_CHARS_MAX = 256
"""Of one warning, once there are many."""

WARNINGS_CHARS_MAX = 4 << 10
"""Of all warnings together: clients bound the headers that they read."""


def limited_warnings(texts: Iterable[str], overhead: int = 0) -> Iterator[str]:
    """Yield the warnings that fit into a response's headers; long ones are truncated.

    Source: Kubernetes staging/src/k8s.io/apiserver/pkg/endpoints/filters/warning.go.
    """
    room = WARNINGS_CHARS_MAX
    for whole in texts:
        text = whole if len(whole) + overhead <= room else whole[:WARNING_CHARS_MAX]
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
        yield "Warning", f'299 - "{escaped}"'


def warned(answer: Answer, texts: Iterable[str]) -> Answer:
    """Return a response with warnings added."""
    if isinstance(answer, Upgrade):
        return answer
    return replace(answer, headers=[*answer.headers, *warning_headers(texts)])
