"""The HTTP GET of a probe or a hook, as the kubelet sends it.

This is a small HTTP client of its own, because importing a library would cost every node agent
100 ms and 10 MiB. A response's *head* is its status line and its headers.

Source: Kubernetes, pkg/probe/http/http.go and request.go.
"""

import asyncio
import os
import re
import ssl
from contextlib import suppress
from typing import Final
from urllib.parse import quote, urljoin

from pybernetes.api.core_v1 import HTTPGetAction
from pybernetes.component.trust import insecure_context
from pybernetes.formats.http1 import HttpError, ResponseReader
from pybernetes.formats.urls import urlsplit
from pybernetes.primitives.dataclass import dataclass

from ..boundaries import raise_if_exhausted
from ..runtime.connections import SocketFor, open_connection

SUCCESS: Final = range(200, 400)
UNFOLLOWED_REDIRECT: Final = range(300, 400)
"""A redirect that is not followed is a success, with a warning."""
FOLLOWED_REDIRECTS: Final = (301, 302, 303, 307, 308)
REDIRECTS_MAX: Final = 10
REDIRECT_CHARACTERS_MAX: Final = 16 << 10
"""The limit on the length of a URL plus its redirect. Above it, the redirect is not followed.

Differs from the kubelet: the limit bounds memory, since `urljoin` caches 128 URLs.
"""
INFORMATIONAL: Final = frozenset(range(100, 200)) - {101}
"""The statuses that precede the final response."""
_STATUS_LINE: Final = re.compile(r"HTTP/(?P<version>[0-9]\.[0-9]) +(?P<status>[0-9]{3})(?: .*)?")
_HEADER_LINE: Final = re.compile(
    r"(?P<name>[-!#$%&'*+.^_`|~0-9A-Za-z ]+):(?P<value>[^\x00-\x08\x0a-\x1f\x7f]*)"
)
"""Matches a header line, `Name: value`, whose value has no control characters except tabs."""
DEFAULT_PORTS: Final = {"http": 80, "https": 443}
NOT_TLS_REASONS: Final = ("WRONG_VERSION_NUMBER", "HTTP_REQUEST", "RECORD_LAYER_FAILURE")
"""The OpenSSL error reasons for a non-TLS response."""
HEAD_BYTES_MAX: Final = 1 << 20
CLOSE_TIMEOUT_S: Final = 0.1
"""Timeout for closing the connection; the response counts regardless."""
BODY_BYTES_MAX: Final = 10 << 10
"""A short body is read so that the server can finish sending; a long one is abandoned."""
DEFAULT_HEADERS: Final = {"Accept": "*/*"}
UNSET_IF_EMPTY: Final = ("Accept", "Host", "User-Agent")
"""An empty value removes these headers, as in the kubelet. Host then comes from the URL."""
URL_SAFE_CHARS: Final = "/%?&=:@!$'()*+,;~[]"
"""Characters that are not escaped in a URL's path and query."""


class ProbeError(Exception):
    """No valid response was received; the message gives the reason."""


class NotSecure(ProbeError):
    """The server responded to a TLS request in plain text."""


@dataclass(frozen=True, slots=True)
class Response:
    """The parts of an HTTP response that probes use."""

    status: int
    location: str = ""
    body: bytes = b""
    """The start of the body."""


def url_of(action: HTTPGetAction, ip: str, port: int) -> str:
    """Return the URL of an httpGet action."""
    host = action.host or ip
    url_host = f"[{host}]" if ":" in host else host
    path = quote(action.path.partition("#")[0].lstrip("/"), safe=URL_SAFE_CHARS)
    return f"{(action.scheme or 'HTTP').lower()}://{url_host}:{port}/{path}"


