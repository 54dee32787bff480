"""Authorizers from an AuthorizationConfiguration file, reloaded when it changes."""

from collections.abc import Callable
from pathlib import Path

from pybernetes.component.clock import Clock

from ..core.auth.grants import Access, Verdict
from ..core.resource import Requester
from ..reloaded_settings import ReloadedSettings
from .authz import Authorizers, Permissions


class ReloadedAuthorizers:
    """Decides by the newest settings that make sense."""

    def __init__(self, file: Path, read: Callable[[], Authorizers], clock: Clock) -> None:
        """`read` raises ValueError for a file that makes no sense; so does this, at the start."""
        self._settings = ReloadedSettings("authorization", file, read, clock)

    async def judge(self, user: Requester, access: Access) -> Verdict:
        """Return whether a user may do something, or that others should say."""
        return await self._settings.newest().judge(user, access)

    def held(self, user: Requester, namespace: str) -> Permissions:
        """Return what a user may do in a namespace, as far as it can be listed."""
        return self._settings.newest().held(user, namespace)
