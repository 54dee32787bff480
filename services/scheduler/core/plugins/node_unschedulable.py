"""NodeUnschedulable: rejects cordoned nodes.

Source: kube-scheduler plugin of the same name.
"""

from collections.abc import Hashable

from pybernetes.api.core_v1 import Taint
from pybernetes.machinery import well_known
from pybernetes.rules.taints import tolerates

from ..framework import Change, NodeInfo, PodInfo, Rejection

TAINT = Taint(key=well_known.UNSCHEDULABLE, effect="NoSchedule")


class NodeUnschedulable:
    """Rejects cordoned nodes, unless the pod tolerates the unschedulable taint.

    Kubernetes: `NodeUnschedulable.Filter`.
    """

    name = "NodeUnschedulable"
    wakes_on = frozenset({Change.NODE_ADDED, Change.NODE_TAINTS})

    def filter(self, pod: PodInfo, node: NodeInfo) -> Rejection | None:
        if node.node is None or not node.node.spec.unschedulable:
            return None
        if tolerates(pod.pod.spec.tolerations, TAINT):
            return None
        return Rejection(self.name, ("node(s) were unschedulable",), is_final=True)

    def pod_key(self, pod: PodInfo) -> Hashable:
        """Return the pod's tolerations."""
        return pod.pod.spec.tolerations

    def node_key(self, node: NodeInfo) -> Hashable:
        """Return whether a node is cordoned."""
        return node.node is not None and node.node.spec.unschedulable