async def get(
    socket_for: SocketFor, action: HTTPGetAction, ip: str, port: int, user_agent: str
) -> Response:
    """Send the request, following redirects to the same host. Raises ProbeError.

    `socket_for` provides a socket that can reach the host.

    Kubernetes: `DoHTTPProbe`, `RedirectChecker`.
    """
    first_url = url_of(action, ip, port)
    url = first_url
    headers = {"User-Agent": user_agent} | headers_of(action, url)
    for name in UNSET_IF_EMPTY:
        if headers.get(name) == "":
            del headers[name]
    try:
        for _ in range(REDIRECTS_MAX):
            response = await _request(socket_for, url, headers)
            if response.status not in FOLLOWED_REDIRECTS or not response.location:
                return response
            if len(url) + len(response.location) > REDIRECT_CHARACTERS_MAX:
                return response
            location = quote(response.location, safe=f"{URL_SAFE_CHARS}#", encoding="latin-1")
            if urlsplit(location).scheme:  # only a relative redirect keeps the probe's Host
                headers.pop("Host", None)
            url = urljoin(url, location)
            if urlsplit(url).hostname != urlsplit(first_url).hostname:
                return response
    except ssl.SSLError as error:
        error_type = NotSecure if error.reason in NOT_TLS_REASONS else ProbeError
        raise error_type(f'Get "{url}": {_describe_error(error, url)}') from error
    except (
        OSError,
        ValueError,
        asyncio.IncompleteReadError,
        HttpError,
        asyncio.LimitOverrunError,
    ) as error:
        raise_if_exhausted(error)  # our own lack of descriptors or memory is not the pod's fault
        raise ProbeError(f'Get "{url}": {_describe_error(error, url)}') from error
    raise ProbeError(f'Get "{url}": stopped after {REDIRECTS_MAX} redirects')


def headers_of(action: HTTPGetAction, url: str) -> dict[str, str]:
    """Return the request headers; the probe's override the defaults. Raises ProbeError."""
    custom: dict[str, str] = {}
    for header in action.http_headers:
        if any(char in header.name + header.value for char in "\r\n\0"):
            raise ProbeError(f'Get "{url}": invalid header field value for "{header.name}"')
        name = header.name.title()
        custom[name] = f"{custom[name]}, {header.value}" if name in custom else header.value
    return DEFAULT_HEADERS | custom


async def _request(socket_for: SocketFor, url: str, headers: dict[str, str]) -> Response:
    """Send one request. Raises OSError, or ValueError for a malformed response."""
    parts = urlsplit(url)
    if parts.scheme not in DEFAULT_PORTS:
        raise ValueError(f'unsupported protocol scheme "{parts.scheme}"')
    port = parts.port or DEFAULT_PORTS[parts.scheme]
    tls_context = insecure_context() if parts.scheme == "https" else None
    reader, writer = await open_connection(
        socket_for, parts.hostname or "", port, ssl=tls_context, limit=HEAD_BYTES_MAX
    )
    try:
        target = (parts.path or "/") + (f"?{parts.query}" if parts.query else "")
        lines = [f"GET {target} HTTP/1.1"]
        lines += [f"{name}: {value}" for name, value in ({"Host": parts.netloc} | headers).items()]
        if not writer.is_closing():  # uvloop refuses a write after a reset
            writer.write("\r\n".join([*lines, "Connection: close", "", ""]).encode())
        return await _read_response(reader)
    finally:
        await _close(writer)


async def _close(writer: asyncio.StreamWriter) -> None:
    writer.close()
    with suppress(OSError):
        try:
            async with asyncio.timeout(CLOSE_TIMEOUT_S):
                await writer.wait_closed()
        except TimeoutError:
            writer.transport.abort()


async def _read_response(stream: asyncio.StreamReader) -> Response:
    status, head = await _read_head(stream)
    while status in INFORMATIONAL:
        status, head = await _read_head(stream)
    if status < 200:  # 101 Switching Protocols has no body
        return Response(status)
    # The parser, which wraps llhttp, does no I/O: it consumes the bytes put into `pending`.
    parser = ResponseReader(head_bytes_max=len(head))
    body = b""
    parser.pending = head
    parser.read_head(b"GET")
    with suppress(OSError, HttpError):  # the status is already known
        while not parser.is_complete and len(body) < BODY_BYTES_MAX:
            parser.pending = await stream.read(BODY_BYTES_MAX)
            if not parser.pending:
                break
            body += parser.read_body()
    location = dict(parser.headers).get(b"location", b"").decode("latin-1")
    return Response(status, location, body[:BODY_BYTES_MAX])


