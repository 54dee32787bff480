"""A StatefulSet's PVCs: created before their pod, and owned as the retention policy says.

Source: Kubernetes pkg/controller/statefulset (createPersistentVolumeClaims, isClaimOwnerUpToDate).
"""

from collections.abc import Iterator, Mapping, Sequence

from pybernetes.api.apps_v1 import StatefulSet
from pybernetes.api.core_v1 import PersistentVolumeClaim, Pod
from pybernetes.api.meta_v1 import OwnerReference
from pybernetes.machinery.resource import Json

from ..actions import Create, Object, Patch, RecordEvent, WriteEvents, tree_of
from ..ownership import controller_reference, controls
from .statefulset_identity import claim_name, desired_ordinals, pod_name

Claims = Mapping[str, PersistentVolumeClaim]
"""PVCs by name."""


def pvc_names(statefulset: StatefulSet, ordinal: int) -> list[str]:
    """Return the names of an ordinal's PVCs."""
    templates = statefulset.spec.volume_claim_templates
    return [claim_name(statefulset, template.metadata.name, ordinal) for template in templates]


def create_missing(statefulset: StatefulSet, ordinal: int, existing: Claims) -> list[Create]:
    """Return the actions that create an ordinal's missing PVCs.

    Kubernetes: `createPersistentVolumeClaims`.
    """
    return [
        _create_claim(statefulset, ordinal, template)
        for template in statefulset.spec.volume_claim_templates
        if claim_name(statefulset, template.metadata.name, ordinal) not in existing
    ]


def are_terminating(statefulset: StatefulSet, ordinal: int, existing: Claims) -> bool:
    """Whether an ordinal's PVCs are being deleted with its old pod; a new pod must not use them.

    Kubernetes: `PodClaimIsStale`.
    """
    old_pod_name = pod_name(statefulset, ordinal)
    return any(
        pvc.metadata.deletion_timestamp is not None
        or any(_refers_to(ref, Pod, old_pod_name) for ref in pvc.metadata.owner_references)
        for name in pvc_names(statefulset, ordinal)
        if (pvc := existing.get(name)) is not None
    )


def report_terminating(
    statefulset: StatefulSet, ordinal: int, existing: Claims
) -> Iterator[RecordEvent]:
    """Yield an Event for each PVC that keeps an ordinal's pod from being created.

    A PVC that `whenScaled` deletes together with the old pod is expected, and gets none.

    Kubernetes: `createPersistentVolumeClaims`.
    """
    old_pod_name = pod_name(statefulset, ordinal)
    for name in pvc_names(statefulset, ordinal):
        pvc = existing.get(name)
        if pvc is None or pvc.metadata.deletion_timestamp is None:
            continue
        if not any(_refers_to(ref, Pod, old_pod_name) for ref in pvc.metadata.owner_references):
            error = f"pvc {name} is being deleted"
            message = _pod_failure_message(statefulset, ordinal, "Create", error)
            yield RecordEvent(statefulset, "Warning", "FailedCreate", message)


def sync_owners(
    statefulset: StatefulSet, ordinal: int, pod: Pod | None, existing: Claims
) -> Iterator[Patch | RecordEvent]:
    """Yield the actions that make the ownerReferences of a pod's PVCs match the retention policy.

    A PVC with another controller loses its references to the set and the pod. A PVC that refers to
    an earlier set or pod of the same name is left alone. `pod` is None if the pod was just created.

    Kubernetes: `UpdatePodClaimForRetentionPolicy`, `updateClaimOwnerRefForSetAndPod`.
    """
    desired_pvc_owner = _desired_owner(statefulset, ordinal, pod)
    current_uids = {obj.metadata.uid for obj in (statefulset, pod) if obj}
    for name in pvc_names(statefulset, ordinal):
        if name not in existing:
            continue
        pvc = existing[name]
        refs = pvc.metadata.owner_references
        set_or_pod_refs = [
            ref
            for ref in refs
            if _refers_to(ref, StatefulSet, statefulset.metadata.name)
            or _refers_to(ref, Pod, pod_name(statefulset, ordinal))
        ]
        other_refs = [ref for ref in refs if ref not in set_or_pod_refs]
        if any(ref.uid not in current_uids for ref in set_or_pod_refs):
            continue
        has_conflict = desired_pvc_owner is not None and any(ref.controller for ref in other_refs)
        is_pod_new = pod is None or pod.status.phase in ("", "Pending")
        # Every reconcile finds the same conflict. To avoid repeating the event, report it only when
        # the reference to the set or pod is removed, or while the pod is starting.
        if has_conflict and (set_or_pod_refs or is_pod_new):
            yield _conflict_event(statefulset, name)
        new_pvc_owner = None if has_conflict else desired_pvc_owner
        if _is_owned_by(new_pvc_owner, set_or_pod_refs):
            continue
        new_refs = [tree_of(ref) for ref in other_refs]
        if new_pvc_owner is not None:
            new_refs.append(controller_reference(new_pvc_owner))
        error = f"could not update claim {name} for delete policy ownerRefs: {{error}}"
        failure = _pod_failure_message(statefulset, ordinal, "Update", error)
        events = WriteEvents(
            statefulset, reason="", message="", reason_failed="FailedUpdate", message_failed=failure
        )
        yield Patch(pvc, {"metadata": {"ownerReferences": new_refs or None}}, events=events)


