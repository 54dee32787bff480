"""The HTTP GET of a probe or a hook, as the kubelet sends it.

Implemented on raw sockets because only the status matters; a client library would cost every node
agent 100 ms and 10 MiB. Source: Kubernetes, pkg/probe/http/http.go and request.go.
"""

import asyncio
import os
import ssl
from contextlib import suppress
from dataclasses import replace
from typing import Final
from urllib.parse import quote, urljoin, urlsplit

from pybernetes.api.core_v1 import HTTPGetAction
from pybernetes.machinery.dataclass import dataclass

from .connections import SocketFor, open_connection

GOOD: Final = range(200, 400)
WARNING: Final = range(300, 400)
"""A redirect that is not followed is a success, with a warning."""
REDIRECTS: Final = (301, 302, 303, 307, 308)
REDIRECTS_MAX: Final = 10
FINAL: Final = 200
"""Lower statuses are informational and precede the final response."""
BODILESS: Final = (204, 304)
END_OF_HEAD: Final = b"\r\n\r\n"
LAST_CHUNK: Final = b"0\r\n\r\n"
DEFAULT_PORTS: Final = {"http": 80, "https": 443}
PLAIN_ANSWERS: Final = ("WRONG_VERSION_NUMBER", "HTTP_REQUEST", "RECORD_LAYER_FAILURE")
"""The OpenSSL error reasons for a non-TLS response."""
HEAD_BYTES_MAX: Final = 1 << 20
CLOSE_S: Final = 0.1
"""Timeout for closing the connection; the response counts regardless."""
BODY_BYTES_MAX: Final = 10 << 10
"""A short body is read so that the server can finish sending; a long one is abandoned."""
PROBE_AGENT: Final = "kube-probe/1.36"
DEFAULT_HEADERS: Final = {"Accept": "*/*"}
AS_IT_IS: Final = "/%?&=:@!$'()*+,;~[]"
"""Characters that are not escaped in a URL's path and query."""


class ProbeError(Exception):
    """No valid response was received; the message gives the reason."""


class NotSecure(ProbeError):
    """The server responded to a TLS request in plain text."""


@dataclass(frozen=True, slots=True)
class Answer:
    """The parts of an HTTP response that probes use."""

    status: int
    location: str
    body_bytes: int | None
    """The Content-Length; None if absent."""
    is_chunked: bool = False
    body: bytes = b""
    """The start of the body."""


def url_of(action: HTTPGetAction, ip: str, port: int) -> str:
    """Return the URL of an httpGet action."""
    host = action.host or ip
    shown = f"[{host}]" if ":" in host else host
    path = quote(action.path.partition("#")[0].lstrip("/"), safe=AS_IT_IS)
    return f"{(action.scheme or 'HTTP').lower()}://{shown}:{port}/{path}"


async def get(
    socket_for: SocketFor, action: HTTPGetAction, ip: str, port: int, agent: str = PROBE_AGENT
) -> Answer:
    """Send the request, following redirects to the same host. Raises ProbeError."""
    first = url = url_of(action, ip, port)
    headers = {"User-Agent": agent} | _headers(action, url)
    try:
        for _ in range(REDIRECTS_MAX):
            answer = await _ask(socket_for, url, headers)
            if answer.status not in REDIRECTS or not answer.location:
                return answer
            url = urljoin(url, answer.location)
            if urlsplit(url).hostname != urlsplit(first).hostname:
                return answer
    except ssl.SSLError as error:
        what = NotSecure if error.reason in PLAIN_ANSWERS else ProbeError
        raise what(f'Get "{url}": {_why(error, url)}') from error
    except (OSError, ValueError, asyncio.IncompleteReadError, asyncio.LimitOverrunError) as error:
        raise ProbeError(f'Get "{url}": {_why(error, url)}') from error
    raise ProbeError(f'Get "{url}": stopped after {REDIRECTS_MAX} redirects')


