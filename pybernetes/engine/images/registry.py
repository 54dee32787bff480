"""An image registry client, for one image.

Content fetched by digest is verified here or, for layers, by the unpacker. An authentication
challenge is met with the given login, either directly or through the token service; neither the
login nor its token is sent to a redirect target on another host.

Source: OCI distribution specification; distribution, docs/spec/auth; containerd,
core/remotes/docker/resolver.go.
"""

import asyncio
import base64
import ipaddress
import json
import re
from collections.abc import AsyncGenerator, AsyncIterator
from contextlib import asynccontextmanager
from datetime import UTC, datetime
from email.utils import parsedate_to_datetime
from typing import Any, Final

import aiohttp
from yarl import URL

from pybernetes.component.clock import SystemClock
from pybernetes.component.http_proxy import proxy_middleware
from pybernetes.component.trust import client_context
from pybernetes.formats.go_json import fields, first_value
from pybernetes.logs import get_logger

from ..core.logins import Login
from ..core.manifests import DOCUMENT_BYTES_MAX, MEDIA_TYPES, Blob, ImageError, digest_of
from ..core.references import HUB, Reference

HUB_HOST = f"registry-1.{HUB}"
CONNECT_TIMEOUT_S, READ_TIMEOUT_S = 10.0, 60.0
TRIES, RETRY_S = 5, 0.2
"""Retries of a failed request or a stalled download, with exponential backoff."""
PAUSE_MAX_S = 10.0
"""The longest Retry-After that a request waits for; a longer one fails the pull."""
RETRY_AFTER_MAX_S = 6 * 3600.0
"""A longer Retry-After is cut to this, the period of Docker Hub's limit."""
READ_BYTES = 1 << 20
CLIENT = "pybernetes"
PARTIAL, BAD_REQUEST, UNAUTHORIZED, FORBIDDEN, NOT_FOUND = 206, 400, 401, 403, 404
METHOD_NOT_ALLOWED, REQUEST_TIMEOUT, TOO_MANY_REQUESTS, SERVER_ERROR = 405, 408, 429, 500
NETWORK_ERRORS = (aiohttp.ClientError, TimeoutError, OSError)
_BROKEN: Final = (aiohttp.ClientPayloadError, aiohttp.ServerDisconnectedError)
_PARAMETER: Final = re.compile(r'(\w+)=(?:"((?:\\.|[^"\\])*)"|([^\s,"]+))')

log = get_logger("registry")


class ImageNotAccessible(ImageError):
    """The image is missing or access is denied; another login may succeed."""


class RateLimited(ImageNotAccessible):
    """The response 429. Registries count requests by account, so another login may succeed."""

    def __init__(self, message: str, retry_after_s: float) -> None:
        super().__init__(message)
        self.retry_after_s = retry_after_s


@asynccontextmanager
async def registry_of(
    image: Reference, login: Login | None, host: str, *, is_insecure: bool
) -> AsyncIterator["Registry"]:
    """Yield a client for the registry or mirror at `host`.

    An insecure host may have an untrusted certificate or use plain HTTP.
    """
    timeout = aiohttp.ClientTimeout(
        total=None, sock_connect=CONNECT_TIMEOUT_S, sock_read=READ_TIMEOUT_S
    )
    connector = aiohttp.TCPConnector(ssl=False if is_insecure else client_context())
    async with aiohttp.ClientSession(
        timeout=timeout,
        connector=connector,
        middlewares=(proxy_middleware,),
        read_bufsize=READ_BYTES,
        headers={"Accept-Encoding": "identity"},
        auto_decompress=False,  # digests cover the bytes as sent
        requote_redirect_url=False,  # requoting would invalidate signed URLs
    ) as session:
        yield Registry(session, image, login, host, is_insecure=is_insecure)


