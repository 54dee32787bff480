"""The requests that wait until the watch caches have reached a revision.

While any waits, the store is asked how far its watch has got, and a watch that stays silent is
reopened.
"""

import asyncio
from collections.abc import Callable
from contextlib import suppress

from .etcd_watch import EtcdWatch

PROGRESS_AFTER_S = 0.02
"""Delay before a progress request: the awaited revision may have no event under our prefix."""

SILENT_S = 2.0
"""A watch that ignores progress requests for this long is abandoned and reopened."""

FAILED_MEMBER_SILENT_S = 0.2
"""The shorter silence timeout, used if the watch's etcd member has already failed other calls."""


class RevisionWaiters:
    """The waiting requests of one API server."""

    def __init__(self) -> None:
        self._needed_revisions: dict[asyncio.Future[None], int] = {}
        self._has_waiters = asyncio.Event()
        self._has_advanced = asyncio.Event()

    async def wait(self, revision: int, timeout_s: float | None) -> None:
        """Return once `on_advance` has reported the revision, or the time is up."""
        reached: asyncio.Future[None] = asyncio.get_running_loop().create_future()
        self._needed_revisions[reached] = revision
        self._has_waiters.set()
        try:
            with suppress(TimeoutError):
                async with asyncio.timeout(timeout_s):
                    await reached
        finally:
            self._needed_revisions.pop(reached, None)

    def on_advance(self, revision: int) -> None:
        """Wake the requests that need at most this revision."""
        self._has_advanced.set()
        for reached, needed_revision in list(self._needed_revisions.items()):
            if needed_revision <= revision:
                del self._needed_revisions[reached]
                if not reached.done():
                    reached.set_result(None)

    async def poll_progress(self, current_watch: Callable[[], EtcdWatch | None]) -> None:
        """Request progress notifications while a request waits, until cancelled."""
        while True:
            await self._has_waiters.wait()
            silent_s = 0.0
            wait_s = PROGRESS_AFTER_S
            while self._needed_revisions:
                try:
                    async with asyncio.timeout(wait_s):
                        await self._has_advanced.wait()
                    # Clear after waiting, not before: an advance during `request_progress` below
                    # must not be missed.
                    self._has_advanced.clear()
                    silent_s = 0.0
                    wait_s = PROGRESS_AFTER_S
                    continue
                except TimeoutError:
                    silent_s += wait_s
                watch = current_watch()
                if not self._needed_revisions or watch is None:
                    continue
                silent_max_s = FAILED_MEMBER_SILENT_S if watch.has_member_failed else SILENT_S
                if silent_s > silent_max_s:
                    watch.abandon()
                    silent_s = 0.0
                else:
                    await watch.request_progress()
                wait_s = min(wait_s * 2, SILENT_S / 4)
            self._has_waiters.clear()
