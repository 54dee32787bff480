"""The Node authorizer's graph: links each node to its pods and the objects they reference.

Source: Kubernetes plugin/pkg/auth/authorizer/node/graph.go.
"""

from collections import Counter
from collections.abc import Iterable

from pybernetes.contracts import local_volumes
from pybernetes.machinery import well_known
from pybernetes.machinery.resource import Json
from pybernetes.primitives.dataclass import dataclass

from .. import trees
from . import pod_references
from .pod_references import CLAIMS, SECRETS

PODS = "pods"
VOLUMES = "persistentvolumes"
Object = tuple[str, str, str]
"""An object reference: resource, namespace and name."""


@dataclass(frozen=True, slots=True)
class _Pod:
    node: str
    refers_to: tuple[Object, ...]


@dataclass(frozen=True, slots=True)
class _Volume:
    claim: Object
    node: str
    """For a local PV, the node that hosts it."""
    secrets: tuple[Object, ...]


class NodeGraph:
    """The objects that each node may read.

    They are *related* to the node: its pods, for example, and the Secrets that those use.
    """

    def __init__(self) -> None:
        self._pods: dict[tuple[str, str], _Pod] = {}
        self._volumes: dict[str, _Volume] = {}
        self._pod_counts: dict[Object, Counter[str]] = {}
        """For each object, the number of pods per node that reference it."""
        self._volumes_by_secret: dict[Object, set[str]] = {}
        """For each Secret, the PVs that reference it."""
        self._owner_nodes: dict[Object, str] = {}
        """The node of each object that names its node directly, such as a VolumeAttachment."""

    def node_of(self, namespace: str, pod: str) -> str:
        """Return a pod's node, or "" if the pod is unknown or unscheduled."""
        pod_entry = self._pods.get((namespace, pod))
        return pod_entry.node if pod_entry is not None else ""

    def is_related(self, node: str, resource: str, namespace: str, name: str) -> bool:
        """Return whether the graph links an object to a node."""
        if resource == PODS:
            return self.node_of(namespace, name) == node
        if resource == VOLUMES:
            return self._mounts_volume(node, name) or self.hosts_volume(node, name)
        key = (resource, namespace, name)
        if self._owner_nodes.get(key) == node or self._has_pod_referencing(node, key):
            return True
        return any(
            self._mounts_volume(node, volume) for volume in self._volumes_by_secret.get(key, ())
        )

    def hosts_volume(self, node: str, volume: str) -> bool:
        """Return whether a PV is a local directory on the node."""
        volume_entry = self._volumes.get(volume)
        return volume_entry is not None and volume_entry.node == node

    def set_pod(self, namespace: str, name: str, pod: Json | None) -> None:
        """Add or update a pod, or remove it if `pod` is None."""
        old = self._pods.pop((namespace, name), None)
        if old is not None:
            self._remove_references(old)
        node = trees.text_at(pod, "spec.nodeName")
        if pod is None or not node:
            return
        # Nodes can create mirror pods, so those must not grant any access.
        is_mirror = well_known.MIRROR_POD in trees.annotations_of(pod)
        referenced_keys = () if is_mirror else _object_keys(namespace, pod_references.of_pod(pod))
        self._pods[namespace, name] = _Pod(node, referenced_keys)
        for key in referenced_keys:
            self._pod_counts.setdefault(key, Counter())[node] += 1

    def set_volume(self, name: str, volume: Json | None) -> None:
        """Add or update a PV, or remove it if `volume` is None."""
        old = self._volumes.pop(name, None)
        if old is not None:
            for key in old.secrets:
                volume_names = self._volumes_by_secret[key]
                volume_names.discard(name)
                if not volume_names:
                    del self._volumes_by_secret[key]
        if volume is None:
            return
        claim_ref = trees.dict_at(volume, "spec.claimRef")
        namespace = claim_ref.get("namespace") or ""
        # A PV without a claimRef is used by no pod, so it grants access to no Secrets.
        secrets = tuple(
            (SECRETS, secret_namespace, secret)
            for secret_namespace, secret in pod_references.secrets_of_volume(volume, namespace)
            if secret and claim_ref
        )
        self._volumes[name] = _Volume(
            claim=(CLAIMS, namespace, claim_ref.get("name") or ""),
            node=trees.labels_of(volume).get(local_volumes.NODE, ""),
            secrets=secrets,
        )
        for key in secrets:
            self._volumes_by_secret.setdefault(key, set()).add(name)

    def set_owned(self, resource: str, name: str, node: str, namespace: str = "") -> None:
        """Record the node that an object names; "" removes the entry."""
        if node:
            self._owner_nodes[resource, namespace, name] = node
        else:
            self._owner_nodes.pop((resource, namespace, name), None)

    def _remove_references(self, pod: _Pod) -> None:
        for key in pod.refers_to:
            pods_by_node = self._pod_counts[key]
            pods_by_node[pod.node] -= 1
            if not pods_by_node[pod.node]:
                del pods_by_node[pod.node]
            if not pods_by_node:
                del self._pod_counts[key]

    def _has_pod_referencing(self, node: str, key: Object) -> bool:
        """Return whether a pod on the node references an object."""
        pods_by_node = self._pod_counts.get(key)
        return pods_by_node is not None and node in pods_by_node

    def _mounts_volume(self, node: str, volume: str) -> bool:
        """Return whether a pod on the node uses the PVC that is bound to the PV."""
        volume_entry = self._volumes.get(volume)
        return volume_entry is not None and self._has_pod_referencing(node, volume_entry.claim)


def _object_keys(namespace: str, references: Iterable[tuple[str, str]]) -> tuple[Object, ...]:
    referenced_keys = {(resource, namespace, name) for resource, name in references if name}
    return tuple(referenced_keys)
