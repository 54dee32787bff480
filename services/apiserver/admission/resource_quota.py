"""The ResourceQuota admission plugin: enforces quotas, also under concurrent writes.

A quota is charged in the transaction that stores the object. So only stored objects are charged,
and a controller that recalculates usage and writes it conditionally on the quota's resourceVersion
can never miss a newly created object.

Source: Kubernetes staging/src/k8s.io/apiserver/pkg/admission/plugin/resourcequota.

Kubernetes differs: it charges the quota first, so an object that fails to be stored counts for a
while.
"""

import asyncio
from collections.abc import Iterator
from weakref import WeakValueDictionary

import orjson

from pybernetes.component.clock import Clock
from pybernetes.contracts.auto_rollback import OVER_QUOTA
from pybernetes.machinery import errors
from pybernetes.machinery.resource import Json, Resource
from pybernetes.rules import device_claims, device_quota, quota

from ..core import trees
from ..core.watching.entry import value_of, with_version
from ..core.watching.selection import Selection
from ..core.writing import charging
from ..storage import paths
from ..storage.cache import Caches
from ..storage.etcd import KeyValue
from ..writing.admission_chain import Attributes

QUOTAS = Resource("", "v1", "ResourceQuota", "resourcequotas", namespaced=True)
PODS = Resource("", "v1", "Pod", "pods", namespaced=True)
DEVICE_CLASSES = Resource("resource.k8s.io", "v1", "DeviceClass", "deviceclasses", namespaced=False)
RECENT_WRITES_MAX = 1_000
"""Once this many quota writes are tracked, those already visible in the cache are pruned."""


