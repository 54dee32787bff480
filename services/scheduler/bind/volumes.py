"""Volume PreBind: writes the decisions for a pod's PVCs, and waits until they are bound.

A pod that stops being assumed meanwhile is reported as preempted.

The controller manager's PV binder completes each binding and triggers provisioning.
"""

import asyncio
from collections.abc import Mapping

from pybernetes.api.core_v1 import PersistentVolume, PersistentVolumeClaim
from pybernetes.client.objects import ObjectsClient
from pybernetes.machinery import errors
from pybernetes.machinery.resource import Json
from pybernetes.primitives.dataclass import dataclass
from pybernetes.rules.volumes import BOUND_BY_CONTROLLER, SELECTED_NODE

from ..core.cluster import Cluster
from ..core.framework import NodeInfo
from ..core.preemption import PREEMPTED
from ..core.volumes import Plan, key_of

_VOLUMES_FAILED = 'running PreBind plugin "VolumeBinding": binding volumes: '


@dataclass(frozen=True, slots=True)
class _Waiter:
    """A pod whose PVCs are being bound."""

    plan: Plan
    written_versions: Mapping[str, int]
    """The resourceVersions of the written PVs and PVCs, by name.

    They tell whether the cache has caught up with the writes.
    """
    wakeup: asyncio.Event


class VolumeBinder:
    """Executes volume plans. Retries are safe: every write has preconditions."""

    def __init__(self, client: ObjectsClient, cluster: Cluster) -> None:
        self._client = client
        self._cluster = cluster
        self._waiters: dict[str, _Waiter] = {}
        """The waiting pods by uid."""
        self._uids_by_name: dict[str, set[str]] = {}
        """The uids of the pods that wait for each PVC, PV or node."""

    def is_waiting(self, uid: str) -> bool:
        """Whether a pod is still waiting for its PVCs to be bound."""
        waiter = self._waiters.get(uid)
        return waiter is not None and self._outcome(waiter) is None

    def _outcome(self, waiter: _Waiter) -> str | None:
        """Return "" if the pod's PVCs are bound, an error message, or None while pending."""
        # An empty NodeInfo stands in for a node that has been deleted.
        node = self._cluster.node(waiter.plan.node) or NodeInfo(waiter.plan.node)
        return self._cluster.volumes.outcome_on(node, waiter.plan, waiter.written_versions)

    def wake_pods_waiting_for(self, name: str) -> None:
        """Wake the pods that wait for this PVC or PV, or on this node."""
        for uid in self._uids_by_name.get(name, ()):
            self._waiters[uid].wakeup.set()

    def wake_pod(self, uid: str) -> None:
        """Wake one waiting pod, so that it notices if it is no longer assumed."""
        if (waiter := self._waiters.get(uid)) is not None:
            waiter.wakeup.set()

    async def bind(self, uid: str, plan: Plan, timeout_s: float) -> str | None:
        """Bind a pod's PVCs; return an error message if that fails.

        After `timeout_s` the binding fails, so that another node is tried.

        Kubernetes: `VolumeBinding.PreBind`, `BindPodVolumes`, `bindAPIUpdate`.
        """
        written_versions: dict[str, int] = {}
        try:
            for volume, pvc in plan.bindings:
                written_versions[volume.metadata.name] = await self._set_claim_ref(volume, pvc)
            for pvc in plan.provisions:
                written_versions[key_of(pvc)] = await self._set_selected_node(pvc, plan.node)
        except errors.ApiError as error:
            return _VOLUMES_FAILED + error.message
        waiter = self._waiters[uid] = _Waiter(plan, written_versions, asyncio.Event())
        names = {plan.node, *written_versions, *(key_of(pvc) for _, pvc in plan.bindings)}
        for name in names:
            self._uids_by_name.setdefault(name, set()).add(uid)
        try:
            return await self._wait(uid, waiter, timeout_s)
        finally:
            del self._waiters[uid]
            for name in names:
                self._uids_by_name[name].discard(uid)
                if not self._uids_by_name[name]:
                    del self._uids_by_name[name]

    async def _wait(self, uid: str, waiter: _Waiter, timeout_s: float) -> str | None:
        try:
            async with asyncio.timeout(timeout_s):
                while self._cluster.is_assumed(uid):
                    if (outcome := self._outcome(waiter)) is not None:
                        return _VOLUMES_FAILED + outcome if outcome else None
                    await waiter.wakeup.wait()
                    waiter.wakeup.clear()
        except TimeoutError:
            return _VOLUMES_FAILED + "context deadline exceeded"
        return _VOLUMES_FAILED + PREEMPTED

    async def _set_claim_ref(self, volume: PersistentVolume, pvc: PersistentVolumeClaim) -> int:
        """Set a PV's claimRef; return its resourceVersion."""
        ref = volume.spec.claim_ref
        meta = pvc.metadata
        if ref is not None and ref.uid == meta.uid:
            return int(volume.metadata.resource_version)
        change: Json = {
            "metadata": _preconditions(volume),
            "spec": {
                "claimRef": {
                    "apiVersion": "v1",
                    "kind": "PersistentVolumeClaim",
                    "namespace": meta.namespace,
                    "name": meta.name,
                    "uid": meta.uid,
                    "resourceVersion": meta.resource_version,
                }
            },
        }
        if ref is None:
            change["metadata"]["annotations"] = {BOUND_BY_CONTROLLER: "yes"}
        patched = await self._client.patch(PersistentVolume, volume.metadata.name, change)
        return int(patched.metadata.resource_version)

    async def _set_selected_node(self, pvc: PersistentVolumeClaim, node: str) -> int:
        """Set a PVC's selected-node annotation; return its resourceVersion."""
        meta = pvc.metadata
        if meta.annotations.get(SELECTED_NODE) == node:
            return int(meta.resource_version)
        change = {"metadata": {**_preconditions(pvc), "annotations": {SELECTED_NODE: node}}}
        patched = await self._client.patch(PersistentVolumeClaim, meta.name, change, meta.namespace)
        return int(patched.metadata.resource_version)


def _preconditions(obj: PersistentVolume | PersistentVolumeClaim) -> Json:
    return {"uid": obj.metadata.uid, "resourceVersion": obj.metadata.resource_version}
