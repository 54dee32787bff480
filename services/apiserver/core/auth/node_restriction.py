"""NodeRestriction rules: a node may write only its own objects, and pods only as a kubelet must.

Each rule returns the reason for denial, or None. Source: Kubernetes
plugin/pkg/admission/noderestriction.
"""

import base64
from collections.abc import Callable, Mapping
from typing import Any, Final

from pybernetes.contracts import local_volumes
from pybernetes.machinery import well_known
from pybernetes.machinery.resource import Json
from pybernetes.primitives.dataclass import dataclass
from pybernetes.rules import node_labels

from .. import trees
from ..rules import certificate_rules
from . import pod_references
from .pod_references import ACCOUNTS, CONFIG_MAPS, SECRETS

LEASE_NAMESPACE: Final = "kube-node-lease"
_AUDIENCE: Final = "serviceAccountToken.audience"
_KUBELET_SIGNERS: Final = (well_known.KUBELET_CLIENT_SIGNER, well_known.KUBELET_SERVING_SIGNER)
_SELF_CONTAINED_VOLUMES: Final = frozenset(
    {"downwardAPI", "emptyDir", "hostPath", "image", "iscsi", "nfs", "fc", "gitRepo", "rbd"}
    | {"awsElasticBlockStore", "azureDisk", "cephfs", "cinder", "flexVolume", "flocker"}
    | {"gcePersistentDisk", "photonPersistentDisk", "portworxVolume", "quobyte", "scaleIO"}
    | {"storageos", "vsphereVolume"}
)
"""Volume types that reference no other API object."""


@dataclass(frozen=True, slots=True)
class NodeWrite:
    """A write request by a node."""

    node: str
    verb: str
    name: str
    namespace: str
    new: Json | None
    old: Json | None
    pod: Json | None = None
    """The pod that a deletion, an eviction, or a token or certificate request refers to."""
    uid: str = ""
    """The UID of the Node object."""


def pod(write: NodeWrite) -> str | None:
    """Allow a node to create only its own mirror pods, and delete only its own pods."""
    subject = f'node "{write.node}"'
    if write.verb == "delete":
        if trees.text_at(write.old or write.pod, "spec.nodeName") != write.node:
            return f"{subject} can only delete pods with spec.nodeName set to itself"
        return None
    if write.verb != "create":
        operation = write.verb.upper()
        return (
            f'unexpected operation "{operation}", {subject} can only create and delete mirror pods'
        )
    new = write.new or {}
    if well_known.MIRROR_POD not in trees.annotations_of(new):
        return (
            f'pod does not have "{well_known.MIRROR_POD}" annotation, '
            f"{subject} can only create mirror pods"
        )
    if trees.text_at(new, "spec.nodeName") != write.node:
        return f"{subject} can only create pods with spec.nodeName set to itself"
    if (fault := _check_owner(write, trees.list_at(new, "metadata.ownerReferences"))) is not None:
        return fault
    referenced = _referenced_resource(new)
    return f"{subject} can not create pods that reference {referenced}" if referenced else None


def pod_status(write: NodeWrite) -> str | None:
    """Allow a node to update the status of its own pods, except labels and claim statuses."""
    new = write.new or {}
    old = write.old or {}
    subject = f'node "{write.node}"'
    if trees.text_at(old, "spec.nodeName") != write.node:
        return f"{subject} can only update pod status for pods with spec.nodeName set to itself"
    if trees.labels_of(new) != trees.labels_of(old):
        return f"{subject} cannot update labels through pod status"
    for field, description in (
        ("resourceClaimStatuses", "resource claim statues"),  # the typo is Kubernetes'
        ("extendedResourceClaimStatus", "extended resource claim status"),
    ):
        if (trees.at(new, f"status.{field}") or None) != (trees.at(old, f"status.{field}") or None):
            return f"{subject} cannot update {description}"
    return None


def eviction(write: NodeWrite) -> str | None:
    """Allow a node to evict only its own pods."""
    if trees.text_at(write.pod, "spec.nodeName") == write.node:
        return None
    return f"node {write.node} can only evict pods with spec.nodeName set to itself"


def node(write: NodeWrite) -> str | None:
    """Allow a node to write only its own Node, except for protected fields and labels."""
    subject = f'node "{write.node}"'
    name = write.name or trees.name_of(write.new)
    if name != write.node:
        return f'{subject} is not allowed to modify node "{name}"'
    new = write.new or {}
    old = write.old
    if write.verb == "delete":
        return None
    config_source = trees.at(new, "spec.configSource")
    if old is None:  # the Node is being created
        if config_source is not None:
            return f"{subject} is not allowed to create pods with a non-nil configSource"
        if labels := _forbidden_labels(trees.labels_of(new), {}):
            return f"{subject} is not allowed to set the following labels: {labels}"
        return None
    if config_source is not None and config_source != trees.at(old, "spec.configSource"):
        return f"{subject} is not allowed to update configSource to a new non-nil configSource"
    if trees.list_at(new, "spec.taints") != trees.list_at(old, "spec.taints"):
        return f"{subject} is not allowed to modify taints"
    owners_path = "metadata.ownerReferences"
    if trees.list_at(new, owners_path) != trees.list_at(old, owners_path):
        return f"{subject} is not allowed to modify ownerReferences"
    if labels := _forbidden_labels(trees.labels_of(new), trees.labels_of(old)):
        return f"is not allowed to modify labels: {labels}"
    return None