class ResourceQuota:
    name = "ResourceQuota"

    def __init__(self, caches: Caches, clock: Clock) -> None:
        self._caches = caches
        self._clock = clock
        self._locks: WeakValueDictionary[str, asyncio.Lock] = WeakValueDictionary()
        self._recent_writes: dict[str, KeyValue] = {}
        """Recently written quotas, which the watch cache may not show yet."""

    def handles(self, verb: str, resource: Resource, subresource: str) -> bool:
        """Match writes that may increase a namespace's quota usage."""
        group_resource = (resource.group, resource.plural)
        return resource.namespaced and charging.affects_quota(verb, group_resource, subresource)

    async def validate(self, attributes: Attributes) -> None:
        """Charge each matching quota. Raises Forbidden if one would be exceeded."""
        namespace = attributes.namespace or trees.namespace_of(attributes.new)
        if attributes.new is None or not self._has_quotas(namespace):
            return
        # Writes in one namespace charge its quotas one at a time.
        lock = self._locks.setdefault(namespace, asyncio.Lock())
        await attributes.charge.begin(lock, self._record_write)
        try:
            self._charge(namespace, attributes)
        except charging.RefusedError:
            await self._caches.catch_up()  # the cached usage may include deleted objects
            try:
                self._charge(namespace, attributes)
            except charging.RefusedError as error:
                name = trees.name_of(attributes.new) or attributes.shown_name
                refusal = errors.forbidden(attributes.resource, name, str(error))
                if isinstance(error, charging.ExceededError):  # Differs: Kubernetes has no cause
                    refusal.details["causes"] = [{"reason": OVER_QUOTA, "message": str(error)}]
                raise refusal from None

    def _charge(self, namespace: str, attributes: Attributes) -> None:
        """Add the updated quotas to the write's transaction. Raises RefusedError."""
        assert attributes.new is not None
        quotas_by_name = {
            trees.name_of(quota_tree): (key, quota_tree)
            for key, quota_tree in self._latest_quotas(namespace)
        }
        group_resource = (attributes.resource.group, attributes.resource.plural)
        usage = None  # `charging.charge` then computes the usage from the object
        if group_resource == quota.DEVICE_CLAIMS:
            usage = self._claim_usage(namespace, attributes)
        changed = charging.charge(
            quotas=[quota_tree for _, quota_tree in quotas_by_name.values()],
            group_resource=group_resource,
            new=attributes.new,
            old=attributes.old,
            now=self._clock.now(),
            subresource=attributes.subresource,
            usage=usage,
        )
        attributes.charge.updates = {}
        for quota_tree in changed:
            key, stored_quota = quotas_by_name[trees.name_of(quota_tree)]
            # The update is conditional on the revision at which the quota was read.
            revision = int(trees.text_at(stored_quota, "metadata.resourceVersion"))
            attributes.charge.updates[key] = KeyValue(key, value_of(quota_tree), revision)

    def _claim_usage(self, namespace: str, attributes: Attributes) -> quota.Amounts:
        """Return the usage of a new ResourceClaim, including extended resources."""
        claim = attributes.new or {}
        now = self._clock.now()
        classes = self._caches.of(DEVICE_CLASSES).select(paths.prefix(DEVICE_CLASSES), Selection())
        extended_resource_by_class = {
            entry.name: trees.text_at(entry.tree(), "spec.extendedResourceName")
            for entry in classes
        }
        pod = self._charged_pod(namespace, attributes.resource, claim)
        charged = {} if pod is None else quota.usage(quota.PODS, pod, now)
        claim_usage = quota.usage(quota.DEVICE_CLAIMS, claim, now)
        return device_quota.with_extended(claim_usage, extended_resource_by_class, charged)

    def _charged_pod(self, namespace: str, claim_resource: Resource, claim: Json) -> Json | None:
        """Return the pod that was already charged for a ResourceClaim's extended resources.

        None if the claim is not for a pod's extended resources, or the pod has another such claim.
        """
        if (owner := _owning_pod(claim)) is None:
            return None
        pod_name, pod_uid = owner
        entry = self._caches.of(PODS).get(paths.key(PODS, namespace, pod_name))
        if entry is None:
            return None
        pod = entry.tree()
        if trees.text_at(pod, "metadata.uid") != pod_uid:
            return None
        prefix = paths.collection(claim_resource, namespace)
        existing_claims = self._caches.of(claim_resource).select(prefix, Selection(namespace))
        has_other_claim = any(_owning_pod(other.tree()) == owner for other in existing_claims)
        return None if has_other_claim else pod

    def cache_key(self, attributes: Attributes) -> str | None:
        """Return the key under which this plugin's result may be cached, or None to forbid caching.

        Only the result for a namespace without quotas may be cached. It is always the same, so its
        key is "".
        """
        return None if self._has_quotas(attributes.namespace) else ""

    def _has_quotas(self, namespace: str) -> bool:
        cache = self._caches.of(QUOTAS)
        if not len(cache):
            return False
        return any(cache.select(paths.collection(QUOTAS, namespace), Selection(namespace)))

    def _latest_quotas(self, namespace: str) -> Iterator[tuple[str, Json]]:
        """Yield the key and the latest known version of each quota."""
        cache = self._caches.of(QUOTAS)
        for entry in cache.select(paths.collection(QUOTAS, namespace), Selection(namespace)):
            recent_write = self._recent_writes.get(entry.key)
            if recent_write is None or recent_write.revision < entry.revision:
                yield entry.key, entry.tree()
            elif recent_write.value:  # empty if the quota was deleted
                yield (
                    entry.key,
                    orjson.loads(with_version(recent_write.value, recent_write.revision)),
                )

    def _record_write(self, written_quota: KeyValue) -> None:
        """Record the latest written version of a quota."""
        if len(self._recent_writes) >= RECENT_WRITES_MAX:
            cache_revision = self._caches.revision
            self._recent_writes = {
                key: write
                for key, write in self._recent_writes.items()
                if write.revision > cache_revision
            }
        self._recent_writes[written_quota.key] = written_quota


def _owning_pod(claim: Json) -> tuple[str, str] | None:
    """Return name and UID of the pod for whose extended resources a ResourceClaim was created."""
    if trees.annotations_of(claim).get(device_claims.EXTENDED_CLAIM) == "true":
        for ref in trees.list_at(claim, "metadata.ownerReferences"):
            if ref.get("controller") and (ref["apiVersion"], ref["kind"]) == ("v1", "Pod"):
                return ref["name"], ref["uid"]
    return None
