"""Decides which nodes the autoscaler adds: first-fit packing of the pending pods, largest first.

Pods are packed into a `Simulation` of the cluster as it will soon be, without the nodes and the
pods that are about to go. So no node is added for a pod that only waits for a terminating pod's
room. Each pod takes the first of these that fits:

1. a node that exists, or that an earlier pod has added;
2. a node that is being drained for a scale-down, which is then "taken back";
3. a new node of a node group. The nodes of a group are numbered.

Each attempt is made in the simulation, after a `mark` to which `undo` returns if it fails. Pods are
of one "kind" if the scheduler's filters treat them alike, such as a workload's replicas.

`Simulation.put` assigns a pod to a node unchecked. `Simulation.place` assigns it to one of several
nodes that passes the filters, and returns that node's name, or "". The `workload_pods` of a node
are its pods that neither belong to a DaemonSet nor are terminating.
"""

from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import field, replace
from datetime import datetime, timedelta
from typing import Final

from pybernetes.api.core_v1 import Node, Pod
from pybernetes.contracts.node_groups import NodeGroup
from pybernetes.primitives.dataclass import dataclass

from ..framework import PodInfo
from .drain import drain_taint, with_taints
from .simulation import DaemonPods, Simulation, group_by_kind, new_node, workload_pods

GROUP_IS_FULL: Final = "max node group size reached"
ENDS_SOON: Final = timedelta(seconds=30)
"""A terminating pod counts as gone if its grace period ends, or ended, this close to now."""

_Draining = dict[str, tuple[Node, list[PodInfo]]]
"""The nodes that are being drained, with their pods, by name."""


@dataclass(slots=True)
class ScaleUp:
    """The nodes to add, and what that means for the pending pods."""

    added: dict[str, set[int]] = field(default_factory=dict)
    """The numbers of the new nodes, by group."""
    triggers: list[tuple[Pod, str]] = field(default_factory=list)
    """For each new node, the pod that needed it, and its group."""
    refused: list[tuple[Pod, str]] = field(default_factory=list)
    """The unschedulable pods that no new node helps, and why."""
    stuck: list[PodInfo] = field(default_factory=list)
    """The first pod of each kind that no new node helps."""
    awaited: set[str] = field(default_factory=set)
    """The names of the nodes that pending pods need, which scale-down must therefore keep."""
    placed: list[Pod] = field(default_factory=list)
    """The pending pods that fit on existing nodes."""


def is_unschedulable(pod: Pod) -> bool:
    """Whether the scheduler found no node for a pod, not even through preemption."""
    return not pod.status.nominated_node_name and any(
        (condition.type, condition.reason) == ("PodScheduled", "Unschedulable")
        for condition in pod.status.conditions
    )


def plan(
    simulation: Simulation,
    pending: Iterable[PodInfo],
    groups: Sequence[NodeGroup],
    daemon_pods: DaemonPods,
    *,
    terminating: Mapping[str, datetime],
    now: datetime,
) -> ScaleUp:
    """Place the pending pods in the simulation, on new nodes where necessary.

    `terminating` has the end of each terminating pod's grace period, by uid. Raises PluginError.
    """
    cluster = simulation.cluster
    kinds = group_by_kind(pending)
    if not kinds:
        return ScaleUp()
    left_out_pods = [
        pod
        for uid, end in terminating.items()
        if abs(end - now) <= ENDS_SOON and (pod := cluster.pod(uid))
    ]
    for pod in left_out_pods:
        simulation.remove_pod(pod)
    draining: _Draining = {}
    for info in cluster.snapshot():
        if info.node and drain_taint(info.node):
            draining[info.name] = info.node, list(info.pods.values())
            # A draining node stays in the simulation while it has workload pods, because the
            # affinity and anti-affinity of other pods still apply to them.
            if not workload_pods(info):
                simulation.remove_node(info)
    packing = _Packing(simulation, groups, daemon_pods, draining)
    for kind in kinds:
        packing.place(kind)
    # Restore the nodes and pods that were left out: scale-down uses the same simulation.
    for node, pods in draining.values():
        simulation.set_node(node)
        left_out_pods += pods
    for pod in left_out_pods:
        simulation.put(pod, pod.pod.spec.node_name)
    return packing.result


