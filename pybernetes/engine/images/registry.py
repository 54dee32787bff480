"""An image registry client, for one image.

Content fetched by digest is verified here or, for layers, by the unpacker. An authentication
challenge is met with the given login, either directly or through the token service; neither the
login nor its token is sent to a redirect target on another host.

Source: OCI distribution specification; containerd, core/remotes/docker/resolver.go.
"""

import asyncio
import ipaddress
import json
from collections.abc import AsyncGenerator, AsyncIterator
from contextlib import asynccontextmanager
from http import HTTPStatus
from typing import Any, Final

import aiohttp
from yarl import URL

from pybernetes.component.http_proxy import proxy_middleware
from pybernetes.component.trust import client_context

from ..core.logins import Login
from ..core.manifests import MEDIA_TYPES, Blob, ImageError, digest_of
from ..core.mirrors import Mirror
from ..core.references import HUB, Reference
from .registry_auth import Authenticator
from .registry_responses import (
    NETWORK_ERRORS,
    MethodNotAllowed,
    RateLimited,
    TemporaryError,
    read_document,
    read_error,
)

HUB_HOST = f"registry-1.{HUB}"
ACCEPT_MANIFESTS = ", ".join(MEDIA_TYPES)
CONNECT_TIMEOUT_S = 10.0
READ_TIMEOUT_S = 60.0
TRIES = 5
"""How often a failing request, or a download that makes no progress, is tried."""
RETRY_S = 0.2
"""The base of the exponential backoff between tries."""
PAUSE_MAX_S = 10.0
"""The longest Retry-After that a request waits for; a longer one fails the pull."""
READ_BYTES = 1 << 20
RETRIED_ERRORS: Final = (
    TemporaryError,
    TimeoutError,
    aiohttp.ClientPayloadError,
    aiohttp.ServerDisconnectedError,
)
"""The network errors after which a manifest or config is requested again."""


@asynccontextmanager
async def registry_of(
    image: Reference,
    login: Login | None,
    mirror: Mirror | None = None,
    *,
    is_insecure: bool,
    create_socket: aiohttp.SocketFactoryType | None = None,
) -> AsyncIterator[Registry]:
    """Yield a client for an image's registry, or for one of its mirrors.

    An insecure host may have an untrusted certificate or use plain HTTP.
    """
    timeout = aiohttp.ClientTimeout(
        total=None, sock_connect=CONNECT_TIMEOUT_S, sock_read=READ_TIMEOUT_S
    )
    connector = aiohttp.TCPConnector(
        ssl=False if is_insecure else client_context(), socket_factory=create_socket
    )
    async with aiohttp.ClientSession(
        timeout=timeout,
        connector=connector,
        middlewares=(proxy_middleware,),
        read_bufsize=READ_BYTES,
        headers={"Accept-Encoding": "identity"},
        auto_decompress=False,  # digests cover the bytes as sent
        requote_redirect_url=False,  # requoting would invalidate signed URLs
    ) as session:
        yield Registry(session, image, login, mirror, is_insecure=is_insecure)


