"""Decides which nodes the autoscaler adds: first-fit packing of the pending pods, largest first.

Pods are packed into a `Simulation` of the cluster as it will soon be, without the nodes and the
pods that are about to go. So no node is added for a pod that only waits for a terminating pod's
room. Each pod takes the first of these that fits:

1. a node that exists, or that an earlier pod has added;
2. a node that is being drained for a scale-down, whose drain is then given up;
3. a new node of a node group. The nodes of a group are numbered.
"""

from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import field, replace
from datetime import datetime, timedelta
from typing import Final

from pybernetes.api.core_v1 import Node, Pod
from pybernetes.contracts.node_groups import NodeGroup
from pybernetes.primitives.dataclass import dataclass

from ..framework import PodInfo
from .drain import drain_taint, without_drain_taint
from .simulation import DaemonPods, Simulation, group_similar_pods, new_node, workload_pods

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
    """One pod from each group of similar pods that no new node helps."""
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
    pod_groups = group_similar_pods(pending)
    if not pod_groups:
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
    for similar_pods in pod_groups:
        packing.place(similar_pods)
    # Restore the nodes and pods that were left out: scale-down uses the same simulation.
    for node, pods in draining.values():
        simulation.set_node(node)
        left_out_pods += pods
    for pod in left_out_pods:
        simulation.assign_unchecked(pod, pod.pod.spec.node_name)
    return packing.result


def competing_pod(
    simulation: Simulation,
    up: ScaleUp,
    groups: Sequence[NodeGroup],
    daemon_pods: DaemonPods,
    removed_node: str,
) -> Pod | None:
    """Return a stuck pod that would fit, or get a node, after the simulated removal of a node.

    `up` is the result of `plan`. Such a pod would compete with the replacements of the node's
    pods, or bring the node back.
    """
    # The removed node still counts as a member of its group, so make room for one more.
    groups = [
        replace(group, maximum=group.maximum + 1) if group.has(removed_node) else group
        for group in groups
    ]
    result = ScaleUp(added={group: set(numbers) for group, numbers in up.added.items()})
    checkpoint = simulation.checkpoint()
    packing = _Packing(simulation, groups, daemon_pods, draining={}, result=result)
    for stuck_pod in up.stuck:
        packing.place([stuck_pod])
    simulation.undo(checkpoint)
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

    def place(self, similar_pods: Sequence[PodInfo]) -> None:
        """Place a group of similar pods.

        Nodes may be added for all of them as soon as the scheduler has marked one as unschedulable.
        So a large workload need not wait until the scheduler has tried every replica.
        """
        simulation = self.simulation
        result = self.result
        may_add_node = any(is_unschedulable(info.pod) for info in similar_pods)
        candidates = [node.name for node in simulation.cluster.snapshot()]
        refusal = ""  # once set, it holds for the remaining pods too
        for pod in similar_pods:
            if nominated := pod.pod.status.nominated_node_name:
                simulation.assign_unchecked(pod, nominated)
                result.awaited.add(nominated)
                continue
            if not refusal:
                name = simulation.place_and_prune(pod, candidates)
                if name is None:
                    name = self._place_on_draining_node(pod, candidates)
                if name:
                    result.awaited.add(name)
                    result.placed.append(pod.pod)
                elif may_add_node:
                    refusal = self._add_node_or_refuse(pod, candidates)
                    if refusal:
                        result.stuck.append(pod)
                else:
                    break  # wait until the scheduler finds one of them unschedulable
            if refusal and is_unschedulable(pod.pod):
                result.refused.append((pod.pod, refusal))

    def _place_on_draining_node(self, pod: PodInfo, candidates: list[str]) -> str | None:
        """Put a pod on a draining node, which joins `candidates`; return its name, or None."""
        simulation = self.simulation
        for name, (node, pods) in self.draining.items():
            if name in self.result.awaited or not any(group.has(name) for group in self.groups):
                continue
            checkpoint = simulation.checkpoint()
            for resident in pods:
                simulation.assign_unchecked(resident, name)
            simulation.set_node_with_daemons(without_drain_taint(node), self.daemon_pods)
            if simulation.place_and_prune(pod, [name]):
                candidates.append(name)
                return name
            simulation.undo(checkpoint)
        return None

    def _add_node_or_refuse(self, pod: PodInfo, candidates: list[str]) -> str:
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
                checkpoint = simulation.checkpoint()
                node = simulation.set_node_with_daemons(new_node(group, number), self.daemon_pods)
                rejection = simulation.rejection(pod, node)
                if rejection is None and not group.is_full(added):
                    simulation.assign_unchecked(pod, node.name)
                    result.added.setdefault(group.name, added).add(number)
                    result.triggers.append((pod.pod, group.name))
                    candidates.append(node.name)
                    return ""
                simulation.undo(checkpoint)
                if rejection is None:
                    problems.add(f"{GROUP_IS_FULL} ({group.maximum})")
                    result.awaited.update(self._empty_nodes_in_zone(group, number))
                else:
                    problems.update(rejection.reasons)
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
