"""Mirror pods: the API objects that represent a node's static pods. Pure.

Source: kubelet, pkg/kubelet/pod/mirror_client.go.
"""

import msgspec

from pybernetes.api.core_v1 import Node, Pod
from pybernetes.machinery import well_known
from pybernetes.machinery.resource import Json

SOURCE = "kubernetes.io/config.source"
HASH = "kubernetes.io/config.hash"


def mirror_of(pod: Pod, node: Node) -> Json:
    """Return the mirror pod of a static pod.

    Kubernetes: `CreateMirrorPod`.
    """
    tree: Json = msgspec.to_builtins(pod)
    meta = pod.metadata
    owner = {"apiVersion": "v1", "kind": "Node", "name": node.metadata.name, "controller": True}
    tree["metadata"] = {
        "name": meta.name,
        "namespace": meta.namespace,
        "labels": meta.labels,
        "annotations": meta.annotations | {well_known.MIRROR_POD: meta.uid},
        "ownerReferences": [owner | {"uid": node.metadata.uid}],
    }
    del tree["status"]
    return tree


def is_mirror(pod: Pod) -> bool:
    return well_known.MIRROR_POD in pod.metadata.annotations


def is_static(pod: Pod) -> bool:
    """Return whether a pod comes from a manifest file on this node."""
    return HASH in pod.metadata.annotations and not is_mirror(pod)


def is_mirror_of(mirror: Pod, pod: Pod) -> bool:
    """Return whether a mirror pod matches the current version of a static pod.

    Kubernetes: `IsMirrorPodOf`.
    """
    is_live = mirror.metadata.deletion_timestamp is None
    return is_live and mirror.metadata.annotations.get(well_known.MIRROR_POD) == pod.metadata.uid