async def _read_head(reader: asyncio.StreamReader) -> tuple[int, bytes]:
    """Read a head as leniently as Go; return its status and a strict form. Raises ValueError.

    The strict form is for llhttp, which parses the body. Given the original, it would fail healthy
    containers for a bare LF, a folded line or a repeated Content-Length.
    """
    first_line = await _read_line(reader)
    match = _STATUS_LINE.fullmatch(first_line)
    if not match:
        raise ValueError(f'malformed HTTP response "{first_line}"')
    fields = _parse_fields(_unfold(await _read_header_lines(reader)))
    return int(match["status"]), _strict_head(match["version"], match["status"], fields)


async def _read_header_lines(reader: asyncio.StreamReader) -> list[str]:
    """Read up to the empty line that ends a head. Raises ValueError if that is too far."""
    lines = []
    size = 0
    while line := await _read_line(reader):
        size += len(line)
        if size > HEAD_BYTES_MAX:
            raise ValueError(f"server response headers exceeded {HEAD_BYTES_MAX} bytes")
        lines.append(line)
    return lines


async def _read_line(reader: asyncio.StreamReader) -> str:
    return (await reader.readuntil(b"\n"))[:-1].removesuffix(b"\r").decode("latin-1")


def _unfold(lines: list[str]) -> list[str]:
    """Append each line that starts with whitespace to the line before it."""
    unfolded: list[str] = []
    for line in lines:
        if line[0] in " \t" and unfolded:
            unfolded[-1] += f" {line.strip()}"
        else:
            unfolded.append(line)
    return unfolded


def _parse_fields(lines: list[str]) -> dict[str, list[str]]:
    """Return the values of each header, by its name in lower case. Raises ValueError."""
    fields: dict[str, list[str]] = {}
    for line in lines:
        field = _HEADER_LINE.fullmatch(line)
        if line[0] == " " or not field:
            raise ValueError(f'malformed MIME header line: "{line}"')
        fields.setdefault(field["name"].lower(), []).append(field["value"].strip(" \t"))
    return fields


def _strict_head(version: str, status: str, fields: dict[str, list[str]]) -> bytes:
    """Build a head with only the Location and the body's framing. Raises ValueError."""
    encodings = fields.get("transfer-encoding", []) if version >= "1.1" else []
    is_chunked = [encoding.lower() for encoding in encodings] == ["chunked"]
    if encodings and not is_chunked:
        raise ValueError(f'unsupported transfer encoding: "{", ".join(encodings)}"')
    distinct_lengths = dict.fromkeys(fields.get("content-length", ()))  # equal values may repeat
    content_length = ", ".join(distinct_lengths)
    if "content-length" in fields and not content_length.isdecimal():
        raise ValueError(f'bad Content-Length "{content_length}"')
    location = fields.get("location", [""])[0]
    head = f"HTTP/1.1 {status} -\r\nlocation: {location}\r\n"
    if is_chunked:
        head += "transfer-encoding: chunked\r\n"
    elif content_length:
        head += f"content-length: {content_length}\r\n"
    return f"{head}\r\n".encode("latin-1")


def _describe_error(error: Exception, url: str) -> str:
    """Return an error's text, in the words of Go's HTTP client where it has some."""
    if isinstance(error, asyncio.IncompleteReadError):
        return "EOF"
    if isinstance(error, ssl.SSLError):
        return str(error)
    if isinstance(error, ConnectionRefusedError):
        return f"dial tcp {urlsplit(url).netloc}: connect: connection refused"
    if isinstance(error, OSError) and error.errno is not None and error.errno > 0:
        return f"dial tcp {urlsplit(url).netloc}: {os.strerror(error.errno).lower()}"
    return str(error)
