"""The Progress gRPC service: a component's pending work and the revision that it has seen.

One object for each service, which its parts report to: caches say which revision they reflect, and
whoever has a queue names what is in it. Nothing here asks again and again: whoever becomes idle
says so with `moved`.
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

from .rpc_server import RpcServer

NAMED_MAX = 10
"""So much of what is left of one part is named; the rest is counted."""

Context = grpc.aio.ServicerContext[Any, Any]


class Part(Protocol):
    """Something that has work of its own: a control loop, the pods of a node."""

    @property
    def name(self) -> str:
        """What humans call it."""
        ...

    def left(self) -> Iterable[str]:
        """Name what waits, is being worked on, or will be tried again.

        What is only looked at anew from time to time does not count.
        """
        ...


class Cache(Protocol):
    """Something that follows the API server."""

    @property
    def name(self) -> str:
        """What humans call it."""
        ...

    @property
    def revision(self) -> int:
        """The newest revision that it reflects, its handlers having been told."""
        ...


class Progress:
    """What one service has left to do. Parts that are gone are forgotten."""

    def __init__(self) -> None:
        self.writes = random.getrandbits(48)
        """Grows with every write to the API server, heartbeats apart."""
        self._stands_by = False
        self._parts: weakref.WeakSet[Part] = weakref.WeakSet()
        self._caches: weakref.WeakSet[Cache] = weakref.WeakSet()
        self._moves: set[asyncio.Future[None]] = set()

    def add(self, part: Part) -> None:
        """Count what is left of a part."""
        self._parts.add(part)

    def parts(self) -> list[Part]:
        """Return all that have work of their own."""
        return [*self._parts]

    def follow(self, cache: Cache) -> None:
        """Have those who wait wait for this cache, too."""
        self._caches.add(cache)

    def leave(self, cache: Cache) -> None:
        """Wait for a cache no more."""
        self._caches.discard(cache)
        self.moved()

    def stand_by(self, *, stands_by: bool) -> None:
        """Say whether another replica leads: then nothing is ours to do."""
        self._stands_by = stands_by
        self.moved()

    @property
    def stands_by(self) -> bool:
        """Whether another replica leads."""
        return self._stands_by

    def wrote(self) -> None:
        """Something was written that others may act on."""
        self.writes += 1

    def moved(self) -> None:
        """Say that a part has less to do, or that a cache has seen more."""
        for move in self._moves:
            if not move.done():
                move.set_result(None)

    def left(self, revision: int) -> list[str]:
        """Return what is left to do before all up to `revision` is seen and dealt with."""
        if self._stands_by:
            return []
        late = [
            f"{cache.name}: at revision {cache.revision}, waiting for {revision}"
            for cache in self._caches
            if cache.revision < revision
        ]
        return sorted(late) + sorted(text for part in self._parts for text in _named(part))

    async def wait(self, revision: int, timeout_s: float) -> list[str]:
        """Wait until nothing is left; return what is, after `timeout_s`."""
        loop = asyncio.get_running_loop()
        deadline_s = loop.time() + timeout_s
        while left := self.left(revision):
            try:
                async with asyncio.timeout_at(deadline_s):
                    await self._next_move()
            except TimeoutError:
                return left
        return []

    async def reach(self, cache: Cache, revision: int) -> None:
        """Wait until one cache reflects a revision."""
        while cache.revision < revision:
            await self._next_move()

    async def _next_move(self) -> None:
        move: asyncio.Future[None] = asyncio.get_running_loop().create_future()
        self._moves.add(move)
        try:
            await move
        finally:
            self._moves.discard(move)


def _named(part: Part) -> Iterable[str]:
    left = iter(part.left())
    for text in islice(left, NAMED_MAX):
        yield f"{part.name}: {text}"
    if more := sum(1 for _ in left):
        yield f"{part.name}: {more} more"


def serve_progress(progress: Progress, rpc: RpcServer) -> None:
    """Let a server, not started yet, tell the progress of its component."""
    pb_grpc.add_ProgressServicer_to_server(_Servicer(progress), rpc.server)
    rpc.add(pb.DESCRIPTOR.services_by_name["Progress"].full_name)


class _Servicer(pb_grpc.ProgressServicer):
    def __init__(self, progress: Progress) -> None:
        self._progress = progress

    async def Wait(self, request: pb.WaitRequest, context: Context) -> pb.WaitReply:
        """Answer when nothing is left, or when the time is over."""
        left = await self._progress.wait(request.resource_version, request.timeout_ms / 1000)
        return pb.WaitReply(writes=self._progress.writes, left=left)
