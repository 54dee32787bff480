"""Recreates the system namespaces and the `kubernetes` Service when they are deleted.

Source: Kubernetes pkg/controlplane/controller/systemnamespaces, .../kubernetesservice.
"""

import asyncio

from ..core.served_resources import ServedResources
from ..core.service_endpoints import SERVICE
from ..storage import paths
from ..storage.cache import Caches
from .bootstrap import NAMESPACES, Bootstrap
from .housekeeping import reconcile_on_wake


class SystemObjects:
    """Maintains the system namespaces and the `kubernetes` Service."""

    def __init__(self, resources: ServedResources, caches: Caches, bootstrap: Bootstrap) -> None:
        self._bootstrap = bootstrap
        self._wake = asyncio.Event()
        self._keys = []
        for plural, namespace, names in (
            ("namespaces", "", NAMESPACES),
            ("services", "default", (SERVICE,)),
        ):
            resource = resources.find("", "v1", plural).resource
            cache = caches.of(resource)
            cache.listen(self._wake.set)
            self._keys += [(cache, paths.key(resource, namespace, name)) for name in names]

    async def run(self) -> None:
        """Reconcile whenever a namespace or a Service changes, until cancelled."""
        await reconcile_on_wake("essentials", self._wake, self._reconcile)

    async def _reconcile(self) -> None:
        if not all(key in cache for cache, key in self._keys):
            await self._bootstrap.run()
