"""The Progress gRPC service: a component's pending work and the revision that it has seen.

The API client's `settle` function calls this service on every component, to wait until the cluster
is idle.

Each service has one Progress. Its caches report the revision that they reflect, and its parts (the
sources of work, such as controllers) list their pending items. There is no polling: a part calls
`moved` when it makes progress.
"""

import asyncio
import random
import weakref
from collections.abc import Iterable
from itertools import islice
from typing import Any, Protocol

import grpc

from pybernetes.rpc.progress import v1_pb2 as pb
from pybernetes.rpc.progress import v1_pb2_grpc as pb_grpc

from .server import RpcServer

LISTED_MAX = 10
"""Maximum pending items listed per part; the rest are only counted."""

Context = grpc.aio.ServicerContext[Any, Any]


class Blocked(str):
    """Describes pending work that only waits, for a retry or for something that may never come."""

    __slots__ = ()


class Part(Protocol):
    """A source of pending work, such as a controller or a node's pods."""

    @property
    def name(self) -> str:
        """The display name."""
        ...

    def left(self) -> Iterable[str]:
        """Describe the work that is queued, in progress or awaiting a retry.

        Periodic resyncs do not count.
        """
        ...


class Cache(Protocol):
    """A cache that watches the API server."""

    @property
    def name(self) -> str:
        """The display name."""
        ...

    @property
    def revision(self) -> int:
        """The newest revision that the cache has applied and passed to its handlers."""
        ...


class Progress:
    """Tracks the pending work of one service. Parts and caches are held by weak reference."""

    def __init__(self) -> None:
        self.writes = random.getrandbits(48)
        """A counter of writes to the API server, excluding heartbeats.

        It starts at a random value, so that a restart also shows as a change.
        """
        self._stands_by = False
        self._parts: weakref.WeakSet[Part] = weakref.WeakSet()
        self._caches: weakref.WeakSet[Cache] = weakref.WeakSet()
        self._waiters: set[asyncio.Future[None]] = set()

    def add(self, part: Part) -> None:
        """Register a source of pending work."""
        self._parts.add(part)

    def parts(self) -> list[Part]:
        """Return the registered parts."""
        return [*self._parts]

    def follow(self, cache: Cache) -> None:
        """Register a cache whose revision `wait` must check."""
        self._caches.add(cache)

    def leave(self, cache: Cache) -> None:
        """Unregister a cache."""
        self._caches.discard(cache)
        self.moved()

    def stand_by(self, *, stands_by: bool) -> None:
        """Set whether this replica is on standby; a standby has no pending work."""
        self._stands_by = stands_by
        self.moved()

    @property
    def stands_by(self) -> bool:
        """Whether this replica is on standby because another one leads."""
        return self._stands_by

    def wrote(self) -> None:
        """Count a write that other components may react to."""
        self.writes += 1

    def moved(self) -> None:
        """Wake the waiters: a part finished some work, or a cache advanced."""
        for waiter in self._waiters:
            if not waiter.done():
                waiter.set_result(None)

    def left(self, revision: int, *, ignore_blocked: bool = False) -> list[str]:
        """Describe the caches that are behind `revision`, and all pending work."""
        if self._stands_by:
            return []
        lagging = [
            f"{cache.name}: at revision {cache.revision}, waiting for {revision}"
            for cache in self._caches
            if cache.revision < revision
        ]
        return sorted(lagging) + sorted(
            text for part in self._parts for text in _describe_pending(part, ignore_blocked)
        )

    async def wait(
        self, revision: int, timeout_s: float, *, ignore_blocked: bool = False
    ) -> list[str]:
        """Wait until no work is pending; on timeout, return the remaining work."""
        loop = asyncio.get_running_loop()
        deadline_s = loop.time() + timeout_s
        while pending := self.left(revision, ignore_blocked=ignore_blocked):
            try:
                async with asyncio.timeout_at(deadline_s):
                    await self._wait_until_moved()
            except TimeoutError:
                return pending
        return []

    async def reach(self, cache: Cache, revision: int) -> None:
        """Wait until one cache reflects a revision."""
        while cache.revision < revision:
            await self._wait_until_moved()

    async def _wait_until_moved(self) -> None:
        waiter: asyncio.Future[None] = asyncio.get_running_loop().create_future()
        self._waiters.add(waiter)
        try:
            await waiter
        finally:
            self._waiters.discard(waiter)


def _describe_pending(part: Part, ignore_blocked: bool) -> Iterable[str]:
    pending = (text for text in part.left() if not (ignore_blocked and isinstance(text, Blocked)))
    for text in islice(pending, LISTED_MAX):
        yield f"{part.name}: {text}"
    # `islice` has consumed the listed items, so this counts only the others.
    if remaining := sum(1 for _ in pending):
        yield f"{part.name}: {remaining} more"


def serve_progress(progress: Progress, rpc: RpcServer) -> None:
    """Register the Progress service on a server that has not started yet."""
    pb_grpc.add_ProgressServicer_to_server(_Servicer(progress), rpc.server)
    rpc.add(pb.DESCRIPTOR.services_by_name["Progress"].full_name)


class _Servicer(pb_grpc.ProgressServicer):
    def __init__(self, progress: Progress) -> None:
        self._progress = progress

    async def Wait(self, request: pb.WaitRequest, context: Context) -> pb.WaitReply:
        """Respond when no work is pending, or at the timeout."""
        left = await self._progress.wait(
            request.resource_version,
            request.timeout_ms / 1000,
            ignore_blocked=request.ignore_blocked,
        )
        return pb.WaitReply(writes=self._progress.writes, left=left)
