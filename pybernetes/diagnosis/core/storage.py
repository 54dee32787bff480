"""PVCs that are missing, unbound or lost."""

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
from .inquiry import APPLY_GRACE, CONTROLLER_GRACE, Cause, Inquiry, abbreviate, created, message_of
from .snapshot import claims_of
from .steps import Steps

_FAILURES: Final = ("ProvisioningFailed", "FailedBinding", "VolumeMismatch")


def of_pod(inquiry: Inquiry, pod: Pod) -> Iterator[Cause]:
    """Yield the faults of a pod's PVCs."""
    snapshot = inquiry.snapshot
    namespace = pod.metadata.namespace
    for name in claims_of(pod):
        if (pvc := snapshot.get(PersistentVolumeClaim, namespace, name)) is not None:
            yield from (each.through(Ref.of(pod)) for each in check(inquiry, pvc))
        elif snapshot.has_read(PersistentVolumeClaim, namespace):
            chain = (Ref.of(pod), Ref.to(PersistentVolumeClaim.resource, namespace, name))
            step = steps.get("Create the PVC, or correct claimName", namespace, "pvc")
            summary = f'PVC "{name}" does not exist.'
            due = created(pod) + APPLY_GRACE
            yield Cause("PersistentVolumeClaimNotFound", summary, chain, (), step, due=due)


def check(inquiry: Inquiry, pvc: PersistentVolumeClaim) -> list[Cause]:
    """Return why a PVC is not bound. One that waits for its first consumer is healthy."""
    if pvc.status.phase == "Bound":
        return []
    return inquiry.once(Ref.of(pvc), lambda: [*_unbound(inquiry, pvc)])


def _unbound(inquiry: Inquiry, pvc: PersistentVolumeClaim) -> Iterator[Cause]:
    snapshot = inquiry.snapshot
    ref = Ref.of(pvc)
    due = created(pvc) + APPLY_GRACE
    volume = pvc.spec.volume_name
    class_name = volumes.class_of(pvc)
    if pvc.status.phase == "Lost":
        summary = f'PVC "{ref.name}" has lost its PersistentVolume "{volume}".'
        step = steps.kubectl("Restore the PersistentVolume", "describe", ref)
        step += _recreate(ref, "for a new, empty volume")
        yield Cause("ClaimLost", summary, (ref,), (), step)
    elif volume and snapshot.is_missing(PersistentVolume, "", volume):
        chain = (ref, Ref.to(PersistentVolume.resource, "", volume))
        summary = f'PersistentVolume "{volume}" does not exist.'
        step = steps.say("Create the PersistentVolume") + _recreate(ref, "without volumeName")
        yield Cause("PersistentVolumeNotFound", summary, chain, (), step, due=due)
    elif not volume and class_name and _lacks_class(inquiry, pvc, class_name):
        chain = (ref, Ref.to(StorageClass.resource, "", class_name))
        class_names = abbreviate(each.metadata.name for each in snapshot.list(StorageClass))
        evidence = [f"Existing StorageClasses: {class_names}."] if class_names else []
        summary = f'StorageClass "{class_name}" does not exist.'
        advice = "Create the class, for example with local volumes"
        step = steps.create(advice, "", manifest=_local_class(class_name))
        step += _recreate(ref, "and any StatefulSet that made it with another storageClassName")
        yield Cause("StorageClassNotFound", summary, chain, evidence, step, due=due)
    else:
        yield from _pending(inquiry, pvc, snapshot.get(StorageClass, "", class_name))


def _recreate(pvc: Ref, how: str) -> Steps:
    return steps.say(f"Recreate the PVC {how}", pvc, "means deleting it and the pods that use it")


def _local_class(name: str) -> str:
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
    if inquiry.snapshot.has_read(StorageClass):
        return inquiry.snapshot.is_missing(StorageClass, "", name)
    newest = inquiry.warnings(pvc, *_FAILURES)[:1]
    return any(each.message.endswith(f'"{name}" not found') for each in newest)


def _pending(
    inquiry: Inquiry, pvc: PersistentVolumeClaim, storage_class: StorageClass | None
) -> Iterator[Cause]:
    ref = Ref.of(pvc)
    class_name = volumes.class_of(pvc)
    since = created(pvc)
    failures = [message_of(each) for each in inquiry.warnings(pvc, *_FAILURES)]
    failures = [each for each in failures if not each.startswith("storageclass.")][:1]
    may_wait = storage_class is None or volumes.waits_for_consumer(pvc, storage_class)
    if class_name and may_wait and not pvc.spec.volume_name:
        users = inquiry.snapshot.pods_using(ref.namespace, ref.name)
        if not (volumes.SELECTED_NODE in pvc.metadata.annotations or (failures and users)):
            return
        since = max(since, min(map(created, users), default=since))
    step = steps.kubectl("Check the PVC's events", "describe", ref)
    if failures or pvc.spec.volume_name:
        reason = "its volume cannot be provisioned or bound"
    elif not class_name:
        reason = "it has no StorageClass, and no PersistentVolume matches it"
        step = steps.say("Create a matching PersistentVolume")
        step += _recreate(ref, "with a storageClassName")
    elif storage_class is not None and storage_class.provisioner != well_known.NO_PROVISIONER:
        reason = f'provisioner "{storage_class.provisioner}" has not created its volume'
        step = steps.kubectl("Check that the provisioner is running", "describe", ref)
    else:
        reason = f'it has no volume of StorageClass "{class_name}" yet'
    summary = f'PVC "{ref.name}" is not bound: {reason}.'
    due = since + CONTROLLER_GRACE
    yield Cause("UnboundPersistentVolumeClaim", summary, (ref,), failures, step, due=due)