def pvc_status(write: NodeWrite) -> str | None:
    """Allow a node to update only the resize fields of a PVC's status."""
    if _without_resize_status(write.new) == _without_resize_status(write.old):
        return None
    return (
        f'node "{write.node}" is not allowed to update fields other than status.quantity and '
        "status.conditions"
    )


def volume(write: NodeWrite) -> str | None:
    """Allow a node only to report that it has copied or deleted a local volume's directory.

    After a deletion, the node removes the PV's finalizer. After a copy, it removes the annotation
    COPY_FROM, or sets COPY_ERROR. It must never set COPY_FROM, which names the PV to copy.
    """
    new = _without_directory_state(write.new)
    old = _without_directory_state(write.old)
    new_source = trees.annotations_of(write.new).get(local_volumes.COPY_FROM)
    old_source = trees.annotations_of(write.old).get(local_volumes.COPY_FROM)
    if new == old and new_source in (None, old_source):
        return None
    text = f"remove the finalizer {local_volumes.FINALIZER}, and report the result of a copy"
    return f'node "{write.node}" may only {text}'


def token(write: NodeWrite) -> str | None:
    """Allow a node to request only ServiceAccount tokens that are bound to its own pods."""
    spec = trees.dict_at(write.new, "spec")
    bound_ref = spec.get("boundObjectRef") or {}
    is_pod = (bound_ref.get("apiVersion"), bound_ref.get("kind")) == ("v1", "Pod")
    if not is_pod or not bound_ref.get("name"):
        return "node requested token not bound to a pod"
    if not bound_ref.get("uid"):
        return "node requested token with a pod binding without a uid"
    pod_uid = trees.text_at(write.pod, "metadata.uid")
    if bound_ref["uid"] != pod_uid:
        return (
            f"the UID in the bound object reference ({bound_ref['uid']}) does not match the UID in "
            "record. The object might have been deleted and then recreated"
        )
    if trees.text_at(write.pod, "spec.nodeName") != write.node:
        return "node requested token bound to a pod scheduled on a different node"
    return None


def foreign_audience(write: NodeWrite) -> str | None:
    """Return the requested token audience, or None if a volume of the pod uses that audience.

    This is not a rule: the caller goes on to check whether the node may request the returned
    audience. Raises ValueError if the request has more than one audience.
    """
    audiences = trees.list_at(write.new, "spec.audiences")
    if len(audiences) > 1:
        raise ValueError("node may only request 0 or 1 audiences")
    audience = str(audiences[0]) if audiences else ""
    for pod_volume in trees.list_at(write.pod, "spec.volumes"):
        for source in trees.list_at(pod_volume, "projected.sources"):
            if "serviceAccountToken" in source and trees.text_at(source, _AUDIENCE) == audience:
                return None
    return audience


def lease(write: NodeWrite) -> str | None:
    """Allow a node to write only its own Lease."""
    if write.namespace != LEASE_NAMESPACE:
        return f'can only access leases in the "{LEASE_NAMESPACE}" system namespace'
    if (write.name or trees.name_of(write.new)) != write.node:
        return "can only access node lease with the same name as the requesting node"
    return None


def csi_node(write: NodeWrite) -> str | None:
    """Allow a node to write only its own CSINode."""
    if (write.name or trees.name_of(write.new)) == write.node:
        return None
    return "can only access CSINode with the same name as the requesting node"


def certificate_request(write: NodeWrite) -> str | None:
    """Allow a node to request kubelet certificates only in its own name."""
    if (
        write.verb != "create"
        or trees.text_at(write.new, "spec.signerName") not in _KUBELET_SIGNERS
    ):
        return None
    pem = base64.b64decode(trees.text_at(write.new, "spec.request"))
    user = f"system:node:{write.node}"
    if certificate_rules.subject_values(pem, "CN") == [user]:
        return None
    return f"can only create a node CSR with CN={user}"


def pod_certificate(write: NodeWrite) -> str | None:
    """Allow a node to create PodCertificateRequests only in its own name."""
    if write.verb != "create":
        return f"unexpected operation {write.verb.upper()}"
    if (name := trees.text_at(write.new, "spec.nodeName")) == write.node:
        return None
    return (
        f'PodCertificateRequest.Spec.NodeName="{name}", which is not the requesting node '
        f'"{write.node}"'
    )


