"""For the node autoscaler: predicts where a node's pods would go if it were drained.

The real scheduler may pick any node that fits, so a prediction is reliable only for the next pod.
The autoscaler therefore evicts one pod at a time, and predicts again after each.

During a drain, the node is tainted but still counts as a topology domain. A strict spread
constraint may therefore reject a pod's replacement until the node has been removed. Such pods are
evicted last and together, and must then fit in whichever order the scheduler takes them.

`place_and_prune` shortens its list of candidates, so each group of similar pods gets its own copy.
"""

from collections.abc import Sequence
from dataclasses import field, replace
from typing import Final

from msgspec import structs

from pybernetes.api.core_v1 import Node, Taint
from pybernetes.contracts.node_autoscaling import TO_BE_DELETED
from pybernetes.primitives.dataclass import dataclass

from ..framework import NodeInfo, PodInfo
from .simulation import Simulation, group_similar_pods, workload_pods

DRAIN_TAINT: Final = Taint(key=TO_BE_DELETED, effect="NoSchedule")


@dataclass(slots=True)
class Drain:
    """Where a node's workload would go."""

    moving: list[PodInfo] = field(default_factory=list)
    """The pods that can be replaced while the node exists, in the order of eviction."""
    last: list[PodInfo] = field(default_factory=list)
    """The pods whose replacements fit only once the node is gone; they are evicted together."""
    receivers: set[str] = field(default_factory=set)
    """The names of the nodes that get these pods."""


def drain_taint(node: Node) -> Taint | None:
    return next((taint for taint in node.spec.taints if taint.key == TO_BE_DELETED), None)


def with_drain_taint(node: Node, taint: Taint = DRAIN_TAINT) -> Node:
    """Return the node with this taint in place of any earlier drain taint."""
    return _replace_taints(node, (*_other_taints(node), taint))


def without_drain_taint(node: Node) -> Node:
    return _replace_taints(node, _other_taints(node))


def _other_taints(node: Node) -> tuple[Taint, ...]:
    return tuple(taint for taint in node.spec.taints if taint.key != TO_BE_DELETED)


def _replace_taints(node: Node, taints: tuple[Taint, ...]) -> Node:
    return structs.replace(node, spec=structs.replace(node.spec, taints=taints))


def predict(simulation: Simulation, node: NodeInfo, targets: Sequence[str]) -> Drain | PodInfo:
    """Drain and remove a node in the simulation; or return a pod that would stay Pending.

    `targets` are the nodes that may get pods; the last is tried first. Raises PluginError.
    """
    assert node.node is not None
    # All pods start in `last`. Each that fits elsewhere is then transferred to `moving`.
    drain = Drain(last=workload_pods(node))
    if drain.last:
        simulation.set_node(with_drain_taint(node.node))
    # Repeat while any pod moves: it may attract another by affinity, or reduce a skew.
    while _move_fitting_pods(simulation, drain, targets):
        pass
    simulation.remove_node(node)
    pod_groups = group_similar_pods(map(_without_node, drain.last))
    # Each group of the last pods must fit even if all the others get to a node first.
    for similar_pods in pod_groups:
        checkpoint = simulation.checkpoint()
        candidate_nodes = list(targets)
        rivals = [pod for other in pod_groups if other is not similar_pods for pod in other]
        for pod in similar_pods:
            # A pod with pod affinity counts as not fitting: the room for its group depends on where
            # the scheduler puts the group's first pod.
            if pod.terms.affinity or not simulation.place_and_prune(
                pod, candidate_nodes, beside=rivals
            ):
                return pod
        simulation.undo(checkpoint)
    # Place them for good, to learn which nodes receive them. Without its rivals, a pod may get
    # another node than above, and thereby leave none that the next pod's spread constraints allow.
    for similar_pods in pod_groups:
        candidate_nodes = list(targets)
        for pod in similar_pods:
            receiver = simulation.place_and_prune(pod, candidate_nodes)
            if receiver is None:
                return pod
            drain.receivers.add(receiver)
    return drain


def _move_fitting_pods(simulation: Simulation, drain: Drain, targets: Sequence[str]) -> bool:
    """Move the pods of `drain.last` that fit elsewhere now; return whether there were any."""
    pod_groups = group_similar_pods(drain.last)
    count_before = len(drain.last)
    drain.last = []
    for similar_pods in pod_groups:
        candidate_nodes = list(targets)
        for pod in similar_pods:
            checkpoint = simulation.checkpoint()
            simulation.remove_pod(pod)
            if name := simulation.place_and_prune(_without_node(pod), candidate_nodes):
                drain.moving.append(pod)
                drain.receivers.add(name)
            else:
                simulation.undo(checkpoint)
                drain.last.append(pod)
    return len(drain.last) < count_before


def _without_node(info: PodInfo) -> PodInfo:
    """Return a pod as its replacement would be: without a node."""
    return replace(
        info, pod=structs.replace(info.pod, spec=structs.replace(info.pod.spec, node_name=""))
    )
