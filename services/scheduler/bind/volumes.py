"""Volume PreBind: writes the decisions for a pod's PVCs, and waits until they are bound.

A `Plan` has the chosen node, the pairs of an existing PV and a PVC (`bindings`), and the PVCs that
need a new volume (`provisions`). Meanwhile the pod is *assumed*: the scheduler's cache, `Cluster`,
counts it on that node. A pod that stops being assumed is reported as preempted.

The controller manager's PV binder completes each binding and triggers provisioning.
"""

import asyncio
from collections.abc import Mapping

from pybernetes.api.core_v1 import PersistentVolume, PersistentVolumeClaim
from pybernetes.client.objects import ObjectsClient
from pybernetes.machinery import errors
from pybernetes.machinery.resource import Json
from pybernetes.primitives.dataclass import dataclass
from pybernetes.rules import volumes

from ..core.cluster import Cluster
from ..core.framework import NodeInfo
from ..core.preemption import PREEMPTED
from ..core.volumes import Plan, key_of
from .pods import Outcome


@dataclass(frozen=True, slots=True)
class _Waiting:
    """A pod whose PVCs are being bound."""

    plan: Plan
    written: Mapping[str, int]
    """The resourceVersions of the written PVs and PVCs, by name.

    They tell whether the cache has caught up with the writes.
    """
    wakeup: asyncio.Event


class VolumeBinder:
    """Executes volume plans. Retries are safe: every write has preconditions."""

    def __init__(self, client: ObjectsClient, cluster: Cluster) -> None:
        self._client = client
        self._cluster = cluster
        self._waiting: dict[str, _Waiting] = {}
        """The waiting pods by uid."""
        self._uids_by_name: dict[str, set[str]] = {}
        """The uids of the pods that wait for each PVC, PV or node."""

    def is_waiting(self, uid: str) -> bool:
        """Whether a pod is still waiting for its PVCs to be bound."""
        waiter = self._waiting.get(uid)
        return waiter is not None and self._outcome(waiter) is None

    def _outcome(self, waiter: _Waiting) -> str | None:
        """Return "" if the pod's PVCs are bound, an error message, or None while pending."""
        # An empty NodeInfo stands in for a node that has been deleted.
        node = self._cluster.node(waiter.plan.node) or NodeInfo(waiter.plan.node)
        return self._cluster.volumes.outcome_on(node, waiter.plan, waiter.written)

    def wake(self, name: str) -> None:
        """Wake the pods that wait for this PVC or PV, or on this node."""
        for uid in self._uids_by_name.get(name, ()):
            self._waiting[uid].wakeup.set()

    def stop_waiting(self, uid: str) -> None:
        """End the wait of a pod that is no longer assumed."""
        if (waiter := self._waiting.get(uid)) is not None:
            waiter.wakeup.set()

    async def bind(self, uid: str, plan: Plan, timeout_s: float) -> tuple[Outcome, str]:
        """Bind a pod's PVCs; return the outcome and any error message.

        After `timeout_s` the binding fails, so that another node is tried.

        Kubernetes: `VolumeBinding.PreBind`, `BindPodVolumes`, `bindAPIUpdate`.
        """
        written: dict[str, int] = {}
        try:
            for volume, pvc in plan.bindings:
                written[volume.metadata.name] = await self._set_claim_ref(volume, pvc)
            for pvc in plan.provisions:
                written[key_of(pvc)] = await self._set_selected_node(pvc, plan.node)
        except errors.ApiError as error:
            return _result(error.message)
        waiting = self._waiting[uid] = _Waiting(plan, written, asyncio.Event())
        names = {plan.node, *written, *(key_of(pvc) for _, pvc in plan.bindings)}
        for name in names:
            self._uids_by_name.setdefault(name, set()).add(uid)
        try:
            return await self._wait(uid, waiting, timeout_s)
        finally:
            del self._waiting[uid]
            for name in names:
                self._uids_by_name[name].discard(uid)
                if not self._uids_by_name[name]:
                    del self._uids_by_name[name]

    async def _wait(self, uid: str, waiting: _Waiting, timeout_s: float) -> tuple[Outcome, str]:
        try:
            async with asyncio.timeout(timeout_s):
                while self._cluster.is_assumed(uid):
                    if (outcome := self._outcome(waiting)) is not None:
                        return _result(outcome)
                    await waiting.wakeup.wait()
                    waiting.wakeup.clear()
        except TimeoutError:
            return _result("context deadline exceeded")
        return _result(PREEMPTED)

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
            change["metadata"]["annotations"] = {volumes.BOUND_BY_CONTROLLER: "yes"}
        written = await self._client.patch(PersistentVolume, volume.metadata.name, change)
        return int(written.metadata.resource_version)

    async def _set_selected_node(self, pvc: PersistentVolumeClaim, node: str) -> int:
        """Set a PVC's selected-node annotation; return its resourceVersion."""
        meta = pvc.metadata
        if meta.annotations.get(volumes.SELECTED_NODE) == node:
            return int(meta.resource_version)
        change = {"metadata": {**_preconditions(pvc), "annotations": {volumes.SELECTED_NODE: node}}}
        written = await self._client.patch(PersistentVolumeClaim, meta.name, change, meta.namespace)
        return int(written.metadata.resource_version)


def _result(error: str) -> tuple[Outcome, str]:
    """Return the result of `bind` for an error message; "" means success."""
    prefix = 'running PreBind plugin "VolumeBinding": binding volumes: '
    return (Outcome.FAILED, prefix + error) if error else (Outcome.BOUND, "")


def _preconditions(obj: PersistentVolume | PersistentVolumeClaim) -> Json:
    return {"uid": obj.metadata.uid, "resourceVersion": obj.metadata.resource_version}