class Registry:
    """The repository of one image."""

    def __init__(
        self,
        session: aiohttp.ClientSession,
        image: Reference,
        login: Login | None,
        host: str,
        *,
        is_insecure: bool,
    ) -> None:
        self._session = session
        self._image = image
        self._login = login
        self._is_mirror = host != image.registry
        host = HUB_HOST if host == HUB else host
        self._addresses = [f"{scheme}://{host}" for scheme in ("https", "http")]
        if not is_insecure:
            del self._addresses[1]
        self._authorization: dict[str, str] = {}

    async def manifest(self, version: str) -> tuple[Any, str]:
        """Return a manifest, by tag or digest, and its digest. Raises ImageError."""
        return await self._document(f"manifests/{version}", ", ".join(MEDIA_TYPES), version)

    async def digest(self, version: str) -> str:
        """Return a manifest's digest; empty if the registry does not report it."""
        try:
            _, digest = await self._fetch("HEAD", f"manifests/{version}", ", ".join(MEDIA_TYPES))
        except _MethodNotAllowed:
            _, digest = await self.manifest(version)
        return digest

    async def configuration(self, blob: Blob) -> Any:
        """Return an image's configuration. Raises ImageError."""
        document, _ = await self._document(f"blobs/{blob.digest}", "*/*", blob.digest)
        return document

    async def blob(self, blob: Blob) -> AsyncGenerator[bytes, None]:
        """Yield a blob's data, resuming after a broken connection.

        The caller verifies the digest. Raises ImageError.
        """
        done = tries = 0
        while done < blob.size:
            before = done
            try:
                async with self._request(
                    "GET", f"blobs/{blob.digest}", _range_header(done)
                ) as response:
                    skip = done if response.status != PARTIAL else 0
                    async for chunk in response.content.iter_any():
                        skipped = min(skip, len(chunk))
                        skip -= skipped
                        done += len(chunk) - skipped
                        if done > blob.size:
                            raise ImageError(f"{blob.digest} is longer than {blob.size} bytes")
                        yield chunk[skipped:]
                    if done < blob.size:
                        raise aiohttp.ClientPayloadError("the connection was closed")
            except RateLimited as error:
                tries += 1
                await _wait_out(error, tries)
            except NETWORK_ERRORS as error:
                tries = 1 if done > before else tries + 1
                if tries >= TRIES:
                    text = f"{blob.digest} was truncated after {done} of {blob.size} bytes"
                    raise ImageError(f"{text}: {_reason(error)}") from error
                await asyncio.sleep(RETRY_S * 2**tries)

    async def _document(self, path: str, accept: str, expected: str) -> tuple[Any, str]:
        data, _ = await self._fetch("GET", path, accept)
        digest = digest_of(data)
        if expected.startswith("sha256:") and digest != expected:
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
                    return await _body(response, path), digest
            except RateLimited as error:
                await _wait_out(error, tries)
            except NETWORK_ERRORS as error:
                is_temporary = isinstance(error, (_TemporaryError, *_BROKEN))
                # after a mirror that is out of order, the next host is tried instead
                if not is_temporary or tries >= TRIES or self._is_mirror:
                    raise ImageError(f"{self._image.registry}: {_reason(error)}") from error
                await asyncio.sleep(RETRY_S * 2**tries)

    @asynccontextmanager
    async def _request(
        self, method: str, path: str, headers: dict[str, str]
    ) -> AsyncIterator[aiohttp.ClientResponse]:
        """Yield a successful response, retrying once after an authentication challenge.

        Redirect targets are accessed anonymously. Raises ImageError or an aiohttp error.
        """
        response = await self._send(method, path, headers)
        is_registry = response.url.origin() == URL(self._addresses[0]).origin()
        if response.status == UNAUTHORIZED:
            response.release()
            authorization = await self._authorize(response, self._login if is_registry else None)
            if is_registry:
                self._authorization = authorization
                response = await self._send(method, path, headers)
            else:
                url = response.url
                response = await self._session.request(
                    method, url, headers={**headers, **authorization}
                )
        async with response:
            if response.status >= BAD_REQUEST:
                error = await _error_from(response, self._image)
                if is_registry or isinstance(error, RateLimited) or path.startswith("manifests/"):
                    raise error
                raise _TemporaryError(f"{response.url.host}: {error}")  # a signed URL may expire
            yield response

    async def _send(
        self, method: str, path: str, headers: dict[str, str]
    ) -> aiohttp.ClientResponse:
        """Send a request to the first reachable address, and use only that one afterwards."""
        all_headers = {**headers, **self._authorization}
        while True:
            url = f"{self._addresses[0]}/v2/{self._image.path}/{path}"
            try:
                response = await self._session.request(
                    method, url, headers=all_headers, allow_redirects=True
                )
            except aiohttp.ClientConnectionError:
                if len(self._addresses) == 1:
                    raise
                del self._addresses[0]
            else:
                del self._addresses[1:]
                return response

    async def _authorize(
        self, response: aiohttp.ClientResponse, login: Login | None
    ) -> dict[str, str]:
        """Return the Authorization header for a challenge; empty for Basic without a login."""
        challenges = response.headers.getall("WWW-Authenticate", [])
        bearer = [each for each in challenges if each.lower().startswith("bearer ")]
        if not bearer:
            return _basic(login) if login and login.password else {}
        challenge = parameters_of(bearer[0])
        realm = URL(challenge.get("realm", ""))
        if realm.scheme not in ("http", "https"):
            raise ImageError(f"{self._image.registry} requires a token, but names no realm")
        if login and realm.scheme == "http" and response.url.scheme == "https":
            raise ImageError(
                f"{self._image.registry} asks for credentials to be sent to {realm} without TLS"
            )
        params = {
            "service": challenge.get("service", ""),
            "scope": challenge.get("scope") or f"repository:{self._image.path}:pull",
        }
        return {"Authorization": f"Bearer {await self._token(realm, params, login)}"}

    async def _token(self, realm: URL, params: dict[str, str], login: Login | None) -> str:
        """Fetch a bearer token, using the login if there is one. Raises ImageError."""
        if login and login.token:
            form = {**params, "grant_type": "refresh_token", "client_id": CLIENT}
            form["refresh_token"] = login.token
            request = self._session.post(realm, data=form)
        else:
            headers = _basic(login) if login else {}
            query = realm.update_query({**params, "scope": params["scope"].split()})
            request = self._session.get(query, headers=headers)
        async with request as response:
            if response.status >= BAD_REQUEST:
                raise await _error_from(response, self._image)
            try:
                body = fields(first_value(await _body(response, f"the token of {realm}")))
            except ValueError as error:
                raise ImageError(f"{realm} returned no token: {error}") from error
        if not isinstance(token := body.get("access_token") or body.get("token"), str) or not token:
            raise ImageError(f"{realm} returned no token")
        return token


