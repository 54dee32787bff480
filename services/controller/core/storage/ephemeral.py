"""Creates a PVC for each generic ephemeral volume. The pod owns the PVC, so both go together.

Source: Kubernetes pkg/controller/volume/ephemeral.
"""

from collections.abc import Iterator, Mapping

from pybernetes.api.core_v1 import PersistentVolumeClaim, Pod, Volume
from pybernetes.machinery.resource import Json
from pybernetes.primitives.dataclass import dataclass
from pybernetes.rules import volumes

from ..actions import Action, Create, RecordEvent, WriteEvents, tree_of
from ..ownership import controller_of, controller_reference


@dataclass(frozen=True, slots=True)
class Observed:
    """The inputs of one reconcile."""

    pod: Pod
    claims: Mapping[str, PersistentVolumeClaim]
    """By name, the existing PVCs that are named `<pod>-<volume>` after an ephemeral volume."""


def reconcile(observed: Observed) -> Iterator[Action]:
    """Create the missing PVCs. Kubernetes: `syncHandler`, `handleVolume`."""
    pod = observed.pod
    if pod.metadata.deletion_timestamp is not None:
        return
    for volume in pod.spec.volumes:
        if volume.ephemeral is None:
            continue
        name = volumes.claim_name(pod, volume)
        text = f"ephemeral volume {volume.name}"
        pvc = observed.claims.get(name)
        if pvc is None:
            failed = f"{text}: create PVC {name}: {{error}}"
            # Only a failure gets an Event.
            events = WriteEvents(
                pod, reason="", message="", reason_failed="FailedBinding", message_failed=failed
            )
            yield Create(PersistentVolumeClaim, _claim(pod, volume, name), events)
            continue
        owner = controller_of(pvc.metadata)
        if owner is None or owner.uid != pod.metadata.uid:
            namespace = pod.metadata.namespace
            error = (
                f"PVC {namespace}/{name} was not created for pod {namespace}/{pod.metadata.name}"
            )
            text = f"{text}: {error} (pod is not owner)"
            yield RecordEvent(pod, "Warning", "FailedBinding", text)


def _claim(pod: Pod, volume: Volume, name: str) -> Json:
    template = volume.ephemeral.volume_claim_template if volume.ephemeral is not None else None
    assert template is not None  # guaranteed by API validation
    meta: Json = {
        "name": name,
        "namespace": pod.metadata.namespace,
        "labels": dict(template.metadata.labels),
        "annotations": dict(template.metadata.annotations),
        "ownerReferences": [controller_reference(pod)],
    }
    return {
        "metadata": {key: value for key, value in meta.items() if value},
        "spec": tree_of(template.spec),
    }
