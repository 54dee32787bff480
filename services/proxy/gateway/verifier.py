"""Verifies the passwords of basic auth in a thread, and remembers the correct ones."""

import asyncio
import hmac
import secrets
from concurrent.futures import ThreadPoolExecutor
from typing import Final

from pybernetes.formats.http1 import HttpError

from ..core.gateway import passwords

VERIFIED_MAX: Final = 4_096
"""Maximum correct passwords to remember. At the limit, all are forgotten."""
WAITING_MAX: Final = 64
"""Maximum requests that wait for one user's hash, so that guesses cannot lock out other users."""


class Verifier:
    """One thread does all hashing, so guessing passwords can use at most one core."""

    def __init__(self) -> None:
        self._thread = ThreadPoolExecutor(max_workers=1, thread_name_prefix="passwords")
        self._key = secrets.token_bytes()
        # Pairs of a hash and an HMAC of its correct password. The password itself is not kept.
        self._verified: set[tuple[bytes, bytes]] = set()
        self._waiting: dict[bytes, int] = {}  # the number of running checks, by hash

    async def verify(self, password: bytes, hashed: bytes) -> bool:
        """Return whether a password matches a hash. Raises HttpError."""
        entry = hashed, hmac.digest(self._key, password, "sha256")
        if entry in self._verified:
            return True
        if (waiting := self._waiting.get(hashed, 0)) >= WAITING_MAX:
            raise HttpError(503, "too many passwords are being checked")
        self._waiting[hashed] = waiting + 1
        try:
            loop = asyncio.get_running_loop()
            return await loop.run_in_executor(self._thread, self._verify, password, entry)
        finally:
            self._waiting[hashed] -= 1
            if not self._waiting[hashed]:
                del self._waiting[hashed]

    def _verify(self, password: bytes, entry: tuple[bytes, bytes]) -> bool:
        # Look again: a request that was queued before this one may have verified the same password.
        if entry not in self._verified:
            hashed, _ = entry
            if not passwords.verify(password, hashed):
                return False
            if len(self._verified) >= VERIFIED_MAX:
                self._verified.clear()
            self._verified.add(entry)
        return True
