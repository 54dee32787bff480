"""The rules of `pybernetes why` for PVCs that are missing, unbound or lost.

Some rules parse the messages of events, and rely on Kubernetes' wording of them.
"""

import json
from collections.abc import Iterator
from typing import Final

from pybernetes.api.core_v1 import PersistentVolume, PersistentVolumeClaim, Pod
from pybernetes.api.storage_v1 import StorageClass
from pybernetes.contracts import local_volumes
from pybernetes.machinery import well_known
from pybernetes.rules import volumes

from . import steps
from .findings import Ref
from .inquiry import (
    APPLY_GRACE,
    CONTROLLER_GRACE,
    Cause,
    Inquiry,
    abbreviate,
    creation_time,
    message_of,
)
from .snapshot import claims_of
from .steps import Steps

_FAILURE_REASONS: Final = ("ProvisioningFailed", "FailedBinding", "VolumeMismatch")


def check_pod(inquiry: Inquiry, pod: Pod) -> Iterator[Cause]:
    """Yield the faults of a pod's PVCs."""
    snapshot = inquiry.snapshot
    namespace = pod.metadata.namespace
    for name in claims_of(pod):
        if (pvc := snapshot.get(PersistentVolumeClaim, namespace, name)) is not None:
            yield from (cause.affecting(Ref.of(pod)) for cause in check(inquiry, pvc))
        elif snapshot.has_read(PersistentVolumeClaim, namespace):
            chain = (Ref.of(pod), Ref.to(PersistentVolumeClaim.resource, namespace, name))
            next_steps = steps.kubectl_get("Create the PVC, or correct claimName", namespace, "pvc")
            summary = f'PVC "{name}" does not exist.'
            report_after = creation_time(pod) + APPLY_GRACE
            yield Cause(
                reason="PersistentVolumeClaimNotFound",
                summary=summary,
                chain=chain,
                next_steps=next_steps,
                report_after=report_after,
            )


def check(inquiry: Inquiry, pvc: PersistentVolumeClaim) -> list[Cause]:
    """Return why a PVC is not bound. One that waits for its first consumer is healthy."""
    if pvc.status.phase == "Bound":
        return []
    return inquiry.cached(Ref.of(pvc), lambda: [*_check_unbound(inquiry, pvc)])


def _check_unbound(inquiry: Inquiry, pvc: PersistentVolumeClaim) -> Iterator[Cause]:
    snapshot = inquiry.snapshot
    ref = Ref.of(pvc)
    report_after = creation_time(pvc) + APPLY_GRACE
    volume = pvc.spec.volume_name
    volume_ref = Ref.to(PersistentVolume.resource, "", volume)
    class_name = volumes.class_of(pvc)
    if pvc.status.phase == "Lost":
        summary = f'PVC "{ref.name}" has lost its PersistentVolume "{volume}".'
        next_steps = steps.kubectl("Restore the PersistentVolume", "describe", ref)
        next_steps += _advise_recreating(ref, "for a new, empty volume")
        yield Cause(reason="ClaimLost", summary=summary, chain=(ref,), next_steps=next_steps)
    elif volume and snapshot.is_known_missing(volume_ref):
        chain = (ref, volume_ref)
        summary = f'PersistentVolume "{volume}" does not exist.'
        next_steps = steps.advise("Create the PersistentVolume") + _advise_recreating(
            ref, "without volumeName"
        )
        yield Cause(
            reason="PersistentVolumeNotFound",
            summary=summary,
            chain=chain,
            next_steps=next_steps,
            report_after=report_after,
        )
    elif not volume and class_name and _lacks_class(inquiry, pvc, class_name):
        chain = (ref, Ref.to(StorageClass.resource, "", class_name))
        class_names = abbreviate(
            storage_class.metadata.name for storage_class in snapshot.list(StorageClass)
        )
        evidence = [f"Existing StorageClasses: {class_names}."] if class_names else []
        summary = f'StorageClass "{class_name}" does not exist.'
        advice = "Create the class, for example with local volumes"
        next_steps = steps.kubectl_create(advice, "", manifest=_local_class_manifest(class_name))
        next_steps += _advise_recreating(
            ref, "and any StatefulSet that made it with another storageClassName"
        )
        yield Cause(
            reason="StorageClassNotFound",
            summary=summary,
            chain=chain,
            evidence=evidence,
            next_steps=next_steps,
            report_after=report_after,
        )
    else:
        yield from _check_pending(inquiry, pvc, snapshot.get(StorageClass, "", class_name))


