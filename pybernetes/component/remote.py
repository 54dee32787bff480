"""A JSON client for external servers: OIDC issuers, webhooks, scheduler extenders.

aiohttp is imported on first use, because most clusters have no such servers.
"""

import ssl
from collections.abc import Mapping
from typing import TYPE_CHECKING, Any, Final

import orjson

from pybernetes.formats.go_json import unmarshal
from pybernetes.machinery.resource import Json

from .http_proxy import proxy_middleware
from .peer_tls import PeerTls

if TYPE_CHECKING:
    import aiohttp

RESPONSE_BYTES_MAX: Final = 64 << 20
"""The size limit of a response. An extender may return all nodes of a large cluster."""
ERROR_BYTES_SHOWN: Final = 1000


class RemoteError(Exception):
    """A request failed or returned an invalid response."""

    def __init__(self, text: str, status: int = 0) -> None:
        super().__init__(text)
        self.status = status
        """The HTTP status; 0 if there was no response."""


class Remote:
    """An HTTP client for one server, with keep-alive connections."""

    def __init__(
        self,
        tls: PeerTls | None,
        timeout_s: float,
        headers: Mapping[str, str] = {},
        server_name: str | None = None,
    ) -> None:
        """Without `tls`, certificates are verified against the host's CAs.

        `server_name` replaces the host name in certificate verification.
        """
        self._tls = tls
        self._timeout_s = timeout_s
        self._headers = headers
        self._server_name = server_name
        self._session: aiohttp.ClientSession | None = None

    async def get(self, url: str, shape: Mapping[str, Any]) -> Json:
        """GET a JSON object, and decode it as Go would. Raises RemoteError.

        `shape` gives the type of each field, as in `{"issuer": str}`. Other fields are dropped, and
        the case of field names is ignored.
        """
        raw = await self._request("GET", url, None)
        try:
            document: Json = unmarshal(orjson.loads(raw), shape, folds_case=True)
        except ValueError as error:
            raise RemoteError(f"{url}: invalid response: {error}") from None
        return document

    async def download(self, url: str, headers: Mapping[str, str]) -> bytes:
        """GET a URL and return the raw body. Raises RemoteError."""
        return await self._request("GET", url, None, headers)

    async def post(self, url: str, body: Any) -> bytes:
        """POST JSON and return the raw response body. Raises RemoteError."""
        return await self.send(url, orjson.dumps(body))

    async def send(self, url: str, body: bytes) -> bytes:
        """POST already encoded JSON and return the raw response body. Raises RemoteError."""
        return await self._request("POST", url, body)

    async def close(self) -> None:
        """Close the connections."""
        if self._session is not None:
            await self._session.close()
            self._session = None

    async def _request(
        self, method: str, url: str, body: bytes | None, headers: Mapping[str, str] = {}
    ) -> bytes:
        import aiohttp

        if self._session is None:
            self._session = aiohttp.ClientSession(
                middlewares=(proxy_middleware,),
                timeout=aiohttp.ClientTimeout(total=self._timeout_s),
                headers={"Accept": "application/json", **self._headers},
            )
        if body is not None:
            headers = {"Content-Type": "application/json", **headers}
        session = self._session
        self._tls = self._tls or PeerTls()

        async def attempt(tls: ssl.SSLContext) -> aiohttp.ClientResponse:
            return await session.request(
                method, url, data=body, headers=headers, ssl=tls, server_hostname=self._server_name
            )

        try:
            async with await self._tls.connect(attempt) as response:
                raw = await _read_body(url, response.content)
                if not 200 <= response.status < 300:
                    text = raw[:ERROR_BYTES_SHOWN].decode("utf-8", "replace")
                    raise RemoteError(
                        f"{response.status} {response.reason}: {text}", response.status
                    )
                return raw
        except TimeoutError:
            raise RemoteError(f'{method.capitalize()} "{url}": context deadline exceeded') from None
        except (aiohttp.ClientError, OSError) as error:
            raise RemoteError(f'{method.capitalize()} "{url}": {error}') from error


async def _read_body(url: str, content: "aiohttp.StreamReader") -> bytes:
    """Read a whole response body, up to the size limit."""
    raw = bytearray()
    async for chunk in content.iter_any():
        raw += chunk
        if len(raw) > RESPONSE_BYTES_MAX:
            raise RemoteError(f"{url}: the response has more than {RESPONSE_BYTES_MAX} bytes")
    return bytes(raw)
