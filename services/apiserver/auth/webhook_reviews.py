"""Sends reviews to authentication and authorization webhooks, and returns their status."""

import asyncio
from typing import Final

from pybernetes.component.remote import Remote, RemoteError
from pybernetes.machinery.resource import Json

from ..core import trees

TRIES: Final = 5
BACKOFF_S: Final = 0.5
BACKOFF_FACTOR: Final = 1.5


async def send_review(remote: Remote, url: str, review: Json) -> Json:
    """Send a review and return its status, retrying transient errors. Raises RemoteError."""
    wait_s = BACKOFF_S
    for _ in range(TRIES - 1):
        try:
            return trees.members(await remote.post(url, review), "status")
        except RemoteError as error:
            if 0 < error.status < 500 and error.status != 429:
                raise
        await asyncio.sleep(wait_s)
        wait_s *= BACKOFF_FACTOR
    return trees.members(await remote.post(url, review), "status")
