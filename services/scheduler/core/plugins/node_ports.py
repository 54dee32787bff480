"""NodePorts: rejects nodes on which a pod's hostPort is already in use.

Source: kube-scheduler plugin of the same name.
"""

from collections.abc import Hashable, Iterator, Sequence

from pybernetes.rules.host_ports import collide

from ..framework import Change, NodeInfo, PodInfo, Rejection
from ..optional_methods import Excess

NAME = "NodePorts"
PORT_CONFLICT = Rejection(NAME, ("node(s) didn't have free ports for the requested pod ports",))


class NodePorts:
    """Rejects nodes on which another pod uses one of the pod's hostPorts.

    Kubernetes: `NodePorts.Filter`, `fitsPorts`.
    """

    name = NAME
    wakes_on = frozenset({Change.NODE_ADDED, Change.POD_REMOVED})

    def filter(self, pod: PodInfo, node: NodeInfo) -> Rejection | None:
        if not pod.host_ports:
            return None
        if collide(pod.host_ports, node.ports):
            return PORT_CONFLICT
        return None

    def excesses(
        self, pod: PodInfo, node: NodeInfo, lower_priority_pods: Sequence[PodInfo]
    ) -> Iterator[Excess]:
        """For preemption, yield how many pods with a conflicting hostPort must leave.

        `lower_priority_pods` is part of the interface and not needed here.
        """

        def conflicts(other: PodInfo) -> int:
            """Return how much evicting `other` would reduce the count: 1 or 0."""
            return collide(pod.host_ports, other.host_ports)

        if pod.host_ports and (count := sum(map(conflicts, node.pods.values()))):
            yield Excess(PORT_CONFLICT, amount=count, held=conflicts)

    def pod_key(self, pod: PodInfo) -> Hashable:
        """Return the pod's hostPorts."""
        return pod.host_ports or None

    def node_key(self, node: NodeInfo) -> Hashable:
        """Return the node's hostPorts in use."""
        return frozenset(node.ports)