def _headers(action: HTTPGetAction, url: str) -> dict[str, str]:
    """Return the request headers; the probe's override the defaults. Raises ProbeError."""
    given: dict[str, str] = {}
    for each in action.http_headers:
        if any(char in each.name + each.value for char in "\r\n\0"):
            raise ProbeError(f'Get "{url}": invalid header field value for "{each.name}"')
        name = each.name.title()
        given[name] = f"{given[name]}, {each.value}" if name in given else each.value
    return DEFAULT_HEADERS | given


async def _ask(socket_for: SocketFor, url: str, headers: dict[str, str]) -> Answer:
    """Send one request. Raises OSError, or ValueError for a malformed response."""
    to = urlsplit(url)
    port = to.port or DEFAULT_PORTS[to.scheme]
    secure = _anybody() if to.scheme == "https" else None
    reader, writer = await open_connection(
        socket_for, to.hostname or "", port, ssl=secure, limit=HEAD_BYTES_MAX
    )
    try:
        target = (to.path or "/") + (f"?{to.query}" if to.query else "")
        lines = [f"GET {target} HTTP/1.1"]
        lines += [f"{name}: {value}" for name, value in ({"Host": to.netloc} | headers).items()]
        writer.write("\r\n".join([*lines, "Connection: close", "", ""]).encode())
        answer = _answer(await reader.readuntil(END_OF_HEAD))
        while answer.status < FINAL:
            answer = _answer(await reader.readuntil(END_OF_HEAD))
        with suppress(OSError):  # the status is already known
            body = await _read_body(reader, answer.body_bytes)
            if answer.status in WARNING:
                answer = replace(answer, body=_unchunked(body) if answer.is_chunked else body)
        return answer
    finally:
        await _close(writer)


async def _close(writer: asyncio.StreamWriter) -> None:
    writer.close()
    with suppress(OSError):
        try:
            async with asyncio.timeout(CLOSE_S):
                await writer.wait_closed()
        except TimeoutError:  # only then: Python 3.11 fails to abort a closed transport
            writer.transport.abort()


async def _read_body(reader: asyncio.StreamReader, size: int | None) -> bytes:
    """Read a body, up to BODY_BYTES_MAX."""
    left = BODY_BYTES_MAX if size is None else min(size, BODY_BYTES_MAX)
    data = b""
    while len(data) < left and not (size is None and data.endswith(LAST_CHUNK)):
        more = await reader.read(left)
        if not more:
            break
        data += more
    return data


def _unchunked(data: bytes) -> bytes:
    body = b""
    with suppress(ValueError):  # the body was truncated
        while size := int(data.partition(b"\r\n")[0], 16):
            data = data.partition(b"\r\n")[2]
            body, data = body + data[:size], data[size + 2 :] if size > 0 else b""
    return body


def _answer(head: bytes) -> Answer:
    first, *rest = head.decode("latin-1").split("\r\n")
    version, _, status = first.partition(" ")
    if not version.startswith("HTTP/1.") or not status[:3].isdigit():
        raise ValueError(f'malformed HTTP response "{first}"')
    fields: dict[str, str] = {}
    for line in rest:
        name, _, value = line.partition(":")
        fields.setdefault(name.lower(), value.strip())
    size = "0" if int(status[:3]) in BODILESS else fields.get("content-length")
    location, is_chunked = fields.get("location", ""), fields.get("transfer-encoding") == "chunked"
    return Answer(int(status[:3]), location, None if size is None else int(size), is_chunked)


def _anybody() -> ssl.SSLContext:
    """Return a TLS context without certificate verification, as the kubelet uses."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname = False
    context.verify_mode = ssl.CERT_NONE
    return context


def _why(error: Exception, url: str) -> str:
    if isinstance(error, asyncio.IncompleteReadError):
        return "EOF"
    if isinstance(error, ssl.SSLError):
        return str(error)
    if isinstance(error, ConnectionRefusedError):
        return f"dial tcp {urlsplit(url).netloc}: connect: connection refused"
    if isinstance(error, OSError) and error.errno is not None and error.errno > 0:
        return f"dial tcp {urlsplit(url).netloc}: {os.strerror(error.errno).lower()}"
    return str(error)
