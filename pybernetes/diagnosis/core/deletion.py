"""Objects and Namespaces that stay in Terminating."""

import json
from collections.abc import Iterator
from datetime import timedelta
from typing import Any, Final

from pybernetes.api.core_v1 import Namespace, PersistentVolumeClaim, Pod
from pybernetes.api.meta_v1 import ObjectMeta
from pybernetes.machinery import well_known

from . import nodes
from .findings import WARNING, Ref, kubectl
from .inquiry import CONTROLLER_GRACE, Cause, Inquiry, abbreviate, clamp_time

TERMINATION_GRACE: Final = timedelta(minutes=1)
"""How long to wait for pods to stop, and for a node to confirm that after a pod's grace period."""
_DEPENDENCY_FINALIZERS: Final = {
    "foregroundDeletion": "its dependents are deleted",
    well_known.PV_FINALIZER: "its PVC is deleted",
    well_known.PVC_FINALIZER: "no pod uses it",
}


def check(inquiry: Inquiry, obj: Any) -> Iterator[Cause]:
    """Yield why an object that has a deletion timestamp still exists."""
    ref, meta = Ref.of(obj), obj.metadata
    if isinstance(obj, Pod):
        if node_cause := nodes.not_ready(inquiry, obj.spec.node_name):
            yield node_cause.through(ref)
            return
        is_unfinished = obj.spec.node_name and obj.status.phase not in ("Succeeded", "Failed")
        if is_unfinished and (meta.deletion_grace_period_seconds or not meta.finalizers):
            summary = f"{inquiry.subject(obj)} is terminating, and its node has not stopped it yet."
            step = f"Check the pod's preStop hook, volumes and node: {kubectl('describe', ref)}"
            due = clamp_time(meta.deletion_timestamp) + TERMINATION_GRACE
            yield Cause("Terminating", summary, (ref,), (), step, WARNING, due)
            return
    if isinstance(obj, Namespace):
        yield from _namespace(inquiry, obj)
    if isinstance(obj, PersistentVolumeClaim) and well_known.PVC_FINALIZER in meta.finalizers:
        yield from _claim_in_use(inquiry, ref, meta)
    yield from finalizers(inquiry, ref, meta)


def finalizers(inquiry: Inquiry, ref: Ref, meta: ObjectMeta) -> Iterator[Cause]:
    """Yield the finalizers that block an object's deletion."""
    since, obj = clamp_time(meta.deletion_timestamp), inquiry.snapshot.find(ref)
    subject = inquiry.subject(obj) if isinstance(obj, Pod) else ref.title
    # A PV's other finalizers are not removed before its PVC is gone either.
    is_protected = (
        ref.kind == "PersistentVolume" and _DEPENDENCY_FINALIZERS.keys() & meta.finalizers
    )
    if not is_protected and (
        stuck := [name for name in meta.finalizers if name not in _DEPENDENCY_FINALIZERS]
    ):
        path = f"/metadata/finalizers/{meta.finalizers.index(stuck[0])}"
        patch = [{"op": "test", "path": path, "value": stuck[0]}, {"op": "remove", "path": path}]
        remove = kubectl(
            "patch", ref, "--type=json", "-p", json.dumps(patch, separators=(",", ":"))
        )
        names = abbreviate(stuck)
        summary = f"{subject} is being deleted, but finalizer {names} has not been removed."
        step = (
            "Check the finalizer's controller. Only if it is gone for good, remove the finalizer,"
            f" which skips its cleanup: {remove}"
        )
        yield Cause("StuckFinalizer", summary, (ref,), (), step, WARNING, since + CONTROLLER_GRACE)
    elif awaited := [
        _DEPENDENCY_FINALIZERS[name] for name in meta.finalizers if name in _DEPENDENCY_FINALIZERS
    ]:
        summary = f"{subject} is being deleted, and remains until {awaited[0]}."
        if isinstance(obj, PersistentVolumeClaim):  # its pods may have long grace periods
            users = inquiry.snapshot.pods_using(ref.namespace, ref.name)
            since = max([since, *(clamp_time(each.metadata.deletion_timestamp) for each in users)])
        step, due = (
            f"Check what it is waiting for: {kubectl('describe', ref)}",
            since + TERMINATION_GRACE,
        )
        yield Cause("Terminating", summary, (ref,), (), step, WARNING, due, unless=ref)
    elif inquiry.is_explaining:
        summary, due = f"{subject} is being deleted.", inquiry.now + TERMINATION_GRACE
        yield Cause("Terminating", summary, (ref,), (), "", WARNING, due, unless=ref)


def _claim_in_use(inquiry: Inquiry, ref: Ref, meta: ObjectMeta) -> Iterator[Cause]:
    users = inquiry.snapshot.pods_using(ref.namespace, ref.name)
    if active_pods := [
        pod.metadata.name
        for pod in users
        if pod.metadata.deletion_timestamp is None and pod.spec.node_name
    ]:
        summary = f'PVC "{ref.name}" is being deleted, but remains while pods use it.'
        evidence = [f"It is used by {abbreviate(active_pods)}."]
        step = (
            "Back up any data that you need first. The PVC is deleted, usually with its data,"
            f" as soon as those pods are gone: {kubectl('describe', ref)}"
        )
        due = clamp_time(meta.deletion_timestamp) + CONTROLLER_GRACE
        yield Cause("PersistentVolumeClaimInUse", summary, (ref,), evidence, step, WARNING, due)


def _namespace(inquiry: Inquiry, namespace: Namespace) -> Iterator[Cause]:
    ref, since = Ref.of(namespace), clamp_time(namespace.metadata.deletion_timestamp)
    conditions = {
        each.type: each.message for each in namespace.status.conditions if each.status == "True"
    }
    evidence, due = [*conditions.values()], since + CONTROLLER_GRACE
    summary = f'Namespace "{ref.name}" is terminating'
    if "NamespaceDeletionDiscoveryFailure" in conditions:
        step = "Repair or delete the unavailable APIService: kubectl get apiservices"
        summary += ", but its content cannot be listed because an API is unavailable."
        yield Cause("NamespaceStuck", summary, (ref,), evidence, step, WARNING, due)
        return
    if others := [each for each in namespace.spec.finalizers if each != "kubernetes"]:
        summary += f", but {abbreviate(others)} in its spec.finalizers has not been removed."
        step = "Check the controller that owns the finalizer."
        yield Cause("StuckFinalizer", summary, (ref,), evidence, step, WARNING, due)
    elif namespace.spec.finalizers:
        if "NamespaceFinalizersRemaining" not in conditions:
            due = since + TERMINATION_GRACE
        step = f"Check the remaining objects and their finalizers: {kubectl('describe', ref)}"
        summary += ", and waits for its content to be deleted."
        yield Cause("NamespaceStuck", summary, (ref,), evidence, step, WARNING, due, unless=ref)
