"""Wires up the ResourceQuota controller, whose decisions are in `core/policy/resourcequota.py`.

The controller recounts from its informers, so it must wait until they have every object that was
charged. Until they do, `_observe` raises Conflict, and the quota is retried.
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
    return _QuotaLoop(context).controller


class _QuotaLoop:
    """The controller, with its event handlers and the state that they share."""

    def __init__(self, context: ControllerContext) -> None:
        self._clock = context.clock
        self._quotas = context.caches.of(ResourceQuota)
        self._charges = resourcequota.Charges()
        self._usage_tracker = Usages(context, self._objects_changed)
        self.controller = context.controller(
            "resourcequota",
            observe=self._observe,
            reconcile=resourcequota.reconcile,
            keys=self._initial_keys,
            needs=(self._quotas,),
            size=_count_objects,
        )
        self._quotas.add_handler(self._quota_changed)

    def _initial_keys(self) -> Iterator[Key]:
        """Yield every quota's key for a new leader, and treat the quota as just charged."""
        for resource_quota in self._quotas.list():
            # The previous leader's informers may have been ahead.
            self._charges.change(None, resource_quota)
            yield key_of(resource_quota)

    def _quota_changed(self, old: ResourceQuota | None, new: ResourceQuota | None) -> None:
        self._charges.change(old, new)
        if new is not None:
            self.controller.queue.add(key_of(new))

    def _objects_changed(self, resource: quota.GroupResource, namespace: str) -> None:
        """Enqueue the namespace's quotas that count a resource. Kubernetes: `replenishQuota`."""
        for resource_quota in self._quotas.list(namespace):
            if resource in resourcequota.tracked_resources(resource_quota):
                self.controller.queue.add(key_of(resource_quota))

    async def _observe(self, key: Key) -> resourcequota.Observed | None:
        """Return a quota with the usage of each object that it counts; None if it is gone."""
        resource_quota = self._quotas.get(*key)
        if resource_quota is None:
            return None
        informers = await self._synced_informers(resource_quota)
        # The quota may have been charged while an informer synced.
        resource_quota = self._quotas.get(*key)
        if resource_quota is None:
            return None
        await self._check_informers_current(key, resource_quota, informers)
        now = self._clock.now()
        namespace = resource_quota.metadata.namespace
        spec = msgspec.to_builtins(resource_quota.spec)
        usages = {
            resource: list(self._usage_tracker.in_namespace(informer, namespace, spec, now))
            for resource, informer in informers.items()
        }
        # A terminating pod stops counting after its grace period, and no event announces that.
        counts_pods = quota.PODS in informers
        recheck_at = self._usage_tracker.next_expiry(namespace, now) if counts_pods else None
        return resourcequota.Observed(resource_quota, usages, recheck_at)

    async def _synced_informers(
        self, resource_quota: ResourceQuota
    ) -> dict[quota.GroupResource, Informer[Any]]:
        """Return the informer of each resource that a quota counts and the API server serves."""
        informers = {}
        for resource in resourcequota.tracked_resources(resource_quota):
            informer = await self._usage_tracker.follow(resource)
            if informer is not None:
                informers[resource] = informer
        return informers

    async def _check_informers_current(
        self,
        key: Key,
        resource_quota: ResourceQuota,
        informers: dict[quota.GroupResource, Informer[Any]],
    ) -> None:
        """Raise Conflict unless the informers have every object that the quota was charged for."""
        stale = [
            informer.name
            for resource, informer in informers.items()
            if informer.revision < self._charges.last(resource_quota, resource)
        ]
        if stale:
            await self.controller.request_bookmark_if_overdue(key)
            raise errors.Conflict(
                f"caches are older than the last quota update: {', '.join(stale)}"
            )


def _count_objects(observed: resourcequota.Observed) -> int:
    return sum(map(len, observed.usages.values()))
