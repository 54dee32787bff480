"""The names of a StatefulSet's pods, and how each pod is built.

Source: Kubernetes pkg/controller/statefulset/stateful_set_utils.go.
"""

from datetime import datetime

from pybernetes.api.apps_v1 import StatefulSet
from pybernetes.api.core_v1 import Pod, PodTemplateSpec
from pybernetes.machinery import well_known
from pybernetes.machinery.resource import Json
from pybernetes.primitives.dataclass import dataclass

from .. import pods
from ..actions import tree_of
from ..ownership import controller_reference
from . import history


@dataclass(frozen=True, slots=True)
class Version:
    """A pod template, and the name of its ControllerRevision."""

    name: str
    template: PodTemplateSpec


def desired_ordinals(owner: StatefulSet) -> range:
    """Return the ordinals that should have a pod.

    Kubernetes: `getStartOrdinal`, `getEndOrdinal`.
    """
    start = owner.spec.ordinals.start if owner.spec.ordinals else 0
    return range(start, start + (1 if owner.spec.replicas is None else owner.spec.replicas))


def pod_name(owner: StatefulSet, ordinal: int) -> str:
    return f"{owner.metadata.name}-{ordinal}"


def ordinal_of(owner: StatefulSet, name: str) -> int | None:
    """Return the ordinal in a pod's name; None if the name does not belong to the set.

    Kubernetes: `getParentNameAndOrdinal`.
    """
    _, _, digits = name.rpartition("-")
    if not digits.isdecimal() or name != pod_name(owner, int(digits)):
        return None
    return int(digits)


def version_of(pod: Pod) -> str:
    """Return the name of the revision that a pod was created from. Kubernetes: `getPodRevision`."""
    return pod.metadata.labels.get(history.POD_HASH, "")


def labels(owner: StatefulSet, ordinal: int) -> dict[str, str]:
    """Return the pod-name and pod-index labels of an ordinal."""
    return {well_known.POD_NAME: pod_name(owner, ordinal), well_known.POD_INDEX: str(ordinal)}


def new_pod(owner: StatefulSet, ordinal: int, version: Version) -> Json:
    """Build an ordinal's pod from the template, with its name, hostname and PVCs.

    Kubernetes: `newStatefulSetPod`, `initIdentity`, `updateStorage`.
    """
    template = version.template
    name = pod_name(owner, ordinal)
    spec: Json = tree_of(template.spec) | {"hostname": name}
    spec.pop("subdomain", None)
    if owner.spec.service_name:
        spec["subdomain"] = owner.spec.service_name
    claimed = {pvc_template.metadata.name for pvc_template in owner.spec.volume_claim_templates}
    if claimed:
        others = [volume for volume in spec.get("volumes", ()) if volume["name"] not in claimed]
        spec["volumes"] = [*_claimed_volumes(owner, ordinal), *others]
    metadata: Json = {
        "name": name,
        "generateName": f"{owner.metadata.name}-",
        "namespace": owner.metadata.namespace,
        "labels": {
            **template.metadata.labels,
            **labels(owner, ordinal),
            history.POD_HASH: version.name,
        },
        "annotations": dict(template.metadata.annotations),
        "finalizers": list(template.metadata.finalizers),
        "ownerReferences": [controller_reference(owner)],
    }
    return {"metadata": {key: value for key, value in metadata.items() if value}, "spec": spec}


def claim_name(owner: StatefulSet, template: str, ordinal: int) -> str:
    """Return the name of an ordinal's PVC for a volumeClaimTemplate.

    Kubernetes: `getPersistentVolumeClaimName`.
    """
    return f"{template}-{pod_name(owner, ordinal)}"


def is_terminating(pod: Pod) -> bool:
    return pod.metadata.deletion_timestamp is not None


def available_at(owner: StatefulSet, pod: Pod) -> datetime | None:
    """Return when a pod counts as available, if it stays ready; None if it is not ready.

    Kubernetes: `isRunningAndAvailable`.
    """
    if pod.status.phase != "Running":
        return None
    return pods.available_at(pod, owner.spec.min_ready_seconds)


def _claimed_volumes(owner: StatefulSet, ordinal: int) -> list[Json]:
    return [
        {
            "name": pvc_template.metadata.name,
            "persistentVolumeClaim": {
                "claimName": claim_name(owner, pvc_template.metadata.name, ordinal)
            },
        }
        for pvc_template in owner.spec.volume_claim_templates
    ]
