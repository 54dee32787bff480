"""The ResourceQuota reconciler: reports a namespace's usage in the quota's status.

The API server *charges* a quota, that is, raises its status.used, in the same transaction that
stores an object. So a quota and its objects agree at every revision. The recomputed usage is
written with a resourceVersion precondition, and only once the informer caches include every object
charged so far (the caller uses `Charges` to wait for that). It therefore never misses an object.

Source: Kubernetes pkg/controller/resourcequota/resource_quota_controller.go.
"""

from collections.abc import Collection, Iterator, Mapping
from datetime import datetime

from pybernetes.api.core_v1 import PersistentVolumeClaim, Pod, ResourceQuota, Service
from pybernetes.machinery import quantity
from pybernetes.primitives.dataclass import dataclass
from pybernetes.rules import quota

from .. import pods
from ..actions import Action, Object, Patch, RecheckAt


@dataclass(frozen=True, slots=True)
class Observed:
    """The inputs of one ResourceQuota's reconcile."""

    resource_quota: ResourceQuota
    usages: Mapping[quota.GroupResource, Collection[quota.Amounts]]
    """The usage of each object in the quota's scope, for every resource that the quota tracks."""
    recheck_at: datetime | None = None
    """When usage will drop without a watch event, as when a pod's grace period runs out."""


def reconcile(observed: Observed) -> Iterator[Action]:
    """Write status.hard and status.used. Kubernetes: `syncResourceQuota`."""
    hard = observed.resource_quota.spec.hard
    status = observed.resource_quota.status
    used: dict[str, str] = {}
    for resource, usages in observed.usages.items():
        all_usages = [*usages]
        for name in hard:
            if resource in quota.consumers(name):  # for example, pods consume `requests.cpu`
                amounts = (usage.get(name, "0") for usage in all_usages)
                used[name] = quota.total((used.get(name, "0"), *amounts))
    if hard != status.hard or not quantity.are_equal(used, status.used):
        # Remove the names that the quota no longer has.
        change = {
            "hard": {**dict.fromkeys(status.hard), **hard},
            "used": {**dict.fromkeys(status.used), **used},
        }
        yield Patch(observed.resource_quota, {"status": change}, subresource="status")
    if observed.recheck_at is not None:
        yield RecheckAt(observed.recheck_at)


def tracked_resources(resource_quota: ResourceQuota) -> dict[quota.GroupResource, None]:
    """Return the resources whose objects a quota counts, as an ordered set."""
    consumers = (
        resource for name in resource_quota.spec.hard for resource in quota.consumers(name)
    )
    return {resource: None for resource in consumers if quota.is_counted(resource)}


class Charges:
    """The revision at which each quota was last charged, per resource.

    An object has the same revision as its charge, so a cache at that revision contains it. A usage
    increase written by this controller counts as a charge too: that is rare, and only makes the
    reconcile wait for the caches.
    """

    def __init__(self) -> None:
        self._revisions: dict[str, dict[quota.GroupResource, int]] = {}
        """The revisions by the quota's uid, and then by resource."""

    def change(self, old: ResourceQuota | None, new: ResourceQuota | None) -> None:
        """Apply a watch event for a ResourceQuota."""
        if new is None:
            if old is not None:
                self._revisions.pop(old.metadata.uid, None)
            return
        uid = new.metadata.uid
        old_used = old.status.used if old is not None else {}
        revision_by_resource = self._revisions.setdefault(uid, {})
        for name, amount in new.status.used.items():
            if quantity.parse(amount) > quantity.parse(old_used.get(name, "0")):
                revision_by_resource |= dict.fromkeys(
                    quota.consumers(name), int(new.metadata.resource_version)
                )

    def last(self, resource_quota: ResourceQuota, resource: quota.GroupResource) -> int:
        """Return the revision of the quota's last charge for a resource; 0 if none is known."""
        return self._revisions.get(resource_quota.metadata.uid, {}).get(resource, 0)


def has_same_usage(old: Object, new: Object) -> bool:
    """Cheaply check whether an update leaves an object's quota usage unchanged."""
    match old, new:
        case Pod(), Pod():
            return (
                old.spec == new.spec
                and old.status.phase == new.status.phase
                and old.metadata.deletion_timestamp == new.metadata.deletion_timestamp
                and _resource_status(old) == _resource_status(new)
            )
        case Service(), Service():
            return old.spec == new.spec
        case PersistentVolumeClaim(), PersistentVolumeClaim():
            return old == new
        case _:
            return True


def _resource_status(pod: Pod) -> object:
    """Return the resource-related status fields of a pod's containers."""
    statuses = (*pod.status.init_container_statuses, *pod.status.container_statuses)
    container_resources = [
        (status.name, status.resources, status.allocated_resources) for status in statuses
    ]
    pending = pods.condition(pod, "PodResizePending")
    return container_resources, pending.reason if pending else ""