class _TemporaryError(aiohttp.ClientError):
    """A temporary error from the registry or its redirect target."""


class _MethodNotAllowed(ImageError):
    """The response 405, which some registries give to HEAD."""


async def _wait_out(limit: RateLimited, tries: int) -> None:
    """Wait before the next try, or raise the error if there is none."""
    if tries >= TRIES or limit.retry_after_s > PAUSE_MAX_S:
        raise limit
    await asyncio.sleep(max(limit.retry_after_s, RETRY_S * 2**tries))


def parameters_of(challenge: str) -> dict[str, str]:
    """Return the parameters of a WWW-Authenticate header, by lower-case name."""
    found = _PARAMETER.findall(challenge)
    return {name.lower(): re.sub(r"\\(.)", r"\1", quoted) or bare for name, quoted, bare in found}


def is_loopback(registry: str) -> bool:
    """Return whether a registry is on loopback, which Docker also treats as insecure."""
    host = URL(f"http://{registry}").host or ""
    try:
        return ipaddress.ip_address(host).is_loopback
    except ValueError:
        return host == "localhost"


def retry_after_s(header: str, now: datetime) -> float:
    """Parse Retry-After, which has seconds or a date; 0 if it is missing or invalid."""
    try:
        if header.isdigit():
            wait_s = float(header)
        else:
            date = parsedate_to_datetime(header)
            wait_s = (date.replace(tzinfo=date.tzinfo or UTC) - now).total_seconds()
    except (ValueError, OverflowError):
        return 0.0
    return min(max(wait_s, 0.0), RETRY_AFTER_MAX_S)


def _range_header(done: int) -> dict[str, str]:
    return {"Range": f"bytes={done}-"} if done else {}


def _basic(login: Login) -> dict[str, str]:
    encoded = base64.b64encode(f"{login.user}:{login.password}".encode()).decode()
    return {"Authorization": f"Basic {encoded}"}


async def _body(response: aiohttp.ClientResponse, description: str) -> bytes:
    """Read a response to its end. Raises ImageError if it is too long for a document."""
    data = bytearray()
    async for chunk in response.content.iter_any():
        data += chunk
        if len(data) > DOCUMENT_BYTES_MAX:
            raise ImageError(f"{description} is longer than {DOCUMENT_BYTES_MAX} bytes")
    return bytes(data)


async def _error_from(response: aiohttp.ClientResponse, image: Reference) -> Exception:
    """Convert an error response to an exception, with the registry's message if any."""
    text = f"{response.status} {response.reason}"
    try:
        for each in json.loads(await _body(response, "the error"))["errors"]:
            text = str(each.get("message") or each.get("code") or text)
    except (ValueError, KeyError, TypeError, AttributeError, ImageError, *NETWORK_ERRORS):
        log.debug("registry error without a message", url=str(response.url))
    if response.status in (UNAUTHORIZED, FORBIDDEN):
        return ImageNotAccessible(f"{image.registry} denies access to {image.path}: {text}")
    if response.status == NOT_FOUND:
        return ImageNotAccessible(f"{image}: not found at {image.registry}: {text}")
    if response.status == TOO_MANY_REQUESTS:
        wait_s = retry_after_s(response.headers.get("Retry-After", ""), SystemClock().now())
        wait = f", retry after {wait_s:.0f} s" if wait_s else ""
        limit = f"{response.url.host} limits the rate of pulls (429 Too Many Requests{wait})"
        return RateLimited(f"{limit}: {text}", wait_s)
    if response.status >= SERVER_ERROR or response.status == REQUEST_TIMEOUT:
        return _TemporaryError(f"{response.status}: {text}")
    kind = _MethodNotAllowed if response.status == METHOD_NOT_ALLOWED else ImageError
    return kind(f"{image.registry}: {text}")


def _reason(error: BaseException) -> str:
    return str(error) or type(error).__name__
