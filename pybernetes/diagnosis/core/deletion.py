"""Objects and Namespaces that stay in Terminating."""

import json
from collections.abc import Iterator
from datetime import timedelta
from typing import Any, Final

from pybernetes.api.core_v1 import Namespace, PersistentVolumeClaim, Pod
from pybernetes.api.meta_v1 import ObjectMeta

from . import nodes
from .findings import WARNING, Ref, kubectl
from .inquiry import CONTROLLER_GRACE, LONG_AGO, Cause, Inquiry, some

TERMINATION_GRACE: Final = timedelta(minutes=1)
"""For what waits for pods to stop, and for a node to confirm that after a pod's grace period."""
_PVC_PROTECTION: Final = "kubernetes.io/pvc-protection"
_WAITING_FOR_OTHERS: Final = {
    "foregroundDeletion": "its dependents are deleted",
    "kubernetes.io/pv-protection": "its PVC is deleted",
    _PVC_PROTECTION: "no pod uses it",
}


def check(inquiry: Inquiry, obj: Any) -> Iterator[Cause]:
    """Yield why an object that has a deletion timestamp still exists."""
    ref, meta = Ref.of(obj), obj.metadata
    if isinstance(obj, Pod):
        if down := nodes.not_ready(inquiry, obj.spec.node_name):
            yield down.through(ref)
            return
        is_unfinished = obj.spec.node_name and obj.status.phase not in ("Succeeded", "Failed")
        if is_unfinished and (meta.deletion_grace_period_seconds or not meta.finalizers):
            summary = "The pod is terminating, and its node has not stopped it yet."
            step = f"Check its preStop hook, volumes and node: {kubectl('describe', ref)}"
            due = (meta.deletion_timestamp or LONG_AGO) + TERMINATION_GRACE
            yield Cause("Terminating", summary, (ref,), (), step, WARNING, due)
            return
    if isinstance(obj, Namespace):
        yield from _namespace(inquiry, obj)
    if isinstance(obj, PersistentVolumeClaim) and _PVC_PROTECTION in meta.finalizers:
        yield from _claim_in_use(inquiry, ref, meta)
    yield from finalizers(inquiry, ref, meta)


def finalizers(inquiry: Inquiry, ref: Ref, meta: ObjectMeta) -> Iterator[Cause]:
    """Yield the finalizers that hold a deleted object."""
    since = meta.deletion_timestamp or LONG_AGO
    # A PV's other finalizers are not removed before its PVC is gone either.
    is_protected = ref.kind == "PersistentVolume" and _WAITING_FOR_OTHERS.keys() & meta.finalizers
    if not is_protected and (
        held := [it for it in meta.finalizers if it not in _WAITING_FOR_OTHERS]
    ):
        path = f"/metadata/finalizers/{meta.finalizers.index(held[0])}"
        patch = [{"op": "test", "path": path, "value": held[0]}, {"op": "remove", "path": path}]
        remove = kubectl(
            "patch", ref, "--type=json", "-p", json.dumps(patch, separators=(",", ":"))
        )
        summary = f"The {ref.kind} is deleted, but finalizer {some(held)} has not been removed."
        step = f"Check the finalizer's controller. If that is gone, skip its cleanup: {remove}"
        yield Cause("StuckFinalizer", summary, (ref,), (), step, WARNING, since + CONTROLLER_GRACE)
    elif awaited := [
        _WAITING_FOR_OTHERS[it] for it in meta.finalizers if it in _WAITING_FOR_OTHERS
    ]:
        summary = f"The {ref.kind} is deleted, and remains until {awaited[0]}."
        step, due = f"See what is left: {kubectl('describe', ref)}", since + TERMINATION_GRACE
        yield Cause("Terminating", summary, (ref,), (), step, WARNING, due, unless=ref)
    elif inquiry.is_explaining:
        summary, due = f"The {ref.kind} is being deleted.", inquiry.now + TERMINATION_GRACE
        yield Cause("Terminating", summary, (ref,), (), "", WARNING, due, unless=ref)


def _claim_in_use(inquiry: Inquiry, ref: Ref, meta: ObjectMeta) -> Iterator[Cause]:
    users = inquiry.snapshot.pods_using(ref.namespace, ref.name)
    if staying := [
        Ref.of(it) for it in users if it.metadata.deletion_timestamp is None and it.spec.node_name
    ]:
        summary = f'PVC "{ref.name}" is deleted, but remains while pods use it.'
        evidence = [f"It is used by {some(each.name for each in staying)}."]
        step = f"Delete those pods, or their workload: {kubectl('delete', min(staying))}"
        due = (meta.deletion_timestamp or LONG_AGO) + CONTROLLER_GRACE
        yield Cause("PersistentVolumeClaimInUse", summary, (ref,), evidence, step, WARNING, due)


def _namespace(inquiry: Inquiry, namespace: Namespace) -> Iterator[Cause]:
    ref, since = Ref.of(namespace), namespace.metadata.deletion_timestamp or LONG_AGO
    true = {
        each.type: each.message for each in namespace.status.conditions if each.status == "True"
    }
    evidence, due = [*true.values()], since + CONTROLLER_GRACE
    summary = f'Namespace "{ref.name}" is terminating'
    if "NamespaceDeletionDiscoveryFailure" in true:
        step = "Repair or delete the unavailable APIService: kubectl get apiservices"
        summary += ", but an API that may have content in it does not respond."
        yield Cause("NamespaceStuck", summary, (ref,), evidence, step, WARNING, due)
        return
    if others := [each for each in namespace.spec.finalizers if each != "kubernetes"]:
        summary += f", but {some(others)} in its spec.finalizers has not been removed."
        step = "Check the controller that owns the finalizer."
        yield Cause("StuckFinalizer", summary, (ref,), evidence, step, WARNING, due)
    elif namespace.spec.finalizers:
        if "NamespaceFinalizersRemaining" not in true:
            due = since + TERMINATION_GRACE
        step = f"Delete what remains, or remove its finalizers: {kubectl('describe', ref)}"
        summary += ", and waits for its content to be deleted."
        yield Cause("NamespaceStuck", summary, (ref,), evidence, step, WARNING, due, unless=ref)
