"""Decides which nodes to add: first-fit packing of the pending pods, largest first."""

from collections.abc import Iterable, Sequence
from dataclasses import field

from pybernetes.api.core_v1 import Pod
from pybernetes.machinery.dataclass import dataclass
from pybernetes.machinery.node_groups import NodeGroup

from ..framework import PodInfo
from .simulation import DaemonPods, Simulation, by_kind, new_node

GROUP_IS_FULL = "max node group size reached"


@dataclass(slots=True)
class ScaleUp:
    """The nodes to add, and what that means for the pending pods."""

    added: dict[str, set[int]] = field(default_factory=dict)
    """The numbers of the new nodes, by group."""
    triggers: list[tuple[Pod, str]] = field(default_factory=list)
    """For each new node, the pod that needed it, and its group."""
    refused: list[tuple[Pod, str]] = field(default_factory=list)
    """The unschedulable pods that no new node helps, and why."""
    awaited: set[str] = field(default_factory=set)
    """The names of the nodes on which pending pods fit."""


def is_unschedulable(pod: Pod) -> bool:
    """Whether the scheduler found no node for a pod, not even through preemption."""
    return not pod.status.nominated_node_name and any(
        (each.type, each.reason) == ("PodScheduled", "Unschedulable")
        for each in pod.status.conditions
    )


def plan(
    simulation: Simulation,
    pending: Iterable[PodInfo],
    groups: Sequence[NodeGroup],
    daemon_pods: DaemonPods,
) -> ScaleUp:
    """Place the pending pods in the simulation, on new nodes where necessary.

    One unschedulable pod speaks for its kind, so a large workload need not wait until the scheduler
    has tried every replica. The first group that fits a pod gets the node. Raises PluginError.
    """
    result = ScaleUp()
    for pods in by_kind(pending):
        may_add = any(is_unschedulable(each.pod) for each in pods)
        names, reason = [each.name for each in simulation.cluster.snapshot()], ""
        for pod in pods:
            if nominated := pod.pod.status.nominated_node_name:
                result.awaited.add(nominated)
                continue
            if not reason:
                if name := simulation.place(pod, names):
                    result.awaited.add(name)
                elif may_add:
                    reason = _add_node(simulation, pod, groups, daemon_pods, result, names)
                else:
                    break
            if reason and is_unschedulable(pod.pod):
                result.refused.append((pod.pod, reason))
    return result


def _add_node(
    simulation: Simulation,
    pod: PodInfo,
    groups: Sequence[NodeGroup],
    daemon_pods: DaemonPods,
    result: ScaleUp,
    names: list[str],
) -> str:
    """Put a pod on a new node, which joins `result` and `names`; or return why none fits."""
    reasons = []
    for group in groups:
        problems: set[str] = set()
        for number in group.next_numbers(result.added.get(group.name, set())):
            mark = simulation.mark()
            node = simulation.add_node(new_node(group, number), daemon_pods)
            rejected = simulation.rejection(pod, node)
            if rejected is None:
                simulation.put(pod, node)
                result.added.setdefault(group.name, set()).add(number)
                result.triggers.append((pod.pod, group.name))
                names.append(node.name)
                return ""
            simulation.undo(mark)
            problems.update(rejected.reasons)
        text = ", ".join(sorted(problems)) or f"{GROUP_IS_FULL} ({group.maximum})"
        reasons.append(f'group "{group.name}": {text}')
    return "; ".join(reasons) or "there is no node group"
