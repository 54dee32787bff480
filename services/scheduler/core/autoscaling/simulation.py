"""Lets the node autoscaler try out nodes and pod placements on its cache, and undo them.

The cache is the scheduler's `Cluster`, and the scheduler's filter plugins decide where a pod fits.
Pods that they treat alike, such as the replicas of one workload, are of one "kind".

`PodInfo` and `NodeInfo` are the cache's records, with the API objects in `pod` and `node`.
`NodeInfo.node` is None if the cache has seen only pods of that node, and not the Node itself.
"""

from collections.abc import Callable, Hashable, Iterable, Mapping, Sequence
from functools import partial
from typing import Final

import msgspec

from pybernetes.api.core_v1 import Node, Pod
from pybernetes.api.meta_v1 import OwnerReference
from pybernetes.contracts.node_groups import NodeGroup

from ..cluster import Cluster
from ..devices.allocate import AllocationError
from ..framework import DEFAULT_NAME, NodeInfo, PodInfo, Profile, Rejection, scheduler_of
from ..plugins.dynamic_resources import DynamicResources
from ..schedule import first_rejection

DaemonPods = Callable[[Node], Iterable[Pod]]
"""Returns the DaemonSet pods that a new node would get."""

_SPREAD: Final = "PodTopologySpread"
"""The filter that may accept a node after all, once more pods of the same kind are placed."""


def controller_of(pod: Pod) -> OwnerReference | None:
    return next((ref for ref in pod.metadata.owner_references if ref.controller), None)


def owner_uid(pod: Pod) -> str:
    """Return the uid of a pod's controller; without one, its own."""
    return (controller_of(pod) or pod.metadata).uid


def is_daemon(pod: Pod) -> bool:
    """Whether a pod belongs to its node: a DaemonSet's pod or a static pod."""
    owner = controller_of(pod)
    return owner is not None and owner.kind in ("DaemonSet", "Node")


def workload_pods(node: NodeInfo) -> list[PodInfo]:
    """Return the pods that would need another node."""
    return [
        info
        for info in node.pods.values()
        if info.pod.metadata.deletion_timestamp is None and not is_daemon(info.pod)
    ]


def new_node(group: NodeGroup, number: int) -> Node:
    return msgspec.convert(group.template(number), Node)


def kind_of(pod: PodInfo) -> Hashable:
    """Return a key that is equal for pods that the filters treat alike."""
    # `alike` is what affinity terms match against, and `size` is the priority and the requests.
    return owner_uid(pod.pod), pod.alike, pod.size, pod.claims, pod.device_claims


class Simulation:
    """Changes to a cluster that last until `undo`. No event may reach the cluster meanwhile."""

    def __init__(self, cluster: Cluster, profiles: Mapping[str, Profile]) -> None:
        self.cluster = cluster
        self._profiles = profiles
        self._undo: list[Callable[[], object]] = []

    def mark(self) -> int:
        """Return the point to which `undo` can return."""
        return len(self._undo)

    def undo(self, mark: int = 0) -> None:
        """Undo the changes since a `mark`; by default all."""
        while len(self._undo) > mark:
            revert = self._undo.pop()
            revert()

    def set_node(self, node: Node) -> NodeInfo:
        """Add or replace a node."""
        name = node.metadata.name
        cluster = self.cluster
        old = cluster.node(name)
        if old is not None and old.node is not None:
            self._undo.append(partial(cluster.set_node, old.node))
        else:
            self._undo.append(partial(cluster.remove_node, name))
        cluster.set_node(node)
        info = cluster.node(name)
        assert info is not None
        return info

    def add_node(self, node: Node, daemon_pods: DaemonPods) -> NodeInfo:
        """Add or replace a node, with the missing DaemonSet pods that fit on it."""
        info = self.set_node(node)
        owners = {owner_uid(resident.pod) for resident in info.pods.values()}
        for pod in map(PodInfo.of, daemon_pods(node)):
            if owner_uid(pod.pod) not in owners and self.rejection(pod, info) is None:
                self.put(pod, info.name)
        return info

    def remove_node(self, node: NodeInfo) -> None:
        """Remove a node and its pods."""
        assert node.node is not None
        for pod in list(node.pods.values()):
            self.remove_pod(pod)
        self._undo.append(partial(self.cluster.set_node, node.node))
        self.cluster.remove_node(node.name)

    def remove_pod(self, pod: PodInfo) -> None:
        if name := self.cluster.node_of(pod.uid):
            self.cluster.unassign(pod.uid)
            self._undo.append(partial(self.cluster.put, pod, name))

    def put(self, pod: PodInfo, name: str) -> None:
        """Put a pod on a node, unless it is there."""
        if self.cluster.node_of(pod.uid) != name:
            self.cluster.put(pod, name)
            self._undo.append(partial(self.cluster.unassign, pod.uid))

    def rejection(self, pod: PodInfo, node: NodeInfo) -> Rejection | None:
        """Return why the scheduler would not put a pod on a node. Raises PluginError."""
        profile = self._profile_of(pod)
        for plugin in profile.prefilters:
            if rejected := plugin.prefilter(pod):
                return rejected
        try:
            return first_rejection(pod, node, profile)
        except AllocationError as error:  # one pod's claim must not stop the autoscaler
            return Rejection(DynamicResources.name, (str(error),), is_final=True)

    def place(self, pod: PodInfo, names: list[str], beside: Sequence[PodInfo] = ()) -> str:
        """Put a pod on the last node in `names` that it fits on; return that name, or "" if none.

        The pod must fit even if all the pods in `beside` are put on that node first. Nodes that no
        further pod of this kind can fit on are removed from `names`.
        """
        for index in reversed(range(len(names))):
            node = self.cluster.node(names[index])
            if node is None or node.node is None:
                del names[index]
                continue
            with self.cluster.with_pods(beside, node.name):
                rejected = self.rejection(pod, node)
            if rejected is None:
                self.put(pod, node.name)
                return node.name
            if rejected.plugin != _SPREAD:
                del names[index]
        return ""

    def _profile_of(self, pod: PodInfo) -> Profile:
        """Return the pod's scheduler profile, or else the default profile, or else the first."""
        profiles = self._profiles
        profile = profiles.get(scheduler_of(pod.pod)) or profiles.get(DEFAULT_NAME)
        return profile or next(iter(profiles.values()))


def group_by_kind(pods: Iterable[PodInfo]) -> Sequence[list[PodInfo]]:
    """Group pods by `kind_of`: the highest priority first, then the largest, which packs best."""
    kinds: dict[Hashable, list[PodInfo]] = {}
    for pod in pods:
        kinds.setdefault(kind_of(pod), []).append(pod)

    def weight(kind: list[PodInfo]) -> tuple[int, ...]:
        requests = kind[0].requests
        return kind[0].priority, requests.get("cpu", 0), requests.get("memory", 0)

    return sorted(kinds.values(), key=weight, reverse=True)
