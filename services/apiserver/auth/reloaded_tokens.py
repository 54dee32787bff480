"""JWT authenticators from an AuthenticationConfiguration file, reloaded when it changes."""

from collections.abc import Callable, Sequence
from pathlib import Path

from pybernetes.component.clock import Clock

from ..settings.reloaded import ReloadedSettings
from .authn import Identified
from .openid_tokens import OpenIdTokens


class ReloadedTokens:
    """Authenticates tokens with the latest valid configuration."""

    def __init__(self, file: Path, read: Callable[[], OpenIdTokens], clock: Clock) -> None:
        """`read` raises ValueError for an invalid file; at startup that error propagates."""
        self._all: list[OpenIdTokens] = []
        """Includes earlier authenticators, which in-flight requests may still use."""

        def read_and_keep() -> OpenIdTokens:
            self._all.append(read())
            return self._all[-1]

        self._settings = ReloadedSettings("authentication", file, read_and_keep, clock)

    async def identify(self, token: str, audiences: Sequence[str]) -> Identified | None:
        return await self._settings.newest().identify(token, audiences)

    async def close(self) -> None:
        """Close the connections to issuers."""
        for tokens in self._all:
            await tokens.close()
