"""Decides which nodes are unneeded, and the next step in removing each."""

from collections.abc import Iterable, Iterator, Mapping, Sequence, Set
from dataclasses import field, replace
from datetime import datetime, timedelta
from typing import Final

from msgspec import structs

from pybernetes.api.core_v1 import Node, PersistentVolume, Pod, Taint
from pybernetes.machinery import durations, local_volumes
from pybernetes.machinery.dataclass import dataclass
from pybernetes.machinery.node_autoscaling import SAFE_TO_EVICT, SCALE_DOWN_DISABLED, TO_BE_DELETED
from pybernetes.machinery.node_groups import NodeGroup
from pybernetes.machinery.taints import tolerates

from ..disruption_budgets import PdbIndex
from ..framework import NodeInfo, PodInfo
from .simulation import Simulation, by_kind, controller_of, is_daemon

EVICTION_MAX_S: Final = 120
"""A drain whose evictions are still refused after this time is given up."""
TAINT_MIN_S: Final = 2
"""A node stays tainted at least this long, so that bindings under way reach it or are dropped."""
TERMINATION_MAX: Final = timedelta(seconds=30)
"""A pod that outlasts its grace period by this time no longer holds up its node."""
DRAINING: Final = "it is being drained"


@dataclass(frozen=True, slots=True)
class Policy:
    """A node is removed after `delay_s` with requests below `threshold` of its allocatable."""

    delay_s: float
    threshold: float


@dataclass(slots=True)
class ScaleDown:
    """The next steps. The state of a drain is the node's taint, so it survives a restart."""

    statuses: dict[str, str] = field(default_factory=dict)
    """By node: why it stays, or that it is going."""
    unneeded_since: dict[str, datetime] = field(default_factory=dict)
    taint: list[Node] = field(default_factory=list)
    untaint: list[Node] = field(default_factory=list)
    evict: list[Pod] = field(default_factory=list)
    remove: list[Node] = field(default_factory=list)


def drain_taint(node: Node) -> Taint | None:
    return next((each for each in node.spec.taints if each.key == TO_BE_DELETED), None)


def plan(
    simulation: Simulation,
    groups: Sequence[NodeGroup],
    pdbs: PdbIndex,
    policy: Policy,
    *,
    awaited: Set[str],
    unneeded_since: Mapping[str, datetime],
    now: datetime,
) -> ScaleDown:
    """Return the next steps. Empty nodes go together; others are drained one at a time.

    `awaited` are the nodes that are starting or that pending pods need. `unneeded_since` comes from
    the previous result. Raises PluginError.
    """
    cluster, result = simulation.cluster, ScaleDown()
    volumes = dict(_local_volumes(cluster.volumes.volumes.values()))
    nodes: dict[str, Node] = {}
    candidates: list[tuple[bool, datetime, float, str]] = []
    for group in groups:
        for number in group.members:
            info = cluster.node(group.node_name(number))
            if info is None or info.node is None:
                continue
            name, nodes[info.name] = info.name, info.node
            if number <= group.minimum:
                result.statuses[name] = f"it is part of its group's minimum of {group.minimum}"
            elif name in awaited:
                result.statuses[name] = "it is starting, or pending pods need it"
            elif reason := _blocker(info, info.node, volumes, pdbs, policy, now):
                result.statuses[name] = reason
            else:
                is_waiting, since = drain_taint(info.node) is None, unneeded_since.get(name, now)
                candidates.append((is_waiting, since, _utilization(info), name))
    order = [name for *_, name in sorted(candidates)]
    is_draining = False
    for name, pods in _unneeded(simulation, order, result.statuses):
        node, since = nodes[name], unneeded_since.get(name, now)
        result.unneeded_since[name] = since
        has_workload = not all(is_daemon(each) for each in pods)
        if taint := drain_taint(node):
            _drain(node, taint, pods, now, result)
        elif (now - since).total_seconds() >= policy.delay_s and not (is_draining and has_workload):
            result.taint.append(node)
        else:
            delay = durations.format(round(policy.delay_s * 1e9))
            result.statuses[name] = f"it is unneeded, and is removed once that has lasted {delay}"
            continue
        result.statuses[name], is_draining = DRAINING, is_draining or has_workload
    kept = (node for name, node in nodes.items() if name not in result.unneeded_since)
    result.untaint = [node for node in kept if drain_taint(node)]
    return result


