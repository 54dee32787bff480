"""Runs the APIService controllers. Code for extension API servers is loaded on demand."""

import asyncio
import random
from collections import Counter

from pybernetes.component.clock import Clock
from pybernetes.component.tls import TlsFiles
from pybernetes.machinery.dataclass import dataclass

from ..http.documents import Documents
from ..served_resources import ServedResources
from ..storage.cache import Caches
from ..webhooks.client import Webhooks
from ..writing.registry import Registry
from .local_services import LocalServices


@dataclass(frozen=True, slots=True)
class Aggregator:
    """The aggregation layer and the server components that it uses."""

    local: LocalServices
    resources: ServedResources
    registry: Registry
    caches: Caches
    webhooks: Webhooks
    clock: Clock
    rng: random.Random
    tls: TlsFiles | None
    documents: Documents
    """The discovery and OpenAPI documents, which include aggregated groups."""
    outages: Counter[tuple[str, str]]
    """How often an APIService became unavailable, by its name and the reason."""

    async def run(self) -> None:
        """Run until cancelled."""
        async with asyncio.TaskGroup() as tasks:
            tasks.create_task(self.local.run(), name="local-apiservices")
            await self.local.has_remote.wait()
            from .extension_servers import ExtensionServers

            await ExtensionServers(self).run()
