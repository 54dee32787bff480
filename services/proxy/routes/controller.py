"""The loop that recompiles changed Ingresses and Gateway API objects, in batches.

trigger.py creates the `Controller` when the cluster first needs Ingresses or the Gateway API.
"""

import asyncio
from collections.abc import Container, Iterator
from typing import Protocol

from ..core.table import Front
from .lookups import Lookups
from .publisher import Publisher
from .wiring import Proxy
from .writer import Writer

PAUSE_MIN_S = 0.02
PAUSE_FACTOR = 4
"""After a batch, the loop pauses this many times as long as the batch took.

That leaves four fifths of the CPU time for proxying requests.
"""


class Source(Protocol):
    """The Ingress controller or the Gateway API controller."""

    @property
    def is_synced(self) -> bool:
        """Whether all its caches have synced."""
        ...

    def sync(self) -> None:
        """Recompile and apply changed objects; do nothing while a cache has not synced."""
        ...


class Controller:
    """The sync loop, and the helpers that Ingresses and Gateways share."""

    name = "routes"

    def __init__(self, proxy: Proxy, claimed: Container[Front]) -> None:
        """Start the loop. `claimed` are the addresses that Services and host ports already use."""
        self._proxy = proxy
        self._changed = asyncio.Event()
        self.loaded = asyncio.Event()
        """Set once the routes that existed when each source started are served."""
        self._sources: list[Source] = []
        self._writer = Writer(proxy.client)
        self._lookups = Lookups(proxy.informers, proxy.tasks, self._changed.set)
        self.publisher = Publisher(proxy, claimed, self._lookups, self._writer)
        proxy.client.progress.add(self)
        proxy.writers.start(self._run(), "routes")
        proxy.writers.start(self._writer.run(), "route-writer")

    def left(self) -> Iterator[str]:
        """Describe the work that is left, for the proxy's `Progress`; nothing if it is idle."""
        if self._changed.is_set() or self._lookups.is_loading:
            yield "of Ingresses and Gateways"

    def serve_ingresses(self) -> None:
        """Start the Ingress controller."""
        from .ingresses import Ingresses

        self.loaded.clear()
        self._sources.append(Ingresses(self._proxy, self._lookups, self.publisher, self._writer))

    def serve_gateways(self) -> None:
        """Start the Gateway API controller."""
        from .gateways import Gateways

        self.loaded.clear()
        self._sources.append(Gateways(self._proxy, self._lookups, self.publisher, self._writer))

    async def _run(self) -> None:
        loop = asyncio.get_running_loop()
        while True:
            await self._changed.wait()
            self._changed.clear()
            started_s = loop.time()
            for source in self._sources:
                source.sync()
            if not self._lookups.is_loading and all(source.is_synced for source in self._sources):
                self.loaded.set()
            self._proxy.client.progress.moved()
            await asyncio.sleep(max(PAUSE_MIN_S, PAUSE_FACTOR * (loop.time() - started_s)))