def _blocker(
    info: NodeInfo,
    node: Node,
    volumes: Mapping[str, str],
    pdbs: PdbIndex,
    policy: Policy,
    now: datetime,
) -> str:
    """Return why a node must stay, whether or not its pods fit elsewhere; "" if it need not."""
    if node.metadata.annotations.get(SCALE_DOWN_DISABLED) == "true":
        return f"it has the annotation {SCALE_DOWN_DISABLED}"
    if info.name in volumes:
        return f"it holds the local PersistentVolume {volumes[info.name]}"
    pods, taint = _workload(info.pods.values()), drain_taint(node)
    if pods and _utilization(info) >= policy.threshold:
        return f"its pods request {policy.threshold:.0%} or more of its CPU, memory or devices"
    is_late = taint is not None and _age_s(taint, now) > EVICTION_MAX_S
    if taint and is_late and (left := _evictable([x.pod for x in info.pods.values()], taint)):
        return f"pod {_title(left[0])} could not be evicted within {EVICTION_MAX_S} s"
    for pod in sorted(pods, key=lambda each: _title(each.pod)):
        title, is_safe = _title(pod.pod), pod.pod.metadata.annotations.get(SAFE_TO_EVICT)
        if is_safe == "false":
            return f"pod {title} has the annotation {SAFE_TO_EVICT}=false"
        if is_safe != "true" and controller_of(pod.pod) is None:
            return f"pod {title} has no controller that would replace it"
        for key in () if taint else pdbs.of(pod):  # a drain itself uses up the budget
            if pdbs[key].status.disruptions_allowed < 1:
                return f"PodDisruptionBudget {key} allows no eviction of pod {title}"
    return ""


def _unneeded(
    simulation: Simulation, order: Sequence[str], statuses: dict[str, str]
) -> Iterator[tuple[str, list[Pod]]]:
    """Yield the nodes that can all go together, with their pods; set the others' `statuses`."""
    cluster, candidates = simulation.cluster, set(order)
    # `place` starts from the end: with the nodes that stay, then those that would go last.
    targets = [*order, *(each.name for each in cluster.snapshot() if each.name not in candidates)]
    receivers: set[str] = set()
    for name in order:
        info = cluster.node(name)
        assert info is not None
        if name in receivers:
            statuses[name] = "it is needed for the pods of other underused nodes"
            continue
        mark, pods, used = simulation.mark(), list(info.pods.values()), set[str]()
        simulation.remove_node(info)
        if stuck := _move(simulation, _workload(pods), targets, used):
            simulation.undo(mark)
            statuses[name] = f"pod {_title(stuck.pod)} fits on no other node"
        else:
            receivers |= used
            yield name, [each.pod for each in pods]


def _move(
    simulation: Simulation, pods: Sequence[PodInfo], targets: Sequence[str], used: set[str]
) -> PodInfo | None:
    """Place pods on `targets`, and add those to `used`; return the first pod that fits nowhere."""
    for kind in by_kind(pods):
        names = list(targets)
        for pod in map(_unbound, kind):
            if not (name := simulation.place(pod, names)):
                return pod
            used.add(name)
    return None


def _unbound(info: PodInfo) -> PodInfo:
    """Return a pod as its replacement would be: without a node."""
    return replace(
        info, pod=structs.replace(info.pod, spec=structs.replace(info.pod.spec, node_name=""))
    )


def _drain(node: Node, taint: Taint, pods: Sequence[Pod], now: datetime, result: ScaleDown) -> None:
    """Evict the workload, then the DaemonSet pods that it may rely on; then remove the node."""
    left = _evictable(pods, taint)
    left += (
        each
        for each in pods
        if (end := each.metadata.deletion_timestamp) and now < end + TERMINATION_MAX
    )
    first = [each for each in left if not is_daemon(each)] or left
    result.evict += (each for each in first if each.metadata.deletion_timestamp is None)
    if not left and _age_s(taint, now) >= TAINT_MIN_S:
        result.remove.append(node)


def _evictable(pods: Iterable[Pod], taint: Taint) -> list[Pod]:
    """Return the pods still to evict. A daemon that tolerates the taint would only return."""
    return [
        each
        for each in pods
        if each.metadata.deletion_timestamp is None
        and "kubernetes.io/config.mirror" not in each.metadata.annotations
        and not (is_daemon(each) and tolerates(each.spec.tolerations, taint))
    ]


def _workload(pods: Iterable[PodInfo]) -> list[PodInfo]:
    """Return the pods that would need another node."""
    return [
        each
        for each in pods
        if each.pod.metadata.deletion_timestamp is None and not is_daemon(each.pod)
    ]


def _utilization(node: NodeInfo) -> float:
    """Return the largest share of CPU, memory or a device that the node's workload requests."""
    pods = _workload(node.pods.values())
    shares = (
        sum(each.requests.get(name, 0) for each in pods) / amount
        for name, amount in node.allocatable.items()
        if amount and (name in ("cpu", "memory") or "/" in name)
    )
    return max(shares, default=0.0)


def _local_volumes(volumes: Iterable[PersistentVolume]) -> Iterator[tuple[str, str]]:
    """Yield (node, PV) for each PV that is tied to a node by name."""
    for volume in volumes:
        name, affinity = volume.metadata.name, volume.spec.node_affinity
        if node := volume.metadata.labels.get(local_volumes.NODE):
            yield node, name
        for term in affinity.required.node_selector_terms if affinity and affinity.required else ():
            for each in (*term.match_expressions, *term.match_fields):
                if (
                    each.key in ("kubernetes.io/hostname", "metadata.name")
                    and each.operator == "In"
                ):
                    yield from ((value, name) for value in each.values)


def _age_s(taint: Taint, now: datetime) -> float:
    return now.timestamp() - (int(taint.value) if taint.value.isdecimal() else 0)


def _title(pod: Pod) -> str:
    return f"{pod.metadata.namespace}/{pod.metadata.name}"
