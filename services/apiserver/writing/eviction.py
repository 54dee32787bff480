"""The Eviction API: deletes a pod if its PodDisruptionBudget (PDB) allows it.

A delete is "pinned" if it has a resourceVersion precondition.

Source: Kubernetes pkg/registry/core/pod/storage/eviction.go.
"""

from contextlib import nullcontext

import orjson

from pybernetes.component.clock import Clock
from pybernetes.machinery import errors, labels
from pybernetes.machinery.errors import BadRequest, Conflict, Internal
from pybernetes.machinery.resource import Json, Resource
from pybernetes.schema.scheme import ResourceType

from ..core import trees
from ..core.rules import checks
from ..core.served_resources import ServedResources
from ..core.watching.selection import Selection
from ..core.watching.unreadable import UNSAFE_DELETE_OPTION
from ..core.writing import disruption
from ..reading.reader import Reader
from ..storage import paths
from ..storage.cache import Caches
from ..storage.etcd import partly_done
from .registry import Registry, Written

_EVICTION = Resource("policy", "v1", "Eviction", "evictions", namespaced=True)
CREATED_STATUS: Json = {
    "kind": "Status",
    "apiVersion": "v1",
    "metadata": {},
    "status": "Success",
    "code": 201,
}
"""The response to an eviction or a binding."""


class Evictions:
    """Serves the pods/eviction subresource."""

    def __init__(
        self,
        resources: ServedResources,
        registry: Registry,
        reader: Reader,
        caches: Caches,
        clock: Clock,
    ) -> None:
        self._pdb_type = resources.find("policy", "v1", "poddisruptionbudgets")
        self._registry = registry
        self._reader = reader
        self._caches = caches
        self._clock = clock

    async def evict(
        self,
        pod_type: ResourceType,
        namespace: str,
        name: str,
        eviction: Json,
        *,
        dry_run: bool,
    ) -> Written:
        """Delete a pod if its PDB allows it. Raises TooManyRequests otherwise."""
        if trees.name_of(eviction) != name:
            raise BadRequest("name in URL does not match name in Eviction object")
        options = _delete_options_of(eviction, name, dry_run=dry_run)
        dry_run = dry_run or bool(options.get("dryRun"))

        # A pending, finished or terminating pod is deleted without asking its PDB. A pending
        # pod may start meanwhile, so the delete is pinned to the resourceVersion that was read.
        # A conflict is retried, unless the client itself has pinned the delete.
        tries_left = 1 if disruption.pins_version(options) else disruption.TRIES_MAX
        while True:
            tries_left -= 1
            pod: Json = orjson.loads(await self._reader.get(pod_type, namespace, name))
            if not disruption.can_ignore_pdb(pod):
                break
            should_pin = disruption.may_become_ready(pod) and not disruption.pins_version(options)
            delete_options = (
                disruption.with_version_precondition(options, pod) if should_pin else options
            )
            try:
                return await self._mark_and_delete(
                    pod_type, namespace, name, delete_options, dry_run=dry_run
                )
            except Conflict:
                if not tries_left:
                    raise

        # A pod that is not ready may be exempt from the budget, but only while it stays so.
        pdb = self._pdb_of(pod, namespace)
        if pdb is not None and disruption.allows_unhealthy(pdb, pod):
            if disruption.pins_version(options):
                return await self._mark_and_delete(
                    pod_type, namespace, name, options, dry_run=dry_run
                )
            try:
                delete_options = disruption.with_version_precondition(options, pod)
                return await self._mark_and_delete(
                    pod_type, namespace, name, delete_options, dry_run=dry_run
                )
            except Conflict:  # the pod may have become ready
                raise disruption.stale_status_error(trees.name_of(pdb)) from None

        # Any other pod uses up one of the disruptions that its PDB allows.
        if pdb is not None:
            await self._registry.modify(
                self._pdb_type,
                namespace,
                trees.name_of(pdb),
                lambda stored: disruption.spend(
                    stored, name, self._clock.now(), self._pdb_type.resource
                ),
                dry_run=dry_run,
            )
        with nullcontext() if pdb is None else partly_done():
            return await self._mark_and_delete(pod_type, namespace, name, options, dry_run=dry_run)

    async def _mark_and_delete(
        self, pod_type: ResourceType, namespace: str, name: str, options: Json, *, dry_run: bool
    ) -> Written:
        """Set the pod's DisruptionTarget condition, then delete it. Raises Conflict on a change."""
        if not dry_run:
            marked = await self._registry.modify(
                pod_type,
                namespace,
                name,
                lambda pod: disruption.with_disruption_target(
                    pod, options, pod_type.resource, self._clock.now()
                ),
            )
            if disruption.pins_version(options):  # the condition has changed the resourceVersion
                options = disruption.with_version_precondition(options, orjson.loads(marked.raw))
        with partly_done():
            await self._registry.delete(pod_type, namespace, name, options, dry_run=dry_run)
        return Written(orjson.dumps(CREATED_STATUS), is_new=True)

    def _pdb_of(self, pod: Json, namespace: str) -> Json | None:
        """Return the PDB that covers a pod. Raises Internal if there are several."""
        resource = self._pdb_type.resource
        prefix = paths.collection(resource, namespace)
        pdbs = []
        for entry in self._caches.of(resource).select(prefix, Selection(namespace)):
            pdb = entry.tree()
            selector = trees.at(pdb, "spec.selector")
            if selector is None:
                continue
            if labels.from_label_selector(selector).matches(trees.labels_of(pod)):
                pdbs.append(pdb)
        if len(pdbs) > 1:
            raise Internal(
                "This pod has more than one PodDisruptionBudget, "
                "which the eviction subresource does not support."
            )
        return pdbs[0] if pdbs else None


def _delete_options_of(eviction: Json, name: str, *, dry_run: bool) -> Json:
    """Return a copy of an Eviction's DeleteOptions. Raises Invalid or BadRequest."""
    options = dict(trees.dict_at(eviction, "deleteOptions"))
    if options.get(UNSAFE_DELETE_OPTION):
        text = "can not be set for pod eviction, try after removing the option"
        cause = checks.invalid(f"deleteOptions.{UNSAFE_DELETE_OPTION}", True, text)
        raise errors.invalid(_EVICTION, name, [cause])
    if dry_run and options.get("dryRun") not in (None, [], ["All"]):
        raise BadRequest("Non-matching dry-run options in request and content")
    return options
