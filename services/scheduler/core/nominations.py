"""Nominated pods: pending pods for which preemption is making room on a node.

Pods of the same or lower priority cannot take the reserved resources meanwhile.

Source: kube-scheduler backend/queue/nominator.go, framework/runtime/framework.go.
"""

from collections.abc import Iterator

from .cluster import Cluster
from .framework import NodeInfo, PodInfo, Profile, Rejection
from .schedule import first_rejection


class Nominations:
    """The nominated node of each nominated pod."""

    def __init__(self, cluster: Cluster) -> None:
        self._cluster = cluster
        self._pods_by_node: dict[str, dict[str, PodInfo]] = {}  # the inner key is the uid
        self._node_by_uid: dict[str, str] = {}
        self.revision = 0
        """Incremented on every change."""

    def node_of(self, uid: str) -> str:
        """Return a pod's nominated node; empty if it has none."""
        return self._node_by_uid.get(uid, "")

    def set(self, pod: PodInfo, node: str) -> None:
        """Nominate a pod for a node; an empty `node` clears the nomination.

        Kubernetes: `AddNominatedPod`.
        """
        self.remove(pod.uid)
        if node:
            self.revision += 1
            self._node_by_uid[pod.uid] = node
            self._pods_by_node.setdefault(node, {})[pod.uid] = pod

    def remove(self, uid: str) -> None:
        """Clear a pod's nomination. Kubernetes: `DeleteNominatedPodIfExists`."""
        node = self._node_by_uid.pop(uid, None)
        if node is not None:
            self.revision += 1
            del self._pods_by_node[node][uid]
            if not self._pods_by_node[node]:
                del self._pods_by_node[node]

    def lower_priority_pods(self, pod: PodInfo, node: str) -> list[PodInfo]:
        """Return the lower-priority pods nominated for a node.

        Kubernetes: `getLowerPriorityNominatedPods`.
        """
        return [
            nominee
            for nominee in self._unassigned_nominees(node)
            if nominee.priority < pod.priority
        ]

    def nodes_with_pods_ahead(self, pod: PodInfo) -> list[str]:
        """Return the nodes for which other pods of equal or higher priority are nominated."""
        return [
            node
            for node, pods in self._pods_by_node.items()
            if any(
                nominee.priority >= pod.priority and nominee.uid != pod.uid
                for nominee in pods.values()
            )
        ]

    def pods_ahead(self, pod: PodInfo, node: NodeInfo) -> list[PodInfo]:
        """Return the other pods of equal or higher priority that are nominated for a node.

        Kubernetes: `addGENominatedPods`.
        """
        return [
            nominee
            for nominee in self._unassigned_nominees(node.name)
            if nominee.priority >= pod.priority and nominee.uid != pod.uid
        ]

    def _unassigned_nominees(self, node: str) -> Iterator[PodInfo]:
        """Yield the pods nominated for a node that are neither bound nor assumed."""
        for nominee in self._pods_by_node.get(node, {}).values():
            if self._cluster.node_of(nominee.uid) is None:
                yield nominee

    def rejection(self, pod: PodInfo, node: NodeInfo, profile: Profile) -> Rejection | None:
        """Return the first rejection, filtering both with and without the nominated pods.

        Kubernetes: `RunFilterPluginsWithNominatedPods`.
        """
        if ahead := self.pods_ahead(pod, node):
            with self._cluster.with_pods(ahead, node.name):
                if rejection := first_rejection(pod, node, profile):
                    return rejection
        return first_rejection(pod, node, profile)
