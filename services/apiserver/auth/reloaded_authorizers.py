"""Authorizers from an AuthorizationConfiguration file, reloaded when it changes."""

from collections.abc import Callable
from pathlib import Path

from pybernetes.component.clock import Clock

from ..core.auth.grants import Access, Verdict
from ..core.resource import Requester
from ..settings.reloaded import ReloadedSettings
from .authz import Authorizers, Permissions


class ReloadedAuthorizers:
    """Authorizes with the latest valid configuration."""

    def __init__(self, file: Path, read: Callable[[], Authorizers], clock: Clock) -> None:
        """`read` raises ValueError for an invalid file; at startup that error propagates."""
        self._settings = ReloadedSettings("authorization", file, read, clock)

    async def authorize(self, user: Requester, access: Access) -> Verdict:
        return await self._settings.newest().authorize(user, access)

    def rules_for(self, user: Requester, namespace: str) -> Permissions:
        return self._settings.newest().rules_for(user, namespace)
