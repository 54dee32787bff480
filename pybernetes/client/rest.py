"""A small REST client for features that gRPC lacks: tables, logs as text, Warning headers.

It connects only to the kubeconfig's server: it follows no redirect and uses no proxy. aiohttp is
slow to load, so it is imported by the first request.
"""

import re
import ssl
from collections.abc import AsyncGenerator, AsyncIterator, Iterator, Mapping, Sequence
from contextlib import asynccontextmanager, contextmanager
from pathlib import Path
from typing import TYPE_CHECKING, Any
from urllib.parse import quote

import orjson

from pybernetes.component.tls import client_ssl_context
from pybernetes.component.trust import client_context
from pybernetes.machinery import errors
from pybernetes.machinery.resource import Json, Resource
from pybernetes.primitives.dataclass import dataclass
from pybernetes.transport.key_pairs import ReloadingContext

from .kubeconfig import Access
from .raw import TIMEOUT_S

if TYPE_CHECKING:
    import aiohttp

JSON = "application/json"
ERROR_BYTES_SHOWN = 500
_WARNING = re.compile(r'299 \S+ "((?:[^"\\]|\\.)*)"')
"""One warning of a Warning header, such as `299 - "text"`. The text may have backslash escapes."""

Query = Mapping[str, str] | Sequence[tuple[str, str]]


@dataclass(frozen=True, slots=True)
class Response:
    """A successful response."""

    body: bytes
    warnings: tuple[str, ...]

    def json(self) -> Json:
        """Return the body as a JSON tree."""
        tree: Json = orjson.loads(self.body)
        return tree


def path_of(resource: Resource, namespace: str = "", name: str = "", subresource: str = "") -> str:
    """Return the path of a collection or an object. Raises BadRequest for a name such as `..`."""
    parts = ["namespaces", namespace] if resource.namespaced and namespace else []
    parts += filter(None, (resource.plural, name, subresource))
    for segment in parts:
        if segment in (".", "..") or "/" in segment:
            raise errors.BadRequest(
                f"invalid name {segment!r}: may not be '.' or '..' or contain '/'"
            )
    root = "apis" if resource.group else "api"
    return f"/{root}/{resource.api_version}/" + "/".join(quote(part, safe="") for part in parts)


class Rest:
    """Sends requests with a kubeconfig's credentials; the caller calls `aclose`.

    Every method raises the server's ApiError, Unavailable if the connection fails, or Timeout.
    Nothing is retried.
    """

    def __init__(self, access: Access, *, timeout_s: float = TIMEOUT_S) -> None:
        self._access = access
        self._timeout_s = timeout_s
        self._sessions: list[aiohttp.ClientSession] = []
        """The HTTP sessions, with the current one last. Earlier ones may have open streams."""
        self._tls_context: ssl.SSLContext | None = None
        self._certificate_version: object = None

    async def aclose(self) -> None:
        """Close all connections."""
        for session in self._sessions:
            await session.close()

    async def get(self, path: str, query: Query = (), *, accept: str = JSON) -> Json:
        """Return the JSON response to a GET."""
        return (await self.request("GET", path, query, accept=accept)).json()

    async def request(
        self,
        method: str,
        path: str,
        query: Query = (),
        *,
        body: Json | list[Json] | bytes | None = None,
        content_type: str = JSON,
        accept: str = "*/*",
        timeout_s: float | None = None,
    ) -> Response:
        """Send a request and read the whole response."""
        import aiohttp

        headers = {"Accept": accept}
        if body is not None:
            headers["Content-Type"] = content_type
        data = body if body is None or isinstance(body, bytes) else orjson.dumps(body)
        timeout = aiohttp.ClientTimeout(total=timeout_s or self._timeout_s)
        async with self._open_response(
            method, path, query, headers, data=data, timeout=timeout
        ) as response:
            warning_texts = _WARNING.findall(",".join(response.headers.getall("Warning", ())))
            warnings = tuple(re.sub(r"\\(.)", r"\1", text) for text in warning_texts)
            return Response(await response.read(), warnings)

    async def stream(
        self, path: str, query: Query = (), *, accept: str = "*/*"
    ) -> AsyncGenerator[bytes]:
        """Yield the body of a GET as it arrives, without a deadline. Close it with `aclosing`."""
        import aiohttp

        timeout = aiohttp.ClientTimeout(connect=self._timeout_s)
        async with self._open_response(
            "GET", path, query, {"Accept": accept}, timeout=timeout
        ) as response:
            async for chunk in response.content.iter_any():
                yield chunk

    @asynccontextmanager
    async def websocket(
        self, path: str, query: Query, protocol: str
    ) -> AsyncIterator["aiohttp.ClientWebSocketResponse[Any]"]:
        """Open a stream such as `exec`."""
        with self._as_api_errors():
            async with self._ensure_session().ws_connect(
                self._access.url + path,
                protocols=(protocol,),
                max_msg_size=0,
                **self._request_options(query, {}),
            ) as socket:
                yield socket

    @asynccontextmanager
    async def _open_response(
        self, method: str, path: str, query: Query, headers: dict[str, str], **options: Any
    ) -> AsyncIterator["aiohttp.ClientResponse"]:
        if not path.startswith("/"):
            raise errors.BadRequest(f"the path {path!r} does not start with '/'")
        options |= self._request_options(query, headers)
        with self._as_api_errors():
            async with self._ensure_session().request(
                method, self._access.url + path, allow_redirects=False, **options
            ) as response:
                if response.status >= 300:
                    raise _api_error(response.status, await response.read())
                yield response

    def _request_options(self, query: Query, headers: dict[str, str]) -> dict[str, Any]:
        token = self._access.token
        server_name = self._access.server_name
        return {
            "params": query,
            "headers": headers | ({"Authorization": token.header()} if token else {}),
            "server_hostname": server_name if server_name and self._access.tls else None,
        }

    def _ensure_session(self) -> "aiohttp.ClientSession":
        """Return the HTTP session, opening a new one if the client certificate has changed."""
        import aiohttp

        if self._tls_context is None and (tls := self._access.tls):
            if isinstance(tls, Path):  # only a CA, without a client certificate
                self._tls_context = client_context(ca_file=tls)
            else:
                self._tls_context = client_ssl_context(tls)
        # An open connection keeps its certificate, and gets 401 once that has expired. So a new
        # certificate needs a new session.
        version = None
        if isinstance(self._tls_context, ReloadingContext):
            version = self._tls_context.version()
        if not self._sessions or version != self._certificate_version:
            connector = aiohttp.TCPConnector(ssl=self._tls_context or False, limit=0)
            jar = aiohttp.DummyCookieJar()
            self._certificate_version = version
            self._sessions.append(aiohttp.ClientSession(connector=connector, cookie_jar=jar))
        return self._sessions[-1]

    @contextmanager
    def _as_api_errors(self) -> Iterator[None]:
        import aiohttp

        try:
            yield
        except TimeoutError:
            raise errors.Timeout(f"{self._access.url} did not respond in time") from None
        except aiohttp.WSServerHandshakeError as error:
            raise _api_error(error.status, error.message.encode()) from None
        except aiohttp.ClientError as error:
            raise errors.Unavailable(f"{self._access.url}: {error}") from None


def _api_error(code: int, body: bytes) -> errors.ApiError:
    try:
        status = orjson.loads(body)
    except orjson.JSONDecodeError:
        status = None
    if not isinstance(status, dict) or status.get("kind") != "Status":
        text = body[:ERROR_BYTES_SHOWN].decode(errors="replace").strip()
        status = {"code": code, "message": f"HTTP {code}: {text}"}
    return errors.from_status(status)
