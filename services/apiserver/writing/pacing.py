"""Delays writes under overload, so that reads and watches stay fast.

Clients' writes queue here before their expensive part, for two reasons:

- One iteration of the event loop runs every request that has arrived. With hundreds of busy
  writers, an iteration would take a second, and a read or a watch event needs several iterations.
  So only a few writes start per iteration.
- The watch cache must keep up with the store. While the cache lags behind, no write starts.

A write counts against the limit only until the iteration after its start. So a write that then
waits for a slow webhook does not delay other writes.
"""

import asyncio

from pybernetes.machinery.resource import Resource

from ..storage.cache import Caches

STARTS_PER_ITERATION = 4

STALL_CHECK_S = 0.25
"""How often a waiting write checks whether the cache has stalled."""

_UNPACED_GROUPS = frozenset(
    {"coordination.k8s.io", "authentication.k8s.io", "authorization.k8s.io"}
)
"""API groups whose writes never wait: Leases are heartbeats, and reviews store nothing."""


class Pacing:
    """The queue of writes that have not started."""

    def __init__(self, caches: Caches) -> None:
        self._caches = caches
        self._starts = asyncio.Semaphore(STARTS_PER_ITERATION)

    async def wait(self, resource: Resource) -> None:
        """Return when a write may start, which is at once unless the server is overloaded."""
        if resource.group in _UNPACED_GROUPS:
            return
        loop = asyncio.get_running_loop()
        await self._starts.acquire()
        try:
            # A cache that has stalled is not awaited, so that writes do not wait forever.
            while revision := self._caches.lag.awaited_revision(now_s=loop.time()):
                await self._caches.wait_for(revision, STALL_CHECK_S)
        finally:
            loop.call_soon(self._starts.release)  # in the next iteration of the event loop
