"""Dynamic provisioning: creates a local directory PV, or leaves a PVC to an external provisioner.

A node publishes its volume root in an annotation. It creates the directory when a pod first mounts
it, and removes it when the PV is deleted; the PV's finalizer waits for that.

Source: Kubernetes pkg/controller/volume/persistentvolume/pv_controller.go (provisionClaim…) and the
external-provisioner sidecar, which defines these annotations and the finalizer.
"""

import hashlib
from collections.abc import Iterator, Sequence

from pybernetes.api.core_v1 import Node, PersistentVolume, PersistentVolumeClaim
from pybernetes.api.storage_v1 import StorageClass
from pybernetes.contracts import local_volumes
from pybernetes.machinery import well_known
from pybernetes.machinery.conditions import is_ready
from pybernetes.machinery.resource import Json
from pybernetes.rules import volumes

from ..actions import Action, Create, Patch, RecordEvent, WriteEvents
from . import sources
from .binding import reference

_PROVISIONER_ANNOTATIONS = (
    "volume.beta.kubernetes.io/storage-provisioner",
    "volume.kubernetes.io/storage-provisioner",
)
"""PVC annotations that name the provisioner."""
_FAILED = "ProvisioningFailed"


def provision(
    claim: PersistentVolumeClaim,
    storage_class: StorageClass | None,
    nodes: Sequence[Node],
    source: PersistentVolumeClaim | PersistentVolume | None,
) -> Iterator[Action]:
    """Create a PV, hand the PVC to an external provisioner, or record a failure Event.

    `source` is what to copy into the new volume; see `sources`. `nodes` are the candidates: the
    source's node, or else the node that the scheduler has selected, or else all usable nodes.

    Kubernetes: `provisionClaim`, `provisionClaimOperationExternal`.
    """
    if storage_class is None:
        name = volumes.class_of(claim)
        text = f'storageclass.storage.k8s.io "{name}" not found'
        yield RecordEvent(claim, "Warning", _FAILED, text)
        return
    provisioner = storage_class.provisioner
    if provisioner.startswith("kubernetes.io/"):
        text = f"no volume plugin matched name: {provisioner}"
        yield RecordEvent(claim, "Warning", _FAILED, text)
        return
    if any(claim.metadata.annotations.get(key) != provisioner for key in _PROVISIONER_ANNOTATIONS):
        yield Patch(
            claim,
            {"metadata": {"annotations": dict.fromkeys(_PROVISIONER_ANNOTATIONS, provisioner)}},
        )
    if provisioner != local_volumes.PROVISIONER:
        yield _external_provisioning_event(claim, provisioner)
    elif reason := _unsupported_reason(claim, storage_class) or sources.error(claim, source):
        text = f'failed to provision volume with StorageClass "{storage_class.metadata.name}"'
        yield RecordEvent(claim, "Warning", _FAILED, f"{text}: {reason}")
    elif isinstance(source, PersistentVolume):
        yield _provision_copy(claim, storage_class, nodes, source)
    else:
        yield from _provision_local(claim, storage_class, nodes)


def _provision_local(
    claim: PersistentVolumeClaim, storage_class: StorageClass, nodes: Sequence[Node]
) -> Iterator[Action]:
    """Create a PV on one of the nodes; if none is usable, have the scheduler select again.

    Kubernetes: `provisionClaimOperation`, `rescheduleProvisioning`.
    """
    usable = _nodes_for_class(nodes, storage_class)
    if not usable:
        selected_node = claim.metadata.annotations.get(volumes.SELECTED_NODE)
        text = (
            f'node "{selected_node}" does not provide local volumes'
            if selected_node
            else "no node provides local volumes"
        )
        yield RecordEvent(claim, "Warning", _FAILED, f"failed to provision volume: {text}")
        if selected_node:
            yield Patch(claim, {"metadata": {"annotations": {volumes.SELECTED_NODE: None}}})
        return
    node = min(usable, key=lambda candidate: _spread_key(claim, candidate))
    tree = _new_local_pv(claim, storage_class, node)
    name = tree["metadata"]["name"]
    provisioner = storage_class.provisioner
    message = f"Successfully provisioned volume {name} using {provisioner}"
    yield _create_pv(claim, tree, "ProvisioningSucceeded", message)