def are_to_be_released(statefulset: StatefulSet, ordinal: int, existing: Claims) -> bool:
    """Whether the set still owns an ordinal's PVCs, although `whenDeleted` retains them."""
    policy = statefulset.spec.persistent_volume_claim_retention_policy
    return (policy is None or policy.when_deleted != "Delete") and any(
        controls(statefulset, existing[name])
        for name in pvc_names(statefulset, ordinal)
        if name in existing
    )


def _desired_owner(statefulset: StatefulSet, ordinal: int, pod: Pod | None) -> Object | None:
    """Return the object that should own a pod's PVCs; None if they are retained."""
    policy = statefulset.spec.persistent_volume_claim_retention_policy
    if policy is None:
        return None
    if policy.when_scaled == "Delete" and ordinal not in desired_ordinals(statefulset):
        return pod
    return statefulset if policy.when_deleted == "Delete" else None


def _is_owned_by(desired_owner: Object | None, set_or_pod_refs: Sequence[OwnerReference]) -> bool:
    """Whether the references to the set and the pod name just `desired_owner`, as controller.

    Kubernetes: `isClaimOwnerUpToDate`, `ClaimsMatchRetentionPolicy`.
    """
    expected = [] if desired_owner is None else [(desired_owner.metadata.uid, True)]
    return [(ref.uid, bool(ref.controller)) for ref in set_or_pod_refs] == expected


def _pod_failure_message(statefulset: StatefulSet, ordinal: int, verb: str, error: str) -> str:
    """Return the message for a PVC's error, which Kubernetes reports as its pod's."""
    where = f"in StatefulSet {statefulset.metadata.name}"
    return f"{verb} Pod {pod_name(statefulset, ordinal)} {where} failed error: {error}"


def _conflict_event(statefulset: StatefulSet, pvc_name: str) -> RecordEvent:
    return RecordEvent(
        statefulset,
        "Warning",
        "ConflictingController",
        f"PersistentVolumeClaim {pvc_name} has a conflicting OwnerReference that acts as a manging "
        "controller, the retention policy is ignored for this claim",  # the typo is upstream's
    )


def _refers_to(ref: OwnerReference, kind: type[Object], name: str) -> bool:
    """Whether a reference matches this kind and name, regardless of its uid."""
    resource = kind.resource
    return (ref.api_version, ref.kind, ref.name) == (resource.api_version, resource.kind, name)


def _create_claim(
    statefulset: StatefulSet, ordinal: int, template: PersistentVolumeClaim
) -> Create:
    name = claim_name(statefulset, template.metadata.name, ordinal)
    selector = statefulset.spec.selector.match_labels if statefulset.spec.selector else {}
    metadata: Json = {
        "name": name,
        "namespace": statefulset.metadata.namespace,
        "labels": {**template.metadata.labels, **selector},
        "annotations": dict(template.metadata.annotations),
    }
    name_of_pod = pod_name(statefulset, ordinal)
    where = f"in StatefulSet {statefulset.metadata.name}"
    events = WriteEvents(
        about=statefulset,
        reason="SuccessfulCreate",
        message=f"Create Claim {name} Pod {name_of_pod} {where} success",
        reason_failed="FailedCreate",
        message_failed=f"Create Claim {name} for Pod {name_of_pod} {where} failed error: {{error}}",
    )
    tree = {"metadata": metadata, "spec": tree_of(template.spec)}
    return Create(PersistentVolumeClaim, tree, events)
