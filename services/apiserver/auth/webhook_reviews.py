"""Sends reviews to authentication, authorization and image policy webhooks."""

import asyncio
from typing import Final

from pybernetes.component.remote import Remote, RemoteError
from pybernetes.machinery.resource import Json

from ..core import trees
from ..core.webhooks import replies
from ..wire.decode import parse_response

TRIES: Final = 5
BACKOFF_S: Final = 0.5
BACKOFF_FACTOR: Final = 1.5


async def send_review(remote: Remote, url: str, review: Json, wait_s: float = BACKOFF_S) -> Json:
    """Send a review and return its status, retrying transient errors. Raises RemoteError.

    `wait_s` is the delay before the first retry.
    """
    raw = await _post(remote, url, review, wait_s)
    try:
        return trees.dict_at(replies.parse(parse_response(raw), review["kind"]), "status")
    except ValueError as error:
        raise RemoteError(f"{url}: invalid response: {error}") from None


async def _post(remote: Remote, url: str, review: Json, wait_s: float) -> bytes:
    for _ in range(TRIES - 1):
        try:
            return await remote.post(url, review)
        except RemoteError as error:
            # Retry server errors, Too Many Requests, and the status 0, which means no response.
            is_permanent = 0 < error.status < 500 and error.status != 429
            if is_permanent:
                raise
        await asyncio.sleep(wait_s)
        wait_s *= BACKOFF_FACTOR
    return await remote.post(url, review)
