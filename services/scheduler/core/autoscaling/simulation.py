"""Lets the node autoscaler try out nodes and pod placements on its cache, and undo them.

The cache is the scheduler's `Cluster`, and the scheduler's filter plugins decide where a pod fits.
Pods are "similar" if the filters treat them alike, as they do the replicas of one workload.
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
from ..framework import DEFAULT_SCHEDULER_NAME, NodeInfo, PodInfo, Profile, Rejection, scheduler_of
from ..plugins.dynamic_resources import DynamicResources
from ..schedule import first_rejection

DaemonPods = Callable[[Node], Iterable[Pod]]
"""Returns the DaemonSet pods that a new node would get."""

_SPREAD_PLUGIN: Final = "PodTopologySpread"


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
    """Return the pods that would need another node: all but daemons and terminating pods."""
    return [
        info
        for info in node.pods.values()
        if info.pod.metadata.deletion_timestamp is None and not is_daemon(info.pod)
    ]


def new_node(group: NodeGroup, number: int) -> Node:
    return msgspec.convert(group.template(number), Node)


def similarity_key(pod: PodInfo) -> Hashable:
    """Return a key that is equal for pods that the filters treat alike."""
    return (
        owner_uid(pod.pod),
        pod.alike,
        pod.size,
        pod.claims,
        pod.device_claims,
    )


class Simulation:
    """Changes a cluster in place, and records how to undo each change.

    No watch event may be applied to the cluster until `undo` has run.
    """

    def __init__(self, cluster: Cluster, profiles: Mapping[str, Profile]) -> None:
        self.cluster = cluster
        self._profiles = profiles
        self._undo_steps: list[Callable[[], object]] = []

    def checkpoint(self) -> int:
        """Return the point to which `undo` can return."""
        return len(self._undo_steps)

    def undo(self, checkpoint: int = 0) -> None:
        """Undo the changes since a `checkpoint`; by default all."""
        while len(self._undo_steps) > checkpoint:
            revert = self._undo_steps.pop()
            revert()

    def set_node(self, node: Node) -> NodeInfo:
        """Add or replace a node."""
        name = node.metadata.name
        cluster = self.cluster
        old = cluster.node(name)
        if old is not None and old.node is not None:
            self._undo_steps.append(partial(cluster.set_node, old.node))
        else:
            self._undo_steps.append(partial(cluster.remove_node, name))
        cluster.set_node(node)
        node_info = cluster.node(name)
        assert node_info is not None
        return node_info

    def set_node_with_daemons(self, node: Node, daemon_pods: DaemonPods) -> NodeInfo:
        """Add or replace a node, with the missing DaemonSet pods that fit on it."""
        node_info = self.set_node(node)
        present_owner_uids = {owner_uid(resident.pod) for resident in node_info.pods.values()}
        for pod in map(PodInfo.of, daemon_pods(node)):
            if (
                owner_uid(pod.pod) not in present_owner_uids
                and self.rejection(pod, node_info) is None
            ):
                self.assign_unchecked(pod, node_info.name)
        return node_info

    def remove_node(self, node: NodeInfo) -> None:
        """Remove a node and its pods."""
        assert node.node is not None
        for pod in list(node.pods.values()):
            self.remove_pod(pod)
        self._undo_steps.append(partial(self.cluster.set_node, node.node))
        self.cluster.remove_node(node.name)

    def remove_pod(self, pod: PodInfo) -> None:
        if node_name := self.cluster.node_of(pod.uid):
            self.cluster.unassign(pod.uid)
            self._undo_steps.append(partial(self.cluster.put, pod, node_name))

    def assign_unchecked(self, pod: PodInfo, node_name: str) -> None:
        """Put a pod on a node without running the filters, unless it is there already."""
        if self.cluster.node_of(pod.uid) != node_name:
            self.cluster.put(pod, node_name)
            self._undo_steps.append(partial(self.cluster.unassign, pod.uid))

    def rejection(self, pod: PodInfo, node: NodeInfo) -> Rejection | None:
        """Return why the scheduler would not put a pod on a node. Raises PluginError."""
        profile = self._profile_of(pod)
        for plugin in profile.prefilters:
            if rejection := plugin.prefilter(pod):
                return rejection
        try:
            return first_rejection(pod, node, profile)
        except AllocationError as error:  # one pod's claim must not stop the autoscaler
            return Rejection(DynamicResources.name, (str(error),), is_final=True)

    def place_and_prune(
        self, pod: PodInfo, candidates: list[str], beside: Sequence[PodInfo] = ()
    ) -> str | None:
        """Put a pod on a candidate node that it fits on; return that node's name, or None.

        The pod must fit even if all the pods in `beside` are put on that node first.

        A node that rejects the pod is deleted from `candidates`, so that the next similar pod does
        not try it again. The list is searched from its end, where deleting is cheap.
        """
        for index in reversed(range(len(candidates))):
            node_info = self.cluster.node(candidates[index])
            if node_info is None or node_info.node is None:
                del candidates[index]
                continue
            with self.cluster.with_pods(beside, node_info.name):
                rejection = self.rejection(pod, node_info)
            if rejection is None:
                self.assign_unchecked(pod, node_info.name)
                return node_info.name
            # A node that exceeds the skew may fit later, once other domains have got more pods.
            may_fit_later = rejection.plugin == _SPREAD_PLUGIN
            if not may_fit_later:
                del candidates[index]
        return None

    def _profile_of(self, pod: PodInfo) -> Profile:
        """Return the pod's scheduler profile, or else the default profile, or else the first."""
        profiles = self._profiles
        profile = profiles.get(scheduler_of(pod.pod)) or profiles.get(DEFAULT_SCHEDULER_NAME)
        return profile or next(iter(profiles.values()))


def group_similar_pods(pods: Iterable[PodInfo]) -> Sequence[list[PodInfo]]:
    """Group pods by `similarity_key`: the highest priority first, then the largest requests.

    Placing large pods first packs the nodes best.
    """
    groups: dict[Hashable, list[PodInfo]] = {}
    for pod in pods:
        groups.setdefault(similarity_key(pod), []).append(pod)

    def priority_and_size(group: list[PodInfo]) -> tuple[int, int, int]:
        example = group[0]
        return example.priority, example.requests.get("cpu", 0), example.requests.get("memory", 0)

    return sorted(groups.values(), key=priority_and_size, reverse=True)
