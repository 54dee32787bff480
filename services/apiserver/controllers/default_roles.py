"""Creates and reconciles the default RBAC roles and bindings at startup.

Missing objects are written straight to the store, in batches, by the `Transactor`. Existing ones
are changed through the `Registry`, as for a client's request.

Source: Kubernetes pkg/registry/rbac/rest/storage_rbac.go.
"""

import asyncio

from pybernetes.component.clock import Clock
from pybernetes.component.ids import Ids
from pybernetes.logs import get_logger
from pybernetes.machinery.errors import ApiError
from pybernetes.machinery.resource import Json, Resource
from pybernetes.schema.scheme import ResourceType

from ..core import meta, trees
from ..core.auth import default_roles, renamed_roles
from ..core.auth.default_roles import GROUP, DefaultObject
from ..core.served_resources import ServedResources
from ..core.watching.entry import Entry
from ..storage import paths
from ..storage.cache import Caches
from ..writing.ownership import Ownership, set_managed_fields
from ..writing.registry import Options, Registry
from ..writing.transact import Transactor
from .bootstrap import complete_object

BATCH_SIZE = 60
"""Objects created per transaction; etcd allows at most 128 operations."""
TRIES = 5
"""Maximum attempts, because another API server may create the same objects concurrently."""

log = get_logger("roles")


class DefaultRoles:
    """Creates and reconciles the default roles and bindings."""

    def __init__(
        self,
        resources: ServedResources,
        registry: Registry,
        transactor: Transactor,
        caches: Caches,
        clock: Clock,
        ids: Ids,
        *,
        shares_store: bool,
    ) -> None:
        """`shares_store` says that other API servers may use the store, perhaps older ones."""
        self._shares_store = shares_store
        self._resources = resources
        self._registry = registry
        self._transactor = transactor
        self._caches = caches
        self._clock = clock
        self._ids = ids
        self._ownership = Ownership(clock)
        self._managed_fields: dict[tuple[str, ...], list[Json]] = {}
        """The computed managedFields, which objects with the same fields and labels share."""
        self._defaults = tuple(default_roles.default_objects(resources.release))

    async def create_missing(self) -> None:
        """Create the missing objects; return once the caches contain them."""
        for _ in range(TRIES):
            missing = [
                default_object
                for default_object in self._defaults
                if self._is_missing(default_object)
            ]
            if not missing:
                return
            async with asyncio.TaskGroup() as writing:
                for first in range(0, len(missing), BATCH_SIZE):
                    batch = [
                        self._stored_form(default_object)
                        for default_object in missing[first : first + BATCH_SIZE]
                    ]
                    # If one object of a batch exists, `add` creates none. The next try picks them
                    # up.
                    writing.create_task(self._transactor.add(batch))
            log.info("created", count=len(missing))
            await self._caches.catch_up()

    async def reconcile(self) -> None:
        """Restore missing rules and subjects in the existing objects, and free former names.

        Kubernetes: `EnsureRBACPolicy`.
        """
        if not self._shares_store:  # an older API server needs the role for the bindings to it
            await self._delete_leftovers()
        for default_object in self._defaults:
            existing = self._cached_entry(default_object)
            if existing is None:
                continue
            reconciled = default_roles.reconciled(existing.tree(), default_object.tree)
            if reconciled is None:  # it is up to date, or has opted out of updates
                continue
            resource_type, namespace, name = self._locate(default_object)
            try:
                if trees.text_at(reconciled, "metadata.uid"):
                    await self._registry.update(
                        resource_type, namespace, name, reconciled, Options()
                    )
                else:
                    # `reconciled` has no UID if a binding's roleRef differs. That field is
                    # immutable, so the binding is deleted and created again.
                    await self._registry.delete(resource_type, namespace, name, {})
                    await self._registry.create(
                        resource_type,
                        namespace,
                        complete_object(resource_type, reconciled),
                        Options(),
                    )
            except ApiError as error:
                log.warning("cannot reconcile a default RBAC object", name=name, why=error.message)
            else:
                log.info("reconciled a default RBAC object", name=name)

    async def _delete_leftovers(self) -> None:
        """Delete the roles that an older release has created under a name that is now former."""
        for default_object in self._defaults:
            name = renamed_roles.FORMER_NAMES.get(trees.name_of(default_object.tree))
            if name is None or default_object.plural != "clusterroles":
                continue
            resource_type, _, _ = self._locate(default_object)
            resource = resource_type.resource
            stored = self._caches.of(resource).get(paths.key(resource, "", name))
            if stored is None or not renamed_roles.is_leftover(stored.tree(), default_object.tree):
                continue
            options = {"preconditions": {"resourceVersion": str(stored.revision)}}
            try:
                await self._registry.delete_if_exists(resource_type, "", name, options)
            except ApiError as error:
                log.warning("cannot delete a renamed default role", name=name, why=error.message)
            else:
                log.info("deleted a renamed default role", name=name)

    def _stored_form(self, default_object: DefaultObject) -> tuple[Resource, Json]:
        """Return an object in its stored form; the defaults are already complete and canonical."""
        resource_type, namespace, _ = self._locate(default_object)
        resource = resource_type.resource
        tree = {"kind": resource.kind, "apiVersion": resource.api_version, **default_object.tree}
        tree["metadata"] = {**tree["metadata"]}
        # The managedFields depend only on the resource, the top-level keys and the label keys.
        cache_key = (default_object.plural, *tree, *tree["metadata"]["labels"])
        if cache_key not in self._managed_fields:
            self._managed_fields[cache_key] = self._ownership.after_create(
                resource_type, tree, Options().manager
            )
        meta.prepare_metadata_for_create(tree, resource, namespace, self._clock.now(), self._ids)
        set_managed_fields(tree, self._managed_fields[cache_key])
        return resource, tree

    def _is_missing(self, default_object: DefaultObject) -> bool:
        """Return whether an object is absent.

        One that is stored but unreadable counts as present.
        """
        resource_type, namespace, name = self._locate(default_object)
        key = paths.key(resource_type.resource, namespace, name)
        if self._cached_entry(default_object) is not None:
            return False
        return key not in self._caches.unreadable.of(resource_type.resource)

    def _cached_entry(self, default_object: DefaultObject) -> Entry | None:
        resource_type, namespace, name = self._locate(default_object)
        resource = resource_type.resource
        return self._caches.of(resource).get(paths.key(resource, namespace, name))

    def _locate(self, default_object: DefaultObject) -> tuple[ResourceType, str, str]:
        """Return an object's resource, namespace and name."""
        resource_type = self._resources.find(GROUP, "v1", default_object.plural)
        return (
            resource_type,
            trees.namespace_of(default_object.tree),
            trees.name_of(default_object.tree),
        )
