"""Wires up the ResourceQuota controller, whose decisions are in `core/policy/resourcequota.py`.

The API server "charges" a quota when it admits an object: it raises `status.used`. The controller
recounts from its caches, so it must wait until they have every object that was charged.

`Charges` remembers the store revision of each quota's last charge, and `Usages` watches the counted
resources. For each queued quota, the controller calls `observe`, and passes the result to
`resourcequota.reconcile`. If `observe` raises Conflict, the quota is retried. After several
retries, the controller asks for a watch bookmark, which advances the caches' revisions.
"""

from collections.abc import Iterator
from typing import Any

import msgspec

from pybernetes.api.core_v1 import ResourceQuota
from pybernetes.client.informer import Informer
from pybernetes.client.kinds import Key, key_of
from pybernetes.machinery import errors
from pybernetes.rules import quota

from ...config import Config
from ...core.policy import resourcequota
from ..parts import ControllerContext, Loop
from .usages import Usages


def resource_quotas(context: ControllerContext, _: Config) -> Loop:
    """Recompute the usage of each ResourceQuota."""
    clock = context.clock
    quotas = context.caches.of(ResourceQuota)
    charges = resourcequota.Charges()

    def objects_changed(resource: quota.GroupResource, namespace: str) -> None:
        """Enqueue the namespace's quotas that count a resource. Kubernetes: `replenishQuota`."""
        for obj in quotas.list(namespace):
            if resource in resourcequota.tracked_resources(obj):
                controller.queue.add(key_of(obj))

    usages = Usages(context, objects_changed)

    async def observe(key: Key) -> resourcequota.Observed | None:
        obj = quotas.get(*key)
        if obj is None:
            return None
        synced = await _synced_informers(usages, obj)
        obj = quotas.get(*key)  # the quota may have been charged while an informer synced
        if obj is None:
            return None
        await check_caches_current(key, obj, synced)
        now = clock.now()
        namespace = obj.metadata.namespace
        spec = msgspec.to_builtins(obj.spec)
        by_kind = {
            kind: [*usages.of(cache, namespace, spec, now)] for kind, cache in synced.items()
        }
        # A terminating pod stops counting after its grace period, and no event announces that.
        recheck_at = usages.next_expiry(namespace, now) if quota.PODS in synced else None
        return resourcequota.Observed(obj, by_kind, recheck_at)

    async def check_caches_current(
        key: Key, obj: ResourceQuota, synced: dict[quota.GroupResource, Informer[Any]]
    ) -> None:
        """Raise Conflict unless the caches include every object that the quota was charged for."""
        stale = [
            cache.name
            for resource, cache in synced.items()
            if cache.revision < charges.last(obj, resource)
        ]
        if stale:
            await controller.request_bookmark_if_overdue(key)
            raise errors.Conflict(
                f"caches are older than the last quota update: {', '.join(stale)}"
            )

    def initial_keys() -> Iterator[Key]:
        """Yield every quota's key for a new leader, and treat the quota as just charged."""
        for obj in quotas.list():
            charges.change(None, obj)  # the previous leader's caches may have been newer
            yield key_of(obj)

    controller = context.controller(
        "resourcequota",
        observe=observe,
        reconcile=resourcequota.reconcile,
        keys=initial_keys,
        needs=(quotas,),
        size=lambda observed: sum(map(len, observed.usages.values())),
    )

    def quota_changed(old: ResourceQuota | None, new: ResourceQuota | None) -> None:
        charges.change(old, new)
        if new is not None:
            controller.queue.add(key_of(new))

    quotas.add_handler(quota_changed)
    return controller


async def _synced_informers(
    usages: Usages, resource_quota: ResourceQuota
) -> dict[quota.GroupResource, Informer[Any]]:
    """Return the informer of each resource that a quota counts and the API server serves."""
    synced = {}
    for resource in resourcequota.tracked_resources(resource_quota):
        informer = await usages.follow(resource)
        if informer is not None:
            synced[resource] = informer
    return synced