def resource_slice(write: NodeWrite) -> str | None:
    """Allow a node to create and delete only its own ResourceSlices."""
    tree = write.new if write.verb == "create" else write.old
    if write.verb == "update" or trees.text_at(tree, "spec.nodeName") == write.node:
        return None
    return f"can only {write.verb} ResourceSlice with the same NodeName as the requesting node"


RULES: Final[Mapping[tuple[str, str, str], Callable[[NodeWrite], str | None]]] = {
    ("", "pods", ""): pod,
    ("", "pods", "status"): pod_status,
    ("", "pods", "eviction"): eviction,
    ("", "nodes", ""): node,
    ("", "nodes", "status"): node,
    ("", "persistentvolumes", ""): volume,
    ("", "persistentvolumeclaims", "status"): pvc_status,
    ("", "serviceaccounts", "token"): token,
    ("coordination.k8s.io", "leases", ""): lease,
    ("storage.k8s.io", "csinodes", ""): csi_node,
    ("resource.k8s.io", "resourceslices", ""): resource_slice,
    ("certificates.k8s.io", "certificatesigningrequests", ""): certificate_request,
    ("certificates.k8s.io", "podcertificaterequests", ""): pod_certificate,
    ("certificates.k8s.io", "podcertificaterequests", "status"): pod_certificate,
}
"""The NodeRestriction rules, keyed by API group, resource and subresource."""


def _check_owner(write: NodeWrite, owners: list[Json]) -> str | None:
    """Check that a mirror pod's only ownerReference is its node."""
    subject = f'node "{write.node}"'
    if len(owners) > 1:
        return f"{subject} can only create pods with a single owner reference set to itself"
    owner = owners[0] if owners else {}
    owner_key = (owner.get("apiVersion"), owner.get("kind"), owner.get("name"))
    if owner_key != ("v1", "Node", write.node):
        return f"{subject} can only create pods with an owner reference set to itself"
    if not owner.get("controller"):
        return f"{subject} can only create pods with a controller owner reference set to itself"
    if owner.get("blockOwnerDeletion"):
        return f"{subject} must not set blockOwnerDeletion on an owner reference"
    if owner.get("uid") != write.uid:
        return f"node {write.node} UID mismatch: expected {owner.get('uid')} got {write.uid}"
    return None


def _referenced_resource(new: Json) -> str:
    """Return the type of an API object that the pod references, or "" if there is none."""
    referenced = {resource for resource, name in pod_references.of_pod(new) if name}
    for resource in (ACCOUNTS, SECRETS, CONFIG_MAPS):
        if resource in referenced:
            return resource
    if trees.list_at(new, "spec.resourceClaims"):
        return "resourceclaims"
    for pod_volume in trees.list_at(new, "spec.volumes"):
        for kind in pod_volume.keys() - {"name"} - _SELF_CONTAINED_VOLUMES:
            match kind:
                case "persistentVolumeClaim":
                    return "persistentvolumeclaims"
                case "ephemeral":
                    return "persistentvolumeclaims (via ephemeral volumes)"
                case "csi":
                    return "csidrivers (via CSI volumes)"
                case "projected":
                    sources = trees.list_at(pod_volume, "projected.sources")
                    for key in ("clusterTrustBundle", "podCertificate"):
                        if any(key in source for source in sources):
                            return f"{key.lower()}s"  # the resource, such as "clustertrustbundles"
                    if any(source.keys() - {"downwardAPI"} for source in sources):
                        return "serviceaccounts (via projected volumes)"
                case _:
                    return "endpoints (via glusterFS volumes)"
    return ""


def _forbidden_labels(new: Mapping[str, str], old: Mapping[str, str]) -> str:
    """Return the changed labels that a node may not set, comma-separated; "" if there are none."""
    changed = (key for key in sorted({*new, *old}) if new.get(key) != old.get(key))
    return ", ".join(key for key in changed if not node_labels.is_settable_by_node(key))


def _without_resize_status(pvc: Json | None) -> Any:
    """Return a PVC without the status fields that a node sets during volume expansion."""
    pvc = pvc or {}
    metadata = trees.without(pvc.get("metadata") or {}, "managedFields", "resourceVersion")
    resize_fields = ("capacity", "conditions", "allocatedResources", "allocatedResourceStatuses")
    status = trees.without(pvc.get("status") or {}, *resize_fields)
    return {**pvc, "metadata": metadata, "status": status}


def _without_directory_state(obj: Json | None) -> Any:
    """Return a PV without the finalizer and annotations that its node may change."""
    obj = obj or {}
    metadata = trees.without(obj.get("metadata") or {}, "managedFields", "resourceVersion")
    finalizers = [
        name for name in metadata.get("finalizers") or () if name != local_volumes.FINALIZER
    ]
    annotations = trees.without(
        metadata.get("annotations") or {}, local_volumes.COPY_FROM, local_volumes.COPY_ERROR
    )
    return {**obj, "metadata": {**metadata, "finalizers": finalizers, "annotations": annotations}}