def _advise_recreating(pvc: Ref, how: str) -> Steps:
    """Return the advice "Recreate the PVC ...", completed by `how`, with a warning of its harm."""
    harm = "means deleting it and the pods that use it"
    return steps.advise(f"Recreate the PVC {how}", target=pvc, harm=harm)


def _local_class_manifest(name: str) -> str:
    """Return a StorageClass of the built-in provisioner."""
    manifest = {
        "apiVersion": "storage.k8s.io/v1",
        "kind": "StorageClass",
        "metadata": {"name": name},
        "provisioner": local_volumes.PROVISIONER,
        "volumeBindingMode": volumes.WAIT_FOR_FIRST_CONSUMER,
    }
    return json.dumps(manifest)


def _lacks_class(inquiry: Inquiry, pvc: PersistentVolumeClaim, name: str) -> bool:
    """Return whether a PVC's StorageClass is missing. If classes were not read, events decide."""
    if inquiry.snapshot.has_read(StorageClass):
        return inquiry.snapshot.is_known_missing(Ref.to(StorageClass.resource, "", name))
    newest = inquiry.warning_events(pvc, *_FAILURE_REASONS)[:1]
    return any(event.message.endswith(f'"{name}" not found') for event in newest)


def _check_pending(
    inquiry: Inquiry, pvc: PersistentVolumeClaim, storage_class: StorageClass | None
) -> Iterator[Cause]:
    """Yield why a PVC is Pending, if neither its PV nor its StorageClass is missing."""
    ref = Ref.of(pvc)
    class_name = volumes.class_of(pvc)
    since = creation_time(pvc)
    messages = map(message_of, inquiry.warning_events(pvc, *_FAILURE_REASONS))
    # An event about a missing StorageClass is outdated here, since the caller has ruled that out.
    failures = [message for message in messages if not message.startswith("storageclass.")]
    may_wait_for_consumer = storage_class is None or volumes.waits_for_consumer(pvc, storage_class)
    if class_name and may_wait_for_consumer and not pvc.spec.volume_name:
        users = inquiry.snapshot.pods_using(ref.namespace, ref.name)
        # Binding has begun if the scheduler selected a node, or if it failed for a PVC that pods
        # use. Until then, Pending is normal.
        has_consumer = volumes.SELECTED_NODE in pvc.metadata.annotations or (failures and users)
        if not has_consumer:
            return
        # Provisioning could not begin before the first pod was created.
        since = max(since, min(map(creation_time, users), default=since))
    next_steps = steps.kubectl("Check the PVC's events", "describe", ref)
    if failures or pvc.spec.volume_name:
        explanation = "its volume cannot be provisioned or bound"
    elif not class_name:
        explanation = "it has no StorageClass, and no PersistentVolume matches it"
        next_steps = steps.advise("Create a matching PersistentVolume")
        next_steps += _advise_recreating(ref, "with a storageClassName")
    elif storage_class is not None and storage_class.provisioner != well_known.NO_PROVISIONER:
        explanation = f'provisioner "{storage_class.provisioner}" has not created its volume'
        next_steps = steps.kubectl("Check that the provisioner is running", "describe", ref)
    else:
        explanation = f'it has no volume of StorageClass "{class_name}" yet'
    summary = f'PVC "{ref.name}" is not bound: {explanation}.'
    report_after = since + CONTROLLER_GRACE
    yield Cause(
        reason="UnboundPersistentVolumeClaim",
        summary=summary,
        chain=(ref,),
        evidence=failures[:1],
        next_steps=next_steps,
        report_after=report_after,
    )