def _provision_copy(
    claim: PersistentVolumeClaim,
    storage_class: StorageClass,
    nodes: Sequence[Node],
    source: PersistentVolume,
) -> Action:
    """Create a PV on the source's node, whose agent copies the data."""
    node_name = source.metadata.labels[local_volumes.NODE]
    if not (usable := _nodes_for_class(nodes, storage_class)):
        text = (
            f'the data source is on node "{node_name}", '
            "which is missing or not in allowedTopologies"
        )
        return RecordEvent(claim, "Warning", _FAILED, f"failed to provision volume: {text}")
    tree = _new_local_pv(claim, storage_class, usable[0])
    tree["metadata"]["annotations"][local_volumes.COPY_FROM] = source.metadata.name
    text = f"Copying volume {source.metadata.name} to {{name}} on node {node_name}"
    return _create_pv(claim, tree, "Provisioning", text)


def _nodes_for_class(nodes: Sequence[Node], storage_class: StorageClass) -> list[Node]:
    return [
        node
        for node in nodes
        if local_volumes.ROOT in node.metadata.annotations
        and volumes.is_allowed(storage_class.allowed_topologies, node.metadata.labels)
    ]


def _create_pv(claim: PersistentVolumeClaim, tree: Json, reason: str, message: str) -> Create:
    """Return the action that creates a PV and records the outcome as an Event of the PVC."""
    failed = f"Error creating provisioned PV object for claim {_namespaced_name(claim)}: {{error}}"
    return Create(
        PersistentVolume,
        tree,
        WriteEvents(
            about=claim,
            reason=reason,
            message=message,
            reason_failed=_FAILED,
            message_failed=failed,
        ),
    )


def _new_local_pv(claim: PersistentVolumeClaim, storage_class: StorageClass, node: Node) -> Json:
    """Return a PV that is pre-bound to the PVC."""
    meta = claim.metadata
    spec = claim.spec
    name = f"pvc-{meta.uid}"
    return {
        "metadata": {
            "name": name,
            "labels": {local_volumes.NODE: node.metadata.name},
            "annotations": {
                volumes.BOUND_BY_CONTROLLER: "yes",
                volumes.PROVISIONED_BY: storage_class.provisioner,
            },
            "finalizers": [local_volumes.FINALIZER],
        },
        "spec": {
            "capacity": {"storage": spec.resources.requests["storage"]},
            "accessModes": list(spec.access_modes),
            "volumeMode": spec.volume_mode or "Filesystem",
            "storageClassName": storage_class.metadata.name,
            "persistentVolumeReclaimPolicy": storage_class.reclaim_policy or "Delete",
            "claimRef": reference(claim),
            **local_source(name, node),
        },
    }


def local_source(name: str, node: Node) -> Json:
    """Return the fields of a PV's spec that say where its directory is."""
    hostname = node.metadata.labels.get(well_known.HOSTNAME, node.metadata.name)
    node_requirement = {"key": well_known.HOSTNAME, "operator": "In", "values": [hostname]}
    return {
        "local": {"path": f"{node.metadata.annotations[local_volumes.ROOT]}/{name}"},
        "nodeAffinity": {
            "required": {"nodeSelectorTerms": [{"matchExpressions": [node_requirement]}]}
        },
    }


def _unsupported_reason(claim: PersistentVolumeClaim, storage_class: StorageClass) -> str:
    """Return why a local directory cannot satisfy the PVC; empty if it can."""
    if claim.spec.volume_mode == "Block":
        return "block volumes are not supported by the provisioner"
    if claim.spec.selector is not None:
        return "claim Selector is not supported"
    if claim.spec.volume_attributes_class_name:  # only a CSI PV can have one, and so match
        return "VolumeAttributesClasses are not supported by the provisioner"
    if storage_class.mount_options:
        return "mount options are not supported by the provisioner"
    return ""


def _external_provisioning_event(claim: PersistentVolumeClaim, provisioner: str) -> RecordEvent:
    text = (
        f"Waiting for a volume to be created either by the external provisioner '{provisioner}' or"
        " manually by the system administrator. If volume creation is delayed, please verify that"
        " the provisioner is running and correctly registered."
    )
    return RecordEvent(claim, "Normal", "ExternalProvisioning", text)


def _spread_key(claim: PersistentVolumeClaim, node: Node) -> bytes:
    """Return a sort key for nodes that varies between PVCs but is stable for each."""
    return hashlib.sha256(f"{claim.metadata.uid}/{node.metadata.name}".encode()).digest()


def _namespaced_name(claim: PersistentVolumeClaim) -> str:
    return f"{claim.metadata.namespace}/{claim.metadata.name}"


def is_usable(node: Node) -> bool:
    """Whether a new volume may be placed on a node that no pod has selected."""
    return is_ready(node) and not node.spec.unschedulable


def may_offer_more(old: Node | None, new: Node) -> bool:
    """Whether a node's change may let it take a PVC that found no node before."""
    if old is None or not is_usable(old):
        return is_usable(new)
    before = old.metadata
    after = new.metadata
    return (before.labels, before.annotations) != (after.labels, after.annotations)
