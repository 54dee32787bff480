"""The ResourceQuota reconciler: reports a namespace's usage in the quota's status.

The API server charges a quota in the transaction that stores an object, so a quota and its objects
agree at every revision. What is counted here is written only over the quota that was seen, and only
from caches that hold all that had been charged to it by then: so it never forgets an object.

Source: Kubernetes pkg/controller/resourcequota/resource_quota_controller.go.
"""

from collections.abc import Collection, Iterator, Mapping
from datetime import datetime

from pybernetes.api.core_v1 import ResourceQuota
from pybernetes.machinery import quantity, quota
from pybernetes.machinery.dataclass import dataclass

from ..actions import Action, Patch, RecheckAt


@dataclass(frozen=True, slots=True)
class Observed:
    """All that the pass over one quota depends on."""

    limited: ResourceQuota
    usages: Mapping[quota.GroupResource, Collection[quota.Amounts]]
    """What each object takes that is in the quota's scope, by resource; of all that it tracks."""
    recheck_at: datetime | None = None
    """When an object ends to count by itself."""


def reconcile(seen: Observed) -> Iterator[Action]:
    """Write the limits in force, and what is used of them."""
    hard, status = seen.limited.spec.hard, seen.limited.status
    used: dict[str, str] = {}
    for which, usages in seen.usages.items():
        found = [*usages]
        for name in hard:
            if which in quota.consumers(name):
                amounts = (usage.get(name, "0") for usage in found)
                used[name] = quota.total((used.get(name, "0"), *amounts))
    if hard != status.hard or not _same(used, status.used):
        change = {
            "hard": {**dict.fromkeys(status.hard), **hard},
            "used": {**dict.fromkeys(status.used), **used},
        }
        yield Patch(seen.limited, {"status": change}, subresource="status")
    if seen.recheck_at is not None:
        yield RecheckAt(seen.recheck_at)


def tracked(found: ResourceQuota) -> dict[quota.GroupResource, None]:
    """Return the resources whose objects a quota counts, in their order."""
    counted = (which for name in found.spec.hard for which in quota.consumers(name))
    return {which: None for which in counted if quota.is_counted(which)}


class Charges:
    """When each quota was last charged for objects of each resource.

    The object is as old as the charge: a cache that is as new has seen it. That we have written a
    larger usage ourselves counts as a charge, too: it is rare, and caches only have to be as new.
    """

    def __init__(self) -> None:
        self._last: dict[str, dict[quota.GroupResource, int]] = {}

    def change(self, old: ResourceQuota | None, new: ResourceQuota | None) -> None:
        """Take a change of a quota."""
        if new is None:
            if old is not None:
                self._last.pop(old.metadata.uid, None)
            return
        uid = new.metadata.uid
        before = old.status.used if old is not None and old.metadata.uid == uid else {}
        last = self._last.setdefault(uid, {})
        for name, amount in new.status.used.items():
            if quantity.parse(amount) > quantity.parse(before.get(name, "0")):
                last |= dict.fromkeys(quota.consumers(name), int(new.metadata.resource_version))

    def last(self, found: ResourceQuota, which: quota.GroupResource) -> int:
        """Return the revision of the last charge for such an object; 0: none is known."""
        return self._last.get(found.metadata.uid, {}).get(which, 0)


def _same(one: Mapping[str, str], other: Mapping[str, str]) -> bool:
    return one.keys() == other.keys() and all(
        quantity.parse(amount) == quantity.parse(other[name]) for name, amount in one.items()
    )
