"""The rules of `pybernetes why` for objects and Namespaces that stay in Terminating."""

import re
from collections.abc import Iterator
from datetime import timedelta
from typing import Any, Final

from pybernetes.api.core_v1 import Namespace, PersistentVolumeClaim, Pod
from pybernetes.api.meta_v1 import ObjectMeta
from pybernetes.machinery import well_known
from pybernetes.machinery.resource import Json

from . import changes, nodes, steps
from .findings import WARNING, Ref
from .gateway_objects import objects_in
from .inquiry import CONTROLLER_GRACE, Cause, Inquiry, abbreviate, clamp_time
from .snapshot import BY_RESOURCE, Lookup, metadata_of

TERMINATION_GRACE: Final = timedelta(minutes=1)
"""How long to wait for pods to stop, and for a node to confirm that after a pod's grace period."""
CRDS: Final = "customresourcedefinitions.apiextensions.k8s.io"
_AWAITED_BY_FINALIZER: Final = {
    "customresourcecleanup.apiextensions.k8s.io": "its objects are deleted",
    "orphan": "its dependents are orphaned",
    "foregroundDeletion": "its dependents are deleted",
    well_known.PV_FINALIZER: "its PVC is deleted",
    well_known.PVC_FINALIZER: "no pod uses it",
}
"""Kubernetes' own finalizers, each with what it waits for. They must not be removed by hand."""
_REMAINING_RESOURCE: Final = re.compile(r"(\S+?)\.? has \d+ resource instances")
"""Finds the resources in Kubernetes' message for the NamespaceContentRemaining condition.

For example, it finds "pods" in "pods. has 2 resource instances".
"""


def check(inquiry: Inquiry, obj: Any) -> Iterator[Cause]:
    """Yield why an object that has a deletion timestamp still exists."""
    ref = Ref.of(obj)
    meta = obj.metadata
    if isinstance(obj, Pod):
        if node_cause := nodes.check_ready(inquiry, obj.spec.node_name):
            yield node_cause.affecting(ref)
            return
        is_unfinished = obj.spec.node_name and obj.status.phase not in ("Succeeded", "Failed")
        # The node confirms that a pod has stopped by deleting it with a grace period of 0.
        awaits_only_finalizers = meta.finalizers and not meta.deletion_grace_period_seconds
        if is_unfinished and not awaits_only_finalizers:
            yield _pod_not_stopped(inquiry, ref, obj)
            return
    if isinstance(obj, Namespace):
        yield from _check_namespace(inquiry, obj)
    if isinstance(obj, PersistentVolumeClaim) and well_known.PVC_FINALIZER in meta.finalizers:
        yield from _check_pvc_in_use(inquiry, ref, meta)
    yield from _check_finalizers(inquiry, ref, meta)


def _pod_not_stopped(inquiry: Inquiry, ref: Ref, pod: Pod) -> Cause:
    return Cause(
        reason="Terminating",
        summary=f"{inquiry.pod_title(pod)} is terminating, and its node has not stopped it yet.",
        chain=(ref,),
        next_steps=steps.kubectl("Check the pod's preStop hook, volumes and node", "describe", ref),
        severity=WARNING,
        report_after=clamp_time(pod.metadata.deletion_timestamp) + TERMINATION_GRACE,
    )


def check_untyped(inquiry: Inquiry, ref: Ref, obj: Json) -> Iterator[Cause]:
    """Like `check`, for an object that is only available as JSON, such as a custom resource."""
    if ref.resource == CRDS:
        # The name of a CRD is that of its resource.
        yield from _check_remaining_objects(inquiry, ref, Ref.to_all(ref.name))
    conditions = objects_in(obj.get("status"), "conditions")
    evidence = [
        str(condition.get("message"))
        for condition in conditions
        if condition.get("type") == "Terminating"
    ]
    for cause in _check_finalizers(inquiry, ref, metadata_of(obj)):
        yield cause._replace(evidence=evidence)


def _check_remaining_objects(inquiry: Inquiry, waiter: Ref, resource: Ref) -> Iterator[Cause]:
    """Yield the first stuck finalizer on an object of `resource`.

    `waiter` is the CRD or the Namespace whose deletion waits for that object.
    """
    objects = inquiry.snapshot.look_up(Lookup(resource, metadata_only=True))
    metadata = {object_ref: metadata_of(objects[object_ref]) for object_ref in sorted(objects)}
    terminating = [object_ref for object_ref, meta in metadata.items() if meta.deletion_timestamp]
    for object_ref in terminating:
        for cause in _check_finalizers(inquiry, object_ref, metadata[object_ref]):
            if cause.reason == "StuckFinalizer":
                names = abbreviate(map(str, terminating))
                evidence = [f"{waiter.title} remains until these are gone: {names}."]
                yield cause._replace(evidence=evidence).affecting(waiter)
                return