def competing_pod(
    simulation: Simulation,
    up: ScaleUp,
    groups: Sequence[NodeGroup],
    daemon_pods: DaemonPods,
    removed: str,
) -> Pod | None:
    """Return a stuck pod that would fit, or get a node, after the simulated removal of a node.

    `up` is the result of `plan`, and `removed` names the node. Such a pod would compete with the
    replacements of the node's pods, or bring the node back. None means that there is no such pod.
    """
    # The removed node still counts as a member of its group, so make room for one more.
    groups = [
        replace(group, maximum=group.maximum + 1) if group.has(removed) else group
        for group in groups
    ]
    result = ScaleUp({group: set(numbers) for group, numbers in up.added.items()})
    mark = simulation.mark()
    packing = _Packing(simulation, groups, daemon_pods, draining={}, result=result)
    for stuck_pod in up.stuck:
        packing.place([stuck_pod])
    simulation.undo(mark)
    helped = result.placed or [pod for pod, _ in result.triggers]
    return helped[0] if helped else None


@dataclass(slots=True)
class _Packing:
    """Places pending pods in a simulation, and collects the nodes that they need in `result`."""

    simulation: Simulation
    groups: Sequence[NodeGroup]
    daemon_pods: DaemonPods
    draining: _Draining
    result: ScaleUp = field(default_factory=ScaleUp)

    def place(self, kind: Sequence[PodInfo]) -> None:
        """Place pods of one kind.

        Nodes may be added for all of them as soon as the scheduler has marked one as unschedulable.
        So a large workload need not wait until the scheduler has tried every replica.
        """
        simulation = self.simulation
        result = self.result
        may_add_node = any(is_unschedulable(info.pod) for info in kind)
        candidates = [node.name for node in simulation.cluster.snapshot()]
        refusal = ""  # once set, it holds for the remaining pods of the kind too
        for pod in kind:
            if nominated := pod.pod.status.nominated_node_name:
                simulation.put(pod, nominated)
                result.awaited.add(nominated)
                continue
            if not refusal:
                name = simulation.place(pod, candidates) or self._take_back(pod, candidates)
                if name:
                    result.awaited.add(name)
                    result.placed.append(pod.pod)
                elif may_add_node:
                    refusal = self._add_node(pod, candidates)
                    if refusal:
                        result.stuck.append(pod)
                else:
                    break  # wait until the scheduler finds one of them unschedulable
            if refusal and is_unschedulable(pod.pod):
                result.refused.append((pod.pod, refusal))

    def _take_back(self, pod: PodInfo, candidates: list[str]) -> str:
        """Put a pod on a draining node, which joins `candidates`; return its name, or ""."""
        simulation = self.simulation
        for name, (node, pods) in self.draining.items():
            if name in self.result.awaited or not any(group.has(name) for group in self.groups):
                continue
            mark = simulation.mark()
            for resident in pods:
                simulation.put(resident, name)
            untainted = with_taints(node)  # without the taint that drains it
            simulation.add_node(untainted, self.daemon_pods)
            if simulation.place(pod, [name]):
                candidates.append(name)
                return name
            simulation.undo(mark)
        return ""

    def _add_node(self, pod: PodInfo, candidates: list[str]) -> str:
        """Put a pod on a new node of the first group that fits it, and return "".

        If no group can add such a node, return why.
        """
        simulation = self.simulation
        result = self.result
        reasons = []
        for group in self.groups:
            added = result.added.get(group.name, set())
            problems = set[str]()
            for number in group.next_numbers(added):  # the lowest free number in each zone
                mark = simulation.mark()
                node = simulation.add_node(new_node(group, number), self.daemon_pods)
                rejected = simulation.rejection(pod, node)
                if rejected is None and not group.is_full(added):
                    simulation.put(pod, node.name)
                    result.added.setdefault(group.name, added).add(number)
                    result.triggers.append((pod.pod, group.name))
                    candidates.append(node.name)
                    return ""
                simulation.undo(mark)
                if rejected is None:
                    problems.add(f"{GROUP_IS_FULL} ({group.maximum})")
                    result.awaited.update(self._empty_nodes_in_zone(group, number))
                else:
                    problems.update(rejected.reasons)
            reasons.append(f'group "{group.name}": {", ".join(sorted(problems))}')
        return "; ".join(reasons) or "there is no node group"

    def _empty_nodes_in_zone(self, group: NodeGroup, number: int) -> Iterator[str]:
        """Yield the group's empty nodes in the zone of node `number`, which must not be removed.

        The pending pod fits a new node of the group, but not these nodes, for example because of a
        taint. If scale-down removed one, scale-up would only add it again. A node that is cordoned
        or not Ready (it has a `node.kubernetes.io/` taint) is left out: it is worth replacing.
        """
        for member in group.members:
            # Consecutive node numbers take the zones in turn.
            if member % group.zones != number % group.zones:
                continue
            info = self.simulation.cluster.node(group.node_name(member))
            if info is None or info.node is None or workload_pods(info):
                continue
            if not any(
                taint.key.startswith("node.kubernetes.io/") for taint in info.node.spec.taints
            ):
                yield info.name
