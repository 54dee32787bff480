"""Objects and Namespaces that stay in Terminating."""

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
from .gateway_objects import entries
from .inquiry import CONTROLLER_GRACE, Cause, Inquiry, abbreviate, clamp_time
from .snapshot import BY_RESOURCE, Lookup, metadata_of

TERMINATION_GRACE: Final = timedelta(minutes=1)
"""How long to wait for pods to stop, and for a node to confirm that after a pod's grace period."""
CRDS: Final = "customresourcedefinitions.apiextensions.k8s.io"
_DEPENDENCY_FINALIZERS: Final = {
    "customresourcecleanup.apiextensions.k8s.io": "its objects are deleted",
    "orphan": "its dependents are orphaned",
    "foregroundDeletion": "its dependents are deleted",
    well_known.PV_FINALIZER: "its PVC is deleted",
    well_known.PVC_FINALIZER: "no pod uses it",
}
"""Kubernetes' own finalizers, which wait for other objects and must not be removed by hand."""
_REMAINING: Final = re.compile(r"(\S+?)\.? has \d+ resource instances")


def check(inquiry: Inquiry, obj: Any) -> Iterator[Cause]:
    """Yield why an object that has a deletion timestamp still exists."""
    ref = Ref.of(obj)
    meta = obj.metadata
    if isinstance(obj, Pod):
        if node_cause := nodes.not_ready(inquiry, obj.spec.node_name):
            yield node_cause.through(ref)
            return
        is_unfinished = obj.spec.node_name and obj.status.phase not in ("Succeeded", "Failed")
        if is_unfinished and (meta.deletion_grace_period_seconds or not meta.finalizers):
            summary = f"{inquiry.subject(obj)} is terminating, and its node has not stopped it yet."
            step = steps.kubectl("Check the pod's preStop hook, volumes and node", "describe", ref)
            due = clamp_time(meta.deletion_timestamp) + TERMINATION_GRACE
            yield Cause("Terminating", summary, (ref,), (), step, WARNING, due)
            return
    if isinstance(obj, Namespace):
        yield from _namespace(inquiry, obj)
    if isinstance(obj, PersistentVolumeClaim) and well_known.PVC_FINALIZER in meta.finalizers:
        yield from _claim_in_use(inquiry, ref, meta)
    yield from _finalizers(inquiry, ref, meta)


def of_other(inquiry: Inquiry, ref: Ref, obj: Json) -> Iterator[Cause]:
    """Like `check`, for an object of a kind outside `KINDS`."""
    if ref.resource == CRDS:
        yield from _remaining(inquiry, ref, Ref(ref.name, "", "", ""))
    conditions = entries(obj.get("status"), "conditions")
    evidence = [str(x.get("message")) for x in conditions if x.get("type") == "Terminating"]
    for each in _finalizers(inquiry, ref, metadata_of(obj)):
        yield each._replace(evidence=evidence)


def _remaining(inquiry: Inquiry, ref: Ref, resource: Ref) -> Iterator[Cause]:
    """Yield the first object of a resource that holds up a CRD or a Namespace."""
    found = inquiry.snapshot.look_up(Lookup(resource, metadata_only=True))
    remaining = {each: metadata_of(found[each]) for each in sorted(found)}
    held = {each: meta for each, meta in remaining.items() if meta.deletion_timestamp}
    causes = (cause for each in held for cause in _finalizers(inquiry, each, held[each]))
    if cause := next((each for each in causes if each.unless is None), None):
        evidence = [f"{ref.title} remains until these are gone: {abbreviate(map(str, held))}."]
        yield cause._replace(evidence=evidence).through(ref)


