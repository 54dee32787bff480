"""Reads the responses of a registry, and tells its kinds of errors apart."""

import json
from datetime import UTC, datetime
from email.utils import parsedate_to_datetime
from http import HTTPStatus

import aiohttp

from pybernetes.component.clock import SystemClock
from pybernetes.logs import get_logger

from ..core.manifests import DOCUMENT_BYTES_MAX, ImageError
from ..core.references import Reference

RETRY_AFTER_MAX_S = 6 * 3600.0
"""A longer Retry-After is cut to this, the period of Docker Hub's limit."""
NETWORK_ERRORS = (aiohttp.ClientError, TimeoutError, OSError)

log = get_logger("registry")


class ImageNotAccessible(ImageError):
    """The image is missing or access is denied; another login may succeed."""


class RateLimited(ImageNotAccessible):
    """The response 429. Registries count requests by account, so another login may succeed."""

    def __init__(self, message: str, retry_after_s: float) -> None:
        super().__init__(message)
        self.retry_after_s = retry_after_s


class TemporaryError(aiohttp.ClientError):
    """A temporary error from the registry or its redirect target."""


class MethodNotAllowed(ImageError):
    """The response 405, which some registries give to HEAD."""


async def read_document(response: aiohttp.ClientResponse, description: str) -> bytes:
    """Read a response to its end. Raises ImageError if it is too long for a document."""
    data = bytearray()
    async for chunk in response.content.iter_any():
        data += chunk
        if len(data) > DOCUMENT_BYTES_MAX:
            raise ImageError(f"{description} is longer than {DOCUMENT_BYTES_MAX} bytes")
    return bytes(data)


async def read_error(response: aiohttp.ClientResponse, image: Reference) -> Exception:
    """Convert an error response to an exception."""
    status = response.status
    message = await _read_message(response)
    if status in (HTTPStatus.UNAUTHORIZED, HTTPStatus.FORBIDDEN):
        return ImageNotAccessible(f"{image.registry} denies access to {image.path}: {message}")
    if status == HTTPStatus.NOT_FOUND:
        return ImageNotAccessible(f"{image}: not found at {image.registry}: {message}")
    if status == HTTPStatus.TOO_MANY_REQUESTS:
        wait_s = retry_after_s(response.headers.get("Retry-After", ""), SystemClock().now())
        advice = f", retry after {wait_s:.0f} s" if wait_s else ""
        cause = f"{response.url.host} limits the rate of pulls (429 Too Many Requests{advice})"
        return RateLimited(f"{cause}: {message}", wait_s)
    if status >= HTTPStatus.INTERNAL_SERVER_ERROR or status == HTTPStatus.REQUEST_TIMEOUT:
        return TemporaryError(f"{status}: {message}")
    if status == HTTPStatus.METHOD_NOT_ALLOWED:
        return MethodNotAllowed(f"{image.registry}: {message}")
    return ImageError(f"{image.registry}: {message}")


async def _read_message(response: aiohttp.ClientResponse) -> str:
    """Return the last message in an error's body, or else its status line."""
    message = f"{response.status} {response.reason}"
    try:
        body = json.loads(await read_document(response, "the error"))
        for error in body["errors"]:
            message = str(error.get("message") or error.get("code") or message)
    except (ValueError, KeyError, TypeError, AttributeError, ImageError, *NETWORK_ERRORS):
        log.debug("registry error without a message", url=str(response.url))
    return message


def retry_after_s(header: str, now: datetime) -> float:
    """Parse Retry-After, which has seconds or a date; 0 if it is missing or invalid."""
    try:
        if header.isdigit():
            wait_s = float(header)
        else:
            date = parsedate_to_datetime(header)
            if date.tzinfo is None:
                date = date.replace(tzinfo=UTC)
            wait_s = (date - now).total_seconds()
    except ValueError, OverflowError:
        return 0.0
    return min(max(wait_s, 0.0), RETRY_AFTER_MAX_S)
