"""Computes what the objects of a namespace count against a ResourceQuota.

The quota controller calls `follow` to start watching a resource, and then `in_namespace` for the
usage of its objects. An object's usage is cached until the object changes.
"""

import asyncio
from collections.abc import Callable, Iterator
from datetime import datetime
from functools import cached_property
from typing import Any
from weakref import WeakSet

import msgspec

from pybernetes.api.core_v1 import PersistentVolumeClaim
from pybernetes.api.resource_v1 import DeviceClass, ResourceClaim
from pybernetes.client.informer import Informer
from pybernetes.machinery import errors, timestamps
from pybernetes.machinery.resource import Json
from pybernetes.primitives.dataclass import dataclass
from pybernetes.rules import device_claims, device_quota, quota

from ...core.actions import Object
from ...core.pods import is_terminal
from ...core.policy import resourcequota
from ..parts import ControllerContext

ALL_NAMESPACES = ""
SYNC_TIMEOUT_S = 10.0
"""How long to wait for an informer; one that cannot list must not hold up other quotas."""


@dataclass(frozen=True, slots=True)
class _CachedUsage:
    resource_version: str
    """The object's resourceVersion when its usage was computed."""
    usage: quota.Amounts
    scope_fields: Json
    """The fields of the object that quota scopes look at."""