class Registry:
    """The repository of one image."""

    def __init__(
        self,
        session: aiohttp.ClientSession,
        image: Reference,
        login: Login | None,
        mirror: Mirror | None,
        *,
        is_insecure: bool,
    ) -> None:
        self._session = session
        self._image = mirror.own_name(image) if mirror else image
        """The image's name at the host that is asked."""
        self._login = login
        self._is_mirror = mirror is not None
        api_root = mirror.api_root if mirror else "/v2"
        self._repository_path = f"{api_root}/{image.path}"
        host = api_host(self._image.registry)
        is_other_host = host != api_host(image.registry)
        self._query = {"ns": image.registry} if is_other_host else {}
        """The query parameter `ns` tells a mirror which registry the image comes from."""
        self._base_urls = [f"https://{host}"]
        """The base URLs to try in order, until one has responded."""
        if is_insecure:
            self._base_urls.append(f"http://{host}")
        upstream = image.registry if is_other_host else ""
        self._authenticator = Authenticator(session, self._image, upstream)
        self._authorization: dict[str, str] = {}

    async def manifest(self, tag_or_digest: str) -> tuple[Any, str]:
        """Return a manifest, by tag or digest, and its digest. Raises ImageError."""
        return await self._fetch_json(f"manifests/{tag_or_digest}", ACCEPT_MANIFESTS, tag_or_digest)

    async def digest(self, tag_or_digest: str) -> str:
        """Return a manifest's digest; empty if the registry does not report it."""
        try:
            _, digest = await self._fetch("HEAD", f"manifests/{tag_or_digest}", ACCEPT_MANIFESTS)
        except MethodNotAllowed:
            _, digest = await self.manifest(tag_or_digest)
        return digest

    async def configuration(self, blob: Blob) -> Any:
        """Return an image's configuration. Raises ImageError."""
        document, _ = await self._fetch_json(f"blobs/{blob.digest}", "*/*", blob.digest)
        return document

    async def blob(self, blob: Blob) -> AsyncGenerator[bytes]:
        """Yield a blob's data, resuming after a broken connection.

        The caller verifies the digest. Raises ImageError.
        """
        received_bytes = 0
        tries = 0
        while received_bytes < blob.size:
            resume_offset = received_bytes
            headers = {"Range": f"bytes={resume_offset}-"} if resume_offset else {}
            try:
                async with self._request("GET", f"blobs/{blob.digest}", headers) as response:
                    # A server that ignores Range starts again at the first byte.
                    is_resumed = response.status == HTTPStatus.PARTIAL_CONTENT
                    response_offset = resume_offset if is_resumed else 0
                    async for chunk in response.content.iter_any():
                        repeated_bytes = received_bytes - response_offset
                        new_data = chunk[repeated_bytes:]
                        response_offset += len(chunk)
                        received_bytes += len(new_data)
                        if received_bytes > blob.size:
                            raise ImageError(f"{blob.digest} is longer than {blob.size} bytes")
                        yield new_data
                    if received_bytes < blob.size:
                        raise aiohttp.ClientPayloadError("the connection was closed")
            except RateLimited as error:
                tries += 1
                await _wait_for_rate_limit(error, tries)
            except NETWORK_ERRORS as error:
                has_progressed = received_bytes > resume_offset
                tries = 1 if has_progressed else tries + 1
                if tries >= TRIES:
                    text = (
                        f"{blob.digest} was truncated after {received_bytes} of {blob.size} bytes"
                    )
                    raise ImageError(f"{text}: {_reason(error)}") from error
                await asyncio.sleep(_backoff_s(tries))

    async def _fetch_json(self, path: str, accept: str, tag_or_digest: str) -> tuple[Any, str]:
        """Return a JSON document and its digest. A requested digest is verified."""
        data, _ = await self._fetch("GET", path, accept)
        digest = digest_of(data)
        if tag_or_digest.startswith("sha256:") and digest != tag_or_digest:
            raise ImageError(f"{path} has the wrong digest {digest}")
        try:
            return json.loads(data.decode("utf-8-sig", "replace")), digest
        except ValueError as error:
            raise ImageError(f"{path} is not JSON: {error}") from error

    async def _fetch(self, method: str, path: str, accept: str) -> tuple[bytes, str]:
        """Return a body and its reported digest, retrying temporary errors. Raises ImageError."""
        tries = 0
        while True:
            tries += 1
            try:
                async with self._request(method, path, {"Accept": accept}) as response:
                    digest = response.headers.get("Docker-Content-Digest", "")
                    return await read_document(response, path), digest
            except RateLimited as error:
                await _wait_for_rate_limit(error, tries)
            except NETWORK_ERRORS as error:
                is_temporary = isinstance(error, RETRIED_ERRORS)
                # A mirror that is out of order gets no second try, because another host follows.
                if not is_temporary or tries >= TRIES or self._is_mirror:
                    raise ImageError(f"{self._image.registry}: {_reason(error)}") from error
                await asyncio.sleep(_backoff_s(tries))

    @asynccontextmanager
    async def _request(
        self, method: str, path: str, headers: dict[str, str]
    ) -> AsyncIterator[aiohttp.ClientResponse]:
        """Yield a successful response, retrying once after an authentication challenge.

        Redirect targets are accessed anonymously. Raises ImageError or an aiohttp error.
        """
        response = await self._send(method, path, headers)
        # After a redirect, the response may come from another host, such as a CDN.
        is_from_registry = response.url.origin() == URL(self._base_urls[0]).origin()
        if response.status == HTTPStatus.UNAUTHORIZED:
            response.release()
            if is_from_registry:
                self._authorization = await self._authenticator.authenticate(response, self._login)
                response = await self._send(method, path, headers)
            else:
                anonymous_auth = await self._authenticator.authenticate(response, login=None)
                response = await self._session.request(
                    method, response.url, headers=headers | anonymous_auth
                )
        async with response:
            if not response.ok:
                error = await read_error(response, self._image)
                is_redirected_blob = not is_from_registry and not path.startswith("manifests/")
                if isinstance(error, RateLimited) or not is_redirected_blob:
                    raise error
                # A blob's signed URL may have expired, and the next try gets a new one.
                raise TemporaryError(f"{response.url.host}: {error}")
            yield response

    async def _send(
        self, method: str, path: str, headers: dict[str, str]
    ) -> aiohttp.ClientResponse:
        """Send a request to the first reachable address, and use only that one afterwards."""
        all_headers = {**headers, **self._authorization}
        while True:
            url = f"{self._base_urls[0]}{self._repository_path}/{path}"
            try:
                response = await self._session.request(
                    method, url, params=self._query, headers=all_headers, allow_redirects=True
                )
            except aiohttp.ClientConnectionError as error:
                # A read can time out only after the TLS handshake, so plain HTTP would not help.
                is_only_slow = isinstance(error, aiohttp.SocketTimeoutError)
                if is_only_slow or len(self._base_urls) == 1:
                    raise
                del self._base_urls[0]
            else:
                del self._base_urls[1:]
                return response


def api_host(registry: str) -> str:
    """Return the host that serves a registry's API."""
    return HUB_HOST if registry == HUB else registry


def _backoff_s(tries: int) -> float:
    return RETRY_S * 2.0**tries


async def _wait_for_rate_limit(limit: RateLimited, tries: int) -> None:
    """Wait before the next try, or raise the error if no tries are left or the wait is long."""
    if tries >= TRIES or limit.retry_after_s > PAUSE_MAX_S:
        raise limit
    await asyncio.sleep(max(limit.retry_after_s, _backoff_s(tries)))


def is_loopback(registry: str) -> bool:
    """Return whether a registry is on loopback, which Docker also treats as insecure."""
    try:
        host = URL(f"http://{registry}").host or ""
    except ValueError:  # the request will report it
        return False
    try:
        return ipaddress.ip_address(host).is_loopback
    except ValueError:
        return host == "localhost"


def _reason(error: BaseException) -> str:
    if isinstance(error, aiohttp.InvalidURL):
        return f"invalid URL: {error}"
    return str(error) or type(error).__name__