def _check_finalizers(inquiry: Inquiry, ref: Ref, meta: ObjectMeta) -> Iterator[Cause]:
    """Yield the finalizers that block an object's deletion."""
    since = clamp_time(meta.deletion_timestamp)
    obj = inquiry.snapshot.find(ref)
    subject = inquiry.pod_title(obj) if isinstance(obj, Pod) else ref.title
    stuck = [name for name in meta.finalizers if name not in _AWAITED_BY_FINALIZER]
    awaited = [_AWAITED_BY_FINALIZER[name] for name in meta.finalizers if name not in stuck]
    # While a PV waits for the deletion of its PVC, its other finalizers stay too. They are not
    # stuck.
    is_protected_pv = ref.kind == "PersistentVolume" and bool(awaited)
    if stuck and not is_protected_pv:
        names = abbreviate(stuck)
        summary = f"{subject} is being deleted, but finalizer {names} has not been removed."
        next_steps = steps.kubectl(
            "Check that the finalizer's controller is running", "describe", ref
        )
        next_steps += changes.remove_finalizer(ref, meta.finalizers.index(stuck[0]), stuck[0])
        yield Cause(
            reason="StuckFinalizer",
            summary=summary,
            chain=(ref,),
            next_steps=next_steps,
            severity=WARNING,
            report_after=since + CONTROLLER_GRACE,
        )
    elif awaited:
        summary = f"{subject} is being deleted, and remains until {awaited[0]}."
        if isinstance(obj, PersistentVolumeClaim):  # its pods may have long grace periods
            users = inquiry.snapshot.pods_using(ref.namespace, ref.name)
            since = max([since, *(clamp_time(pod.metadata.deletion_timestamp) for pod in users)])
        next_steps = steps.kubectl("Check what it is waiting for", "describe", ref)
        report_after = since + TERMINATION_GRACE
        yield Cause(
            reason="Terminating",
            summary=summary,
            chain=(ref,),
            next_steps=next_steps,
            severity=WARNING,
            report_after=report_after,
            fallback_for=ref,
        )
    elif inquiry.wants_details:
        summary = f"{subject} is being deleted."
        report_after = inquiry.now + TERMINATION_GRACE
        yield Cause(
            reason="Terminating",
            summary=summary,
            chain=(ref,),
            severity=WARNING,
            report_after=report_after,
            fallback_for=ref,
        )


def _check_pvc_in_use(inquiry: Inquiry, ref: Ref, meta: ObjectMeta) -> Iterator[Cause]:
    """Yield a cause if pods that are not terminating still use a deleted PVC."""
    active_pods = [
        pod.metadata.name
        for pod in inquiry.snapshot.pods_using(ref.namespace, ref.name)
        if pod.metadata.deletion_timestamp is None and pod.spec.node_name
    ]
    if active_pods:
        summary = f'PVC "{ref.name}" is being deleted, but remains while pods use it.'
        evidence = [f"It is used by {abbreviate(active_pods)}."]
        advice = (
            "Back up any data that you need first. The PVC is deleted, usually with its data,"
            " as soon as those pods are gone"
        )
        next_steps = steps.kubectl(advice, "describe", ref)
        report_after = clamp_time(meta.deletion_timestamp) + CONTROLLER_GRACE
        yield Cause(
            reason="PersistentVolumeClaimInUse",
            summary=summary,
            chain=(ref,),
            evidence=evidence,
            next_steps=next_steps,
            severity=WARNING,
            report_after=report_after,
        )


def _check_namespace(inquiry: Inquiry, namespace: Namespace) -> Iterator[Cause]:
    """Yield what a terminating Namespace is waiting for."""
    ref = Ref.of(namespace)
    since = clamp_time(namespace.metadata.deletion_timestamp)
    conditions = {
        condition.type: condition.message
        for condition in namespace.status.conditions
        if condition.status == "True"
    }
    evidence = [*conditions.values()]
    report_after = since + CONTROLLER_GRACE
    summary = f'Namespace "{ref.name}" is terminating'
    if "NamespaceDeletionDiscoveryFailure" in conditions:
        next_steps = steps.kubectl_get("Repair the unavailable APIService", "", "apiservices")
        next_steps += steps.advise(
            "If its server is gone for good, delete it", harm="removes its API"
        )
        summary += ", but its content cannot be listed because an API is unavailable."
        yield Cause(
            reason="NamespaceStuck",
            summary=summary,
            chain=(ref,),
            evidence=evidence,
            next_steps=next_steps,
            severity=WARNING,
            report_after=report_after,
        )
        return
    for resource in _REMAINING_RESOURCE.findall(conditions.get("NamespaceContentRemaining", "")):
        if resource not in BY_RESOURCE:  # the kinds in the snapshot are examined anyway
            yield from _check_remaining_objects(
                inquiry, ref, Ref.to_all(resource, namespace=ref.name)
            )
    if foreign_finalizers := [name for name in namespace.spec.finalizers if name != "kubernetes"]:
        summary += (
            f", but {abbreviate(foreign_finalizers)} in its spec.finalizers has not been removed."
        )
        next_steps = steps.advise("Check the controller that owns the finalizer")
        yield Cause(
            reason="StuckFinalizer",
            summary=summary,
            chain=(ref,),
            evidence=evidence,
            next_steps=next_steps,
            severity=WARNING,
            report_after=report_after,
        )
    elif namespace.spec.finalizers:
        if "NamespaceFinalizersRemaining" not in conditions:
            # No finalizer holds the content back, so allow the longer time that pods need to stop.
            report_after = since + TERMINATION_GRACE
        next_steps = steps.kubectl(
            "Check the remaining objects and their finalizers", "describe", ref
        )
        summary += ", and waits for its content to be deleted."
        yield Cause(
            reason="NamespaceStuck",
            summary=summary,
            chain=(ref,),
            evidence=evidence,
            next_steps=next_steps,
            severity=WARNING,
            report_after=report_after,
            fallback_for=ref,
        )
