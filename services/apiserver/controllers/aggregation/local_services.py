"""Maintains a local APIService for each group and version that this server serves.

An APIService is local if it has no `spec.service`. APIServices are cluster-scoped, so the namespace
in the calls below is "".

Several API servers may run this concurrently, because they make the same decisions.
"""

import asyncio

from pybernetes.component.clock import Clock
from pybernetes.component.ids import Ids
from pybernetes.machinery.resource import Json, Resource

from ...core import meta, trees
from ...core.aggregation import registration
from ...core.served_resources import ServedResources
from ...core.watching.selection import Selection
from ...storage import paths
from ...storage.cache import Caches
from ...writing.registry import Options, Registry
from ...writing.transact import Transactor
from ..bootstrap import complete_object
from ..housekeeping import reconcile_on_wake

API_SERVICES = Resource(
    "apiregistration.k8s.io", "v1", "APIService", "apiservices", namespaced=False
)
BATCH_SIZE = 60
"""APIServices created per transaction; etcd allows at most 128 operations."""


class LocalServices:
    """Reconciles the local APIServices whenever APIServices or CRDs change.

    Kubernetes: `autoRegisterController`.
    """

    def __init__(
        self,
        resources: ServedResources,
        registry: Registry,
        transactor: Transactor,
        caches: Caches,
        clock: Clock,
        ids: Ids,
    ) -> None:
        self._resources = resources
        self._registry = registry
        self._transactor = transactor
        self._caches = caches
        self._clock = clock
        self._ids = ids
        self._apiservice_type = resources.find(
            API_SERVICES.group, API_SERVICES.version, API_SERVICES.plural
        )
        self.has_remote = asyncio.Event()
        """Set once an APIService points to an extension API server."""
        self._wake = asyncio.Event()
        self._wake.set()
        caches.of(API_SERVICES).listen(self._wake.set)
        resources.custom.listeners.append(lambda before, after: self._wake.set())

    async def run(self) -> None:
        """Reconcile until cancelled."""
        await reconcile_on_wake("apiservices", self._wake, self.reconcile)

    async def reconcile(self) -> None:
        """Create, mark as available and delete APIServices. Raises ApiError, e.g. Conflict."""
        entries = self._caches.of(API_SERVICES).select(paths.prefix(API_SERVICES), Selection())
        existing = {entry.name: entry.tree() for entry in entries}
        if any(trees.at(tree, "spec.service") is not None for tree in existing.values()):
            self.has_remote.set()
        built_in = self._resources.scheme.group_versions()
        custom = set(self._resources.group_versions()) - set(built_in)
        changes = registration.changes(built_in, sorted(custom), existing, self._clock.now())
        for first in range(0, len(changes.missing), BATCH_SIZE):
            batch = changes.missing[first : first + BATCH_SIZE]
            await self._transactor.add([(API_SERVICES, self._stored_form(tree)) for tree in batch])
        for tree in changes.status_updates:
            name = trees.name_of(tree)
            await self._registry.update(
                self._apiservice_type, "", name, tree, Options(), subresource="status"
            )
        for name in changes.obsolete:
            await self._registry.delete_if_exists(self._apiservice_type, "", name, {})

    def _stored_form(self, desired: Json) -> Json:
        """Complete a new APIService as a create would, since the transactor stores it as it is."""
        tree = complete_object(self._apiservice_type, desired)
        meta.prepare_metadata_for_create(tree, API_SERVICES, "", self._clock.now(), self._ids)
        return tree
