"""The scheduler cache: nodes, and the pods that are bound to or assumed on them.

An assumed pod counts like a bound one until its binding appears in the watch, so that the next
decision does not reuse its resources.

An update returns a set of `Change`s, by which the queue decides which unschedulable pods to retry.
"""

from collections import Counter
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from dataclasses import replace
from typing import Any

from pybernetes.api.core_v1 import Node, Pod
from pybernetes.machinery.releases import DEFAULT, Release
from pybernetes.rules.pod_resources import Amounts

from .attachments import Attachments
from .devices.inventory import Devices
from .framework import Change, NodeInfo, PodInfo, Size
from .images import Images
from .owner_selectors import OwnerSelectors
from .pod_counts import PodCounts
from .pod_needs import held_spec
from .volumes import Plan, Volumes

COLUMNS_MIN = 100
"""The node count from which scheduling is vectorised; below it, importing NumPy is not worth it."""


class Cluster:
    """Nodes and pods, updated by watch events; updates return the changes that may wake pods."""

    def __init__(self, release: Release = DEFAULT) -> None:
        self.release = release
        self._nodes: dict[str, NodeInfo] = {}
        self._node_by_pod: dict[str, str] = {}  # pod uid to node name
        self._assumed: set[str] = set()
        self._claim_users: dict[str, set[str]] = {}  # PVC key to pod uids
        self.volumes = Volumes()
        """The PVC, PV and StorageClass cache."""
        self.devices = Devices(release)
        self.counts = PodCounts()
        """The pod counts that affinity and topology spread need, for existing nodes only."""
        self.owners = OwnerSelectors()
        self.images = Images()
        self.attachments = Attachments()
        self.priorities: Counter[int] = Counter()
        """The number of assigned pods at each priority."""
        self._changed_nodes: set[str] | None = None
        """The nodes that changed since the node table last read them; None without a table."""
        self._views: dict[object, Any] = {}
        """The results of `view`, by the function that made each."""

    @property
    def is_large(self) -> bool:
        """Whether scheduling is vectorised."""
        return len(self._nodes) >= COLUMNS_MIN

    def view[V](self, make: Callable[[Cluster], V]) -> V:
        """Return the cached `make(self)`, such as the node table; built on first use."""
        if make not in self._views:
            self._views[make] = make(self)
        view: V = self._views[make]
        return view

    def track_changed_nodes(self) -> set[str]:
        """Return a set to which the name of every node is added when it or its pods change.

        The node table calls this once, and keeps the set to learn which rows to refresh.
        """
        self._changed_nodes = set(self._nodes)
        return self._changed_nodes

    def snapshot(self) -> Sequence[NodeInfo]:
        """Return the existing nodes. They are live objects: use them before the next event.

        Kubernetes: `UpdateSnapshot`.
        """
        return [node for node in self._nodes.values() if node.node is not None]

    def sizes(self) -> dict[str, int]:
        """Return the numbers of nodes, assigned pods and assumed pods."""
        pods = sum(len(node.pods) for node in self._nodes.values())
        return {"nodes": len(self.snapshot()), "pods": pods, "assumed_pods": len(self._assumed)}

    def node_of(self, uid: str) -> str | None:
        """Return the node that a pod is bound to or assumed on."""
        return self._node_by_pod.get(uid)

    def node(self, name: str) -> NodeInfo | None:
        return self._nodes.get(name)

    def pod(self, uid: str) -> PodInfo | None:
        """Return a bound or assumed pod."""
        node_name = self._node_by_pod.get(uid)
        return None if node_name is None else self._nodes[node_name].pods[uid]

    def is_assumed(self, uid: str) -> bool:
        """Whether the pod's binding has not appeared in the watch yet.

        Kubernetes: `IsAssumedPod`.
        """
        return uid in self._assumed

    def may_fit_on(self, node_name: str) -> Callable[[Size], bool]:
        """Return a predicate for the pod sizes that may fit now that a pod has left this node.

        A pod with a higher priority than some assigned pod always passes, since it may preempt.
        """
        node = self._nodes.get(node_name)
        min_priority = min(self.priorities, default=0)
        return lambda size: (
            node is None or size.priority > min_priority or node.has_room(size.requests)
        )

    def count_pvc_users(self, claim: str) -> int:
        """Return how many assigned pods use a PVC."""
        return len(self._claim_users.get(claim, ()))

    def set_node(self, node: Node) -> frozenset[Change]:
        """Add or update a node. Kubernetes: `AddNode`, `UpdateNode`."""
        node_info = self._nodes.setdefault(node.metadata.name, NodeInfo(node.metadata.name))
        old = node_info.node
        changes = frozenset({Change.NODE_ADDED}) if old is None else _node_changes(old, node)
        if old is None or old.status.images != node.status.images:
            self.images.set_node(node_info.name, node.status.images)
            self._mark_changed(node_info.name)
        if not changes:
            node_info.set_node(node)
            return changes
        self._mark_changed(node_info.name)
        if old is not None:
            self.counts.remove_node(node_info)
        node_info.set_node(node)
        self.counts.add_node(node_info)
        return changes

    def remove_node(self, name: str) -> frozenset[Change]:
        """Remove a node; its pods stay in the cache until they are deleted too.

        Kubernetes: `RemoveNode`.
        """
        node_info = self._nodes.get(name)
        if node_info is None or node_info.node is None:
            return frozenset()
        self.counts.remove_node(node_info)
        self.images.remove_node(name)
        node_info.node = None
        self._mark_changed(name)
        self._drop_if_empty(node_info)
        return frozenset({Change.NODE_REMOVED})

    def set_pod(self, pod: Pod) -> frozenset[Change]:
        """Add or update a bound, non-terminal pod. Kubernetes: `AddPod`, `UpdatePod`."""
        uid = pod.metadata.uid
        node_name = pod.spec.node_name
        old_node_name = self._node_by_pod.get(uid)
        cached = self._nodes[old_node_name].pods[uid] if old_node_name is not None else None
        is_newly_bound = cached is None or old_node_name != node_name or uid in self._assumed
        self._assumed.discard(uid)
        has_same_metadata = cached is not None and _has_same_metadata(cached.pod, pod)
        if cached is not None and has_same_metadata and held_spec(cached.pod) == held_spec(pod):
            # Only the start time needs storing, because preemption sorts its victims by it.
            if cached.pod.status.start_time != pod.status.start_time:
                self._nodes[node_name].pods[uid] = replace(cached, pod=pod)
            return frozenset()  # a status-only change, the most frequent event
        info = PodInfo.of(pod)
        if cached is not None and old_node_name == node_name and cached.weighs_like(info):
            # The node's totals stay the same. Typically, the watch has confirmed an assumed pod.
            self._nodes[node_name].pods[uid] = info
        else:
            if old_node_name != node_name:
                self.remove_pod(uid)
            self.put(info, node_name)
        changes = {Change.POD_ADDED} if is_newly_bound else set()
        if cached is not None:
            has_moved = old_node_name != node_name
            if has_moved or _has_decreased(cached.requests, info.requests):
                changes.add(Change.POD_REMOVED)  # this frees resources, as a removal does
            if not has_same_metadata:
                changes.add(Change.POD_CHANGED)
        return frozenset(changes)

    def remove_pod(self, uid: str) -> frozenset[Change]:
        """Remove a terminal, deleted or unassigned pod. Kubernetes: `RemovePod`."""
        self._assumed.discard(uid)
        return frozenset({Change.POD_REMOVED}) if self.unassign(uid) else frozenset()

    @contextmanager
    def with_pods(self, pods: Sequence[PodInfo], node_name: str) -> Iterator[None]:
        """Temporarily add unassigned pods to a node, for a simulation."""
        for pod in pods:
            self.put(pod, node_name)
        try:
            yield
        finally:
            for pod in pods:
                self.unassign(pod.uid)

    @contextmanager
    def without_pods(self, pods: Sequence[PodInfo], node_name: str) -> Iterator[None]:
        """Temporarily remove pods from their node, for a simulation."""
        for pod in pods:
            self.unassign(pod.uid)
        try:
            yield
        finally:
            for pod in pods:
                self.put(pod, node_name)

    def unassign(self, uid: str) -> bool:
        """Remove a pod from its node; return whether it had one. Also used by simulations."""
        node_name = self._node_by_pod.pop(uid, None)
        if node_name is None:
            return False
        node = self._nodes[node_name]
        for claim in node.pods[uid].claims:
            self._claim_users[claim].discard(uid)
            if not self._claim_users[claim]:
                del self._claim_users[claim]
        if node.node is not None:
            self.counts.remove(node.pods[uid], node)
        self._count_priority(node.pods[uid], -1)
        node.remove(uid)
        self._mark_changed(node_name)
        self._drop_if_empty(node)
        return True

    def assume(
        self, pod: PodInfo, node: str, *, binds_volumes: bool = True, binds_devices: bool = True
    ) -> Plan:
        """Assume a pod on a node; return the plan for binding its volumes.

        Kubernetes: `AssumePod`, `RunReservePluginsReserve`.
        """
        needs_volumes = binds_volumes and pod.claims
        plan = self.volumes.plan(pod.pod, self._nodes[node]) if needs_volumes else Plan(node)
        if isinstance(plan, str):  # the reason why the volumes cannot be bound there
            raise ValueError(f"{node} cannot run {pod.uid}: {plan}")
        if binds_devices and self.devices.are_needed_by(pod):
            self.devices.assume(pod, self._nodes[node])
        self.volumes.assume(plan)
        self.put(pod, node)
        self._assumed.add(pod.uid)
        return plan

    def forget(self, uid: str) -> frozenset[Change]:
        """Forget an assumed pod whose binding failed; a pod confirmed by the watch stays.

        Kubernetes: `ForgetPod`, `RunReservePluginsUnreserve`.
        """
        changes = self.remove_pod(uid) if uid in self._assumed else frozenset()
        had_devices = self.devices.forget(uid)
        return (changes | {Change.DEVICES}) if had_devices else changes

    def put(self, pod: PodInfo, node_name: str) -> None:
        """Add a pod to a node, or replace its entry there."""
        node = self._nodes.setdefault(node_name, NodeInfo(node_name))
        if (old := node.pods.get(pod.uid)) is not None:
            self._count_priority(old, -1)
            if node.node is not None:
                self.counts.remove(old, node)
        if node.node is not None:
            self.counts.add(pod, node)
        self._count_priority(pod, 1)
        node.add(pod)
        self._mark_changed(node_name)
        self._node_by_pod[pod.uid] = node_name
        for claim in pod.claims:
            self._claim_users.setdefault(claim, set()).add(pod.uid)

    def _count_priority(self, pod: PodInfo, delta: int) -> None:
        self.priorities[pod.priority] += delta
        if not self.priorities[pod.priority]:
            del self.priorities[pod.priority]

    def _mark_changed(self, node: str) -> None:
        if self._changed_nodes is not None:
            self._changed_nodes.add(node)

    def _drop_if_empty(self, node: NodeInfo) -> None:
        if node.node is None and not node.pods:
            self._nodes.pop(node.name, None)


def _has_same_metadata(old: Pod, new: Pod) -> bool:
    """Whether the metadata that other pods' affinity and spread rules depend on is the same."""
    was_terminating = old.metadata.deletion_timestamp is not None
    is_terminating = new.metadata.deletion_timestamp is not None
    return old.metadata.labels == new.metadata.labels and was_terminating == is_terminating


def _has_decreased(old: Amounts, new: Amounts) -> bool:
    """Whether any of a pod's requests decreased."""
    return any(new.get(name, 0) < amount for name, amount in old.items())


def _node_changes(old: Node, new: Node) -> frozenset[Change]:
    """Return the node changes that matter to plugins; a heartbeat yields none.

    Kubernetes: `NodeSchedulingPropertiesChange`.
    """
    changes = set()
    if old.metadata.labels != new.metadata.labels:
        changes.add(Change.NODE_LABELS)
    if (old.spec.taints, old.spec.unschedulable) != (new.spec.taints, new.spec.unschedulable):
        changes.add(Change.NODE_TAINTS)
    if old.status.allocatable != new.status.allocatable:
        changes.add(Change.NODE_ALLOCATABLE)
    if old.status.declared_features != new.status.declared_features:
        changes.add(Change.NODE_FEATURES)
    return frozenset(changes)
