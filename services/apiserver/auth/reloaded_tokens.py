"""JWT authenticators from an AuthenticationConfiguration file, reloaded when it changes."""

from collections.abc import Callable, Sequence
from pathlib import Path

from pybernetes.component.clock import Clock

from ..reloaded_settings import ReloadedSettings
from .authn import Identified
from .openid_tokens import OpenIdTokens


class ReloadedTokens:
    """Knows tokens by the newest settings that make sense."""

    def __init__(self, file: Path, read: Callable[[], OpenIdTokens], clock: Clock) -> None:
        """`read` raises ValueError for a file that makes no sense; so does this, at the start."""
        self._all: list[OpenIdTokens] = []
        """Requests may still be asking earlier ones."""

        def read_and_keep() -> OpenIdTokens:
            self._all.append(read())
            return self._all[-1]

        self._settings = ReloadedSettings("authentication", file, read_and_keep, clock)

    async def identify(self, token: str, audiences: Sequence[str]) -> Identified | None:
        """Return whose token this is. Raises Unauthorized for one that is not good."""
        return await self._settings.newest().identify(token, audiences)

    async def close(self) -> None:
        """Close the connections to issuers."""
        for tokens in self._all:
            await tokens.close()
