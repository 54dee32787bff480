"""Mirror pods: the API objects that represent a node's static pods. Pure.

Source: kubelet, pkg/kubelet/pod/mirror_client.go.
"""

import msgspec

from pybernetes.api.core_v1 import Node, Pod
from pybernetes.machinery.resource import Json

SOURCE, HASH = "kubernetes.io/config.source", "kubernetes.io/config.hash"
MIRROR = "kubernetes.io/config.mirror"


def mirror_of(pod: Pod, node: Node) -> Json:
    """Return the object by which the API knows a static pod."""
    tree: Json = msgspec.to_builtins(pod)
    meta = pod.metadata
    owner = {"apiVersion": "v1", "kind": "Node", "name": node.metadata.name, "controller": True}
    tree["metadata"] = {
        "name": meta.name,
        "namespace": meta.namespace,
        "labels": meta.labels,
        "annotations": meta.annotations | {MIRROR: meta.uid},
        "ownerReferences": [owner | {"uid": node.metadata.uid}],
    }
    del tree["status"]
    return tree


def is_mirror(pod: Pod) -> bool:
    """Whether a pod of the API only tells of a static one."""
    return MIRROR in pod.metadata.annotations


def is_static(pod: Pod) -> bool:
    """Whether a pod comes from a file of this node."""
    return HASH in pod.metadata.annotations and not is_mirror(pod)


def mirrors(mirror: Pod, pod: Pod) -> bool:
    """Whether a mirror is that of a pod as it is now."""
    is_there = mirror.metadata.deletion_timestamp is None
    return is_there and mirror.metadata.annotations.get(MIRROR) == pod.metadata.uid