class Usages:
    """Watches every resource that a ResourceQuota counts. Kubernetes: `QuotaMonitor`."""

    def __init__(
        self, context: ControllerContext, on_change: Callable[[quota.GroupResource, str], None]
    ) -> None:
        """`on_change(resource, namespace)` is called when usage may have changed."""
        self._context = context
        self._on_change = on_change
        self._typed_informers: dict[quota.GroupResource, Informer[Any]] = {
            quota.PODS: context.caches.pods,
            quota.SERVICES: context.caches.services,
            quota.CLAIMS: context.caches.of(PersistentVolumeClaim),
            quota.DEVICE_CLAIMS: context.caches.of(ResourceClaim),
        }
        """Resources whose usage depends on the objects' content, not only on their number."""
        self._followed: WeakSet[Informer[Any]] = WeakSet()
        """The informers that already have our change handler."""
        self._usage_cache: dict[str, _CachedUsage] = {}
        """The usage of each object, by its uid."""
        self._unserved_resources: dict[quota.GroupResource, None] = {}
        """Resources that quotas limit but the API server does not serve yet."""
        context.discovery.add_handler(self._retry_unserved)
        # An informer is dropped when its CRD is deleted or changed.
        context.caches.drop_handlers.append(lambda resource: on_change(resource, ALL_NAMESPACES))

    @cached_property
    def _device_classes(self) -> Informer[DeviceClass]:
        """The DeviceClass informer, started once a quota counts ResourceClaims."""
        classes = self._context.caches.of(DeviceClass)
        classes.add_handler(lambda old, new: self._on_change(quota.DEVICE_CLAIMS, ALL_NAMESPACES))
        return classes

    async def follow(self, resource: quota.GroupResource) -> Informer[Any] | None:
        """Return the synced informer of a resource; None if the API server does not serve it.

        Raises Conflict if its CRD was deleted or changed meanwhile, or Timeout.

        Kubernetes: `SyncMonitors`.
        """
        informer = self._typed_informers.get(resource)
        if informer is None:
            discovered = (await self._context.discovery.all()).get(resource)
            if (
                discovered is None
                or not discovered.resource.namespaced
                or "watch" not in discovered.verbs
            ):
                self._unserved_resources[resource] = None
                return None
            informer = self._context.caches.of_resource(discovered.resource)
        try:
            async with asyncio.timeout(SYNC_TIMEOUT_S):
                await informer.synced.wait()
        except TimeoutError:
            raise errors.Timeout(f"the {informer.name} cannot list its objects") from None
        if informer.is_dropped:
            raise errors.Conflict(f"the {informer.name} was stopped")
        if resource == quota.DEVICE_CLAIMS:
            await self._device_classes.synced.wait()
        if informer not in self._followed:  # a recreated CRD has a new informer
            self._followed.add(informer)
            informer.add_handler(lambda old, new: self._object_changed(resource, old, new))
        return informer

    def in_namespace(
        self, informer: Informer[Any], namespace: str, quota_spec: Json, now: datetime
    ) -> Iterator[quota.Amounts]:
        """Yield the usage of each object in a namespace that is in a quota's scope."""
        resource = (informer.kind.resource.group, informer.kind.resource.plural)
        objects = informer.list(namespace)
        if resource not in self._typed_informers:
            # Only the number of these objects counts, so `{}` stands in for each of them.
            if quota.is_in_scope(quota_spec, resource, {}):
                yield from [quota.usage(resource, {}, now)] * len(objects)
            return
        if resource == quota.DEVICE_CLAIMS:
            if quota.is_in_scope(quota_spec, resource, {}):
                yield from self._usage_of_claims(objects, namespace, now)
            return
        for obj in objects:
            cached = self._usage_of_object(resource, obj, now)
            if quota.is_in_scope(quota_spec, resource, cached.scope_fields):
                yield cached.usage

    def next_expiry(self, namespace: str, now: datetime) -> datetime | None:
        """Return when the next terminating pod stops counting, even if it is stuck."""
        deadlines = []
        for pod in self._context.caches.pods.list(namespace):
            meta = pod.metadata
            if meta.deletion_timestamp is not None and not is_terminal(pod):
                grace = timestamps.span(meta.deletion_grace_period_seconds or 0)
                deadlines.append(meta.deletion_timestamp + grace)
        return min((end for end in deadlines if end > now), default=None)

    def _usage_of_claims(
        self, claims: list[ResourceClaim], namespace: str, now: datetime
    ) -> Iterator[quota.Amounts]:
        """Yield the usage of ResourceClaims.

        The scheduler may create a claim for a pod's extended resources. The pod's own usage already
        includes those, so they are deducted from the usage of that claim.
        """
        extended_name_by_class = {
            device_class.metadata.name: device_class.spec.extended_resource_name or ""
            for device_class in self._device_classes.list()
        }
        pods_by_uid = {pod.metadata.uid: pod for pod in self._context.caches.pods.list(namespace)}
        for claim in sorted(claims, key=lambda claim: str(claim.metadata.creation_timestamp)):
            charged_to_pod: quota.Amounts = {}
            is_extended = claim.metadata.annotations.get(device_claims.EXTENDED_CLAIM) == "true"
            # `pop`, so that a pod's charge is deducted only from its oldest claim.
            if is_extended and (pod := pods_by_uid.pop(device_claims.owner_uid(claim), None)):
                charged_to_pod = self._usage_of_object(quota.PODS, pod, now).usage
            claim_usage = self._usage_of_object(quota.DEVICE_CLAIMS, claim, now).usage
            yield device_quota.with_extended(claim_usage, extended_name_by_class, charged_to_pod)

    def _usage_of_object(
        self, resource: quota.GroupResource, obj: Object, now: datetime
    ) -> _CachedUsage:
        """Return an object's usage, from the cache if the object is unchanged.

        The usage of a terminating object depends on `now`, so it is always recomputed.
        """
        meta = obj.metadata
        cached = self._usage_cache.get(meta.uid)
        if (
            cached is None
            or cached.resource_version != meta.resource_version
            or meta.deletion_timestamp
        ):
            tree: Json = msgspec.to_builtins(obj, builtin_types=(datetime,))
            usage = quota.usage(resource, tree, now)
            scope_fields = quota.scope_part(tree)
            cached = _CachedUsage(meta.resource_version, usage, scope_fields)
            self._usage_cache[meta.uid] = cached
        return cached

    def _retry_unserved(self) -> None:
        """Enqueue the quotas whose resources may exist by now."""
        unserved = self._unserved_resources
        self._unserved_resources = {}
        for resource in unserved:
            self._on_change(resource, ALL_NAMESPACES)

    def _object_changed(
        self, resource: quota.GroupResource, old: Object | None, new: Object | None
    ) -> None:
        if old is not None and new is None:
            self._usage_cache.pop(old.metadata.uid, None)
        if old is None or new is None or not resourcequota.has_same_usage(old, new):
            for obj in (old, new):
                if obj is not None:
                    self._on_change(resource, obj.metadata.namespace)
