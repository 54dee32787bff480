"""NodeName: restricts a pod that names a node to that node.

Source: kube-scheduler plugin of the same name.
"""

from ..framework import Change, NodeInfo, PodInfo, Rejection

NAME = "NodeName"
OTHER_NODE = Rejection(NAME, ("node(s) didn't match the requested node name",), is_final=True)
"""The rejection is final, which means that preempting pods cannot help."""


class NodeName:
    """Rejects every node but the one named in `spec.nodeName`.

    Kubernetes: `NodeName.Filter`, `Fits`.
    """

    name = NAME
    wakes_on = frozenset({Change.NODE_ADDED})

    def filter(self, pod: PodInfo, node: NodeInfo) -> Rejection | None:
        node_name = pod.pod.spec.node_name
        if node_name and node_name != node.name:
            return OTHER_NODE
        return None
