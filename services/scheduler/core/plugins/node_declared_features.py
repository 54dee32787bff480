"""NodeDeclaredFeatures: rejects nodes that do not declare the features that a pod requires.

Source: kube-scheduler plugin of the same name.
"""

from collections.abc import Hashable

from pybernetes.rules.declared_features import required_by

from ..framework import Change, NodeInfo, PodInfo, Rejection


class NodeDeclaredFeatures:
    """Compares a pod's requirements with `status.declaredFeatures`.

    Kubernetes: `NodeDeclaredFeatures.Filter`.
    """

    name = "NodeDeclaredFeatures"
    wakes_on = frozenset({Change.NODE_ADDED, Change.NODE_FEATURES})

    def filter(self, pod: PodInfo, node: NodeInfo) -> Rejection | None:
        if all(feature in self.node_key(node) for feature in required_by(pod.pod.spec)):
            return None
        reason = "node(s) didn't match Pod's required features"
        return Rejection(self.name, (reason,), is_final=True)

    def concerns(self, pod: PodInfo) -> bool:
        """Whether a pod requires any feature."""
        return bool(required_by(pod.pod.spec))

    def pod_key(self, pod: PodInfo) -> Hashable:
        """Return the features that a pod requires."""
        return required_by(pod.pod.spec) or None

    def node_key(self, node: NodeInfo) -> tuple[str, ...]:
        """Return the features that a node declares."""
        return node.node.status.declared_features if node.node is not None else ()
