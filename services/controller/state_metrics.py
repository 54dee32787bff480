"""`/metrics/state`: streams the kube_* metrics from the controllers' caches.

Only the leader reports objects, so that a scrape of all replicas yields each series once.
"""

import asyncio
from collections.abc import Iterable, Iterator
from itertools import chain
from typing import Final

from pybernetes.client.leader import Elected
from pybernetes.component.metrics import CONTENT_TYPE
from pybernetes.component.rpc.progress import Progress
from pybernetes.formats.http1 import HttpError
from pybernetes.machinery.errors import TooManyRequests, Unavailable
from pybernetes.transport.http.reply import Reply
from pybernetes.transport.http.request import Request

from .caches import Caches

SCRAPES_MAX: Final = 4
"""Maximum concurrent scrapes; each holds a snapshot of the objects in memory."""
SCRAPE_S: Final = 120.0
"""The scrape timeout, after which a client that is still reading is disconnected."""

HEADERS: Final = (("Content-Type", CONTENT_TYPE), ("X-Content-Type-Options", "nosniff"))
STANDBY: Final = b"# This controller is on standby. The leader reports the cluster's objects.\n"


class StateMetrics:
    """The HTTP handler that reports the cluster's objects as kube-state-metrics does."""

    def __init__(self, caches: Caches, elected: Elected | None, progress: Progress) -> None:
        """`elected` is None for a controller without leader election."""
        self._caches = caches
        self._elected = elected
        self._progress = progress
        self._scrapes = asyncio.Semaphore(SCRAPES_MAX)

    async def serve(self, request: Request, reply: Reply) -> None:
        """Respond to an authorized scrape. Raises ApiError, before the response begins."""
        if self._elected is not None and not self._elected.is_leader:
            if not self._progress.stands_by:  # a replica stands by only while another one leads
                raise Unavailable("this controller is not the leader, and knows of no other")
            await reply.respond(200, HEADERS, STANDBY)
            return
        if self._scrapes.locked():
            raise TooManyRequests(f"{SCRAPES_MAX} scrapes of {request.path} are in progress")
        async with self._scrapes:
            chunks = self._snapshot()
            reply.start(200, HEADERS)
            if request.method != "HEAD":
                await self._send(chunks, reply)
            reply.end()

    def _snapshot(self) -> Iterator[bytes]:
        """List all caches now, and return their lazy rendering. Raises Unavailable."""
        from .core.state_metrics.catalogue import TABLES
        from .core.state_metrics.exposition import render

        parts: list[Iterable[bytes]] = []
        for table in TABLES:
            cache = self._caches.find(table.kind)
            if cache is None:
                plural = table.kind.resource.plural
                parts.append(
                    [f"# No {plural}: --controllers disables their controller.\n".encode()]
                )
            elif cache.synced.is_set():
                parts.append(render(table, cache.list()))
            else:
                raise Unavailable(f"the {cache.name} has not synced yet")
        return chain.from_iterable(parts)

    async def _send(self, chunks: Iterable[bytes], reply: Reply) -> None:
        try:
            async with asyncio.timeout(SCRAPE_S):
                for chunk in chunks:
                    await reply.write(chunk)
                    await asyncio.sleep(0)  # `write` suspends only for a slow client
        except TimeoutError:
            raise HttpError(503, f"the scrape took more than {SCRAPE_S:g} s") from None