def _finalizers(inquiry: Inquiry, ref: Ref, meta: ObjectMeta) -> Iterator[Cause]:
    """Yield the finalizers that block an object's deletion."""
    since = clamp_time(meta.deletion_timestamp)
    obj = inquiry.snapshot.find(ref)
    subject = inquiry.subject(obj) if isinstance(obj, Pod) else ref.title
    # A PV's other finalizers are not removed before its PVC is gone either.
    is_protected = (
        ref.kind == "PersistentVolume" and _DEPENDENCY_FINALIZERS.keys() & meta.finalizers
    )
    if not is_protected and (
        stuck := [name for name in meta.finalizers if name not in _DEPENDENCY_FINALIZERS]
    ):
        names = abbreviate(stuck)
        summary = f"{subject} is being deleted, but finalizer {names} has not been removed."
        step = steps.kubectl("Check that the finalizer's controller is running", "describe", ref)
        step += changes.remove_finalizer(ref, meta.finalizers.index(stuck[0]), stuck[0])
        yield Cause("StuckFinalizer", summary, (ref,), (), step, WARNING, since + CONTROLLER_GRACE)
    elif awaited := [
        _DEPENDENCY_FINALIZERS[name] for name in meta.finalizers if name in _DEPENDENCY_FINALIZERS
    ]:
        summary = f"{subject} is being deleted, and remains until {awaited[0]}."
        if isinstance(obj, PersistentVolumeClaim):  # its pods may have long grace periods
            users = inquiry.snapshot.pods_using(ref.namespace, ref.name)
            since = max([since, *(clamp_time(each.metadata.deletion_timestamp) for each in users)])
        step = steps.kubectl("Check what it is waiting for", "describe", ref)
        due = since + TERMINATION_GRACE
        yield Cause("Terminating", summary, (ref,), (), step, WARNING, due, unless=ref)
    elif inquiry.is_explaining:
        summary = f"{subject} is being deleted."
        due = inquiry.now + TERMINATION_GRACE
        yield Cause("Terminating", summary, (ref,), (), (), WARNING, due, unless=ref)


def _claim_in_use(inquiry: Inquiry, ref: Ref, meta: ObjectMeta) -> Iterator[Cause]:
    users = inquiry.snapshot.pods_using(ref.namespace, ref.name)
    if active_pods := [
        pod.metadata.name
        for pod in users
        if pod.metadata.deletion_timestamp is None and pod.spec.node_name
    ]:
        summary = f'PVC "{ref.name}" is being deleted, but remains while pods use it.'
        evidence = [f"It is used by {abbreviate(active_pods)}."]
        advice = (
            "Back up any data that you need first. The PVC is deleted, usually with its data,"
            " as soon as those pods are gone"
        )
        step = steps.kubectl(advice, "describe", ref)
        due = clamp_time(meta.deletion_timestamp) + CONTROLLER_GRACE
        yield Cause("PersistentVolumeClaimInUse", summary, (ref,), evidence, step, WARNING, due)


def _namespace(inquiry: Inquiry, namespace: Namespace) -> Iterator[Cause]:
    ref = Ref.of(namespace)
    since = clamp_time(namespace.metadata.deletion_timestamp)
    conditions = {
        each.type: each.message for each in namespace.status.conditions if each.status == "True"
    }
    evidence = [*conditions.values()]
    due = since + CONTROLLER_GRACE
    summary = f'Namespace "{ref.name}" is terminating'
    if "NamespaceDeletionDiscoveryFailure" in conditions:
        step = steps.get("Repair the unavailable APIService", "", "apiservices")
        step += steps.say("If its server is gone for good, delete it", harm="removes its API")
        summary += ", but its content cannot be listed because an API is unavailable."
        yield Cause("NamespaceStuck", summary, (ref,), evidence, step, WARNING, due)
        return
    for resource in _REMAINING.findall(conditions.get("NamespaceContentRemaining", "")):
        if resource not in BY_RESOURCE:  # those are examined anyway
            yield from _remaining(inquiry, ref, Ref(resource, "", ref.name, ""))
    if others := [each for each in namespace.spec.finalizers if each != "kubernetes"]:
        summary += f", but {abbreviate(others)} in its spec.finalizers has not been removed."
        step = steps.say("Check the controller that owns the finalizer")
        yield Cause("StuckFinalizer", summary, (ref,), evidence, step, WARNING, due)
    elif namespace.spec.finalizers:
        if "NamespaceFinalizersRemaining" not in conditions:
            due = since + TERMINATION_GRACE
        step = steps.kubectl("Check the remaining objects and their finalizers", "describe", ref)
        summary += ", and waits for its content to be deleted."
        yield Cause("NamespaceStuck", summary, (ref,), evidence, step, WARNING, due, unless=ref)
