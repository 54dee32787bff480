"""Decides which nodes the autoscaler no longer needs, and the next step in removing each.

    needed ──▶ unneeded ──after the delay──▶ draining ──empty──▶ removed
       ▲──────────┘                             │
       └────────────────given up────────────────┘

A node is unneeded while it has no `_reason_to_stay` and a simulation finds room for its pods
elsewhere. It is draining while it has DRAIN_TAINT, a NoSchedule taint. The drain is given
up as soon as the node is needed again or the evictions stall. The node then gets the annotation
SCALE_DOWN_FAILED, and keeps its pods until the workloads change. So with unchanged workloads each
node is drained at most once, and the cluster reaches a fixed point.

The taint and that annotation are stored on the Node. A restart loses only the timers, which merely
delays a removal.
"""

import zlib
from collections import Counter
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from dataclasses import field
from datetime import datetime, timedelta
from functools import cache, partial
from typing import Final, NamedTuple

from pybernetes.api.core_v1 import Node, PersistentVolume, Pod, Taint
from pybernetes.api.policy_v1 import PodDisruptionBudget
from pybernetes.contracts import local_volumes
from pybernetes.contracts.node_autoscaling import (
    SAFE_TO_EVICT,
    SAFE_TO_EVICT_LOCAL_VOLUMES,
    SCALE_DOWN_DISABLED,
    SCALE_DOWN_FAILED,
)
from pybernetes.contracts.node_groups import NodeGroup
from pybernetes.machinery import durations, well_known
from pybernetes.machinery.conditions import is_ready
from pybernetes.primitives.dataclass import dataclass
from pybernetes.rules.taints import tolerates

from ..cluster import Cluster
from ..disruption_budgets import PdbIndex
from ..framework import NodeInfo, PodInfo
from .drain import DRAIN_TAINT, Drain, drain_taint, predict, with_drain_taint
from .scale_up import ScaleUp, competing_pod
from .simulation import DaemonPods, Simulation, controller_of, is_daemon, owner_uid, workload_pods

STALL_MAX: Final = timedelta(seconds=120)
"""A drain that evicts no pod for this time is given up."""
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
    """The result of `plan`: the nodes to taint, untaint and remove, and the pods to evict."""

    statuses: dict[str, str] = field(default_factory=dict)
    """By node: why it stays, or that it is going."""
    since: dict[str, datetime] = field(default_factory=dict)
    """By node: when it became unneeded, or when its drain last made progress."""
    taint: list[Node] = field(default_factory=list)
    untaint: list[Node] = field(default_factory=list)
    workloads_checksum: str = ""
    """A checksum of the workloads, to store as SCALE_DOWN_FAILED on the nodes of `untaint`."""
    evict: list[Pod] = field(default_factory=list)
    remove: list[Node] = field(default_factory=list)


class _Candidate(NamedTuple):
    """A node that may go if its pods fit elsewhere. They are tried in their sort order."""

    removal_rank: int
    unneeded_since: datetime
    utilization: float
    name: str


def plan(
    simulation: Simulation,
    scale_up: ScaleUp,
    groups: Sequence[NodeGroup],
    daemon_pods: DaemonPods,
    pdbs: PdbIndex,
    policy: Policy,
    *,
    since: Mapping[str, datetime],
    now: datetime,
) -> ScaleDown:
    """Return the next steps. Empty nodes go together; others are drained one at a time.

    `scale_up` was planned in the same simulation. `since` comes from the previous result, and the
    caller renews a node's entry when it has evicted a pod. Raises PluginError.
    """
    cluster = simulation.cluster
    result = ScaleDown()
    local_pvs = dict(_local_volumes(cluster.volumes.volumes.values()))
    workloads_checksum = cache(partial(_workloads_checksum, cluster, scale_up, pdbs))
    nodes: dict[str, Node] = {}
    candidates: list[_Candidate] = []
    for group, number, info, node in _existing_members(cluster, groups):
        name = info.name
        nodes[name] = node
        if number <= group.minimum:  # the lowest-numbered nodes of a group always stay
            result.statuses[name] = f"it is part of its group's minimum of {group.minimum}"
        elif name in scale_up.awaited:
            result.statuses[name] = "it is starting, or pending pods need it"
        elif reason := _reason_to_stay(info, node, local_pvs, pdbs, policy, workloads_checksum):
            result.statuses[name] = reason
        else:
            rank = _removal_rank(info, node)
            candidates.append(_Candidate(rank, since.get(name, now), _utilization(info), name))

    # Simulate the candidates' drains, and take the next step for each node that can go.
    order = [candidate.name for candidate in sorted(candidates)]
    competing_pod_for = None
    if scale_up.stuck:
        competing_pod_for = partial(competing_pod, simulation, scale_up, groups, daemon_pods)
    unneeded = _find_unneeded(simulation, order, pdbs, competing_pod_for, result.statuses)
    is_any_draining = False
    for name, pods, drain in unneeded:
        node = nodes[name]
        timer_start = since.get(name, now)
        is_due = (now - timer_start).total_seconds() >= policy.delay_s
        must_wait = is_any_draining and bool(drain.receivers)  # pods move off one node at a time
        if taint := drain_taint(node):
            progress_at = _continue_drain(
                node, taint, pods, drain, scale_up, pdbs, result, progress_at=timer_start, now=now
            )
            if progress_at is None:
                continue  # given up: without an entry in `since`, it is untainted below
            timer_start = progress_at
            result.statuses[name] = DRAINING
            is_any_draining = True
        elif is_due and not must_wait:
            result.taint.append(node)
            result.statuses[name] = DRAINING
            is_any_draining = True
            timer_start = now
        else:
            result.statuses[name] = _unneeded_status(policy)
        result.since[name] = timer_start

    kept = (node for name, node in nodes.items() if name not in result.since)
    result.untaint = [node for node in kept if drain_taint(node)]
    result.workloads_checksum = workloads_checksum() if result.untaint else ""
    return result


def _unneeded_status(policy: Policy) -> str:
    delay = durations.format(round(policy.delay_s * 1e9))
    return f"it is unneeded, and is removed once that has lasted {delay}"


def _continue_drain(
    node: Node,
    taint: Taint,
    pods: Sequence[Pod],
    drain: Drain,
    scale_up: ScaleUp,
    pdbs: PdbIndex,
    result: ScaleDown,
    *,
    progress_at: datetime,
    now: datetime,
) -> datetime | None:
    """Add a draining node's next step to `result`.

    Returns when the drain last made progress, or None if it has stalled and is given up.
    """
    if any(_is_terminating_in_time(pod, now) and _is_replaced_only_once_gone(pod) for pod in pods):
        return now  # waiting for a pod to end is not a stall
    if now - progress_at > STALL_MAX and (remaining := _evictable_pods(pods)):
        limit = f"{STALL_MAX.total_seconds():.0f} s"
        status = f"pod {_namespaced_name(remaining[0])} could not be evicted within {limit}"
        result.statuses[node.metadata.name] = status
        return None
    if drain.moving or drain.last:
        result.evict += _next_evictions(drain, taint, scale_up, pdbs)
    else:
        _finish_drain(node, taint, pods, now, result)
    return progress_at


def _existing_members(
    cluster: Cluster, groups: Sequence[NodeGroup]
) -> Iterator[tuple[NodeGroup, int, NodeInfo, Node]]:
    """Yield each node of the groups that exists, with its group and its number in it."""
    for group in groups:
        for number in group.members:
            info = cluster.node(group.node_name(number))
            if info is not None and info.node is not None:
                yield group, number, info, info.node


def _removal_rank(info: NodeInfo, node: Node) -> int:
    """Return a sort key: drained nodes go first, then draining ones, then the others."""
    if drain_taint(node) is None:
        return 2
    return 1 if workload_pods(info) else 0


def _reason_to_stay(
    info: NodeInfo,
    node: Node,
    local_pv_by_node: Mapping[str, str],
    pdbs: PdbIndex,
    policy: Policy,
    workloads_checksum: Callable[[], str],
) -> str:
    """Return why a node must stay, whether or not its pods fit elsewhere; "" if it need not."""
    if node.metadata.annotations.get(SCALE_DOWN_DISABLED) == "true":
        return f"it has the annotation {SCALE_DOWN_DISABLED}"
    if info.name in local_pv_by_node:
        return f"it holds the local PersistentVolume {local_pv_by_node[info.name]}"
    pods = workload_pods(info)
    taint = drain_taint(node)
    if pods and _utilization(info) >= policy.threshold:
        return f"its pods request {policy.threshold:.0%} or more of its CPU, memory or devices"
    for pod in sorted(pods, key=lambda entry: _namespaced_name(entry.pod)):
        pod_name = _namespaced_name(pod.pod)
        safe_to_evict = pod.pod.metadata.annotations.get(SAFE_TO_EVICT)
        if safe_to_evict == "false":
            return f"pod {pod_name} has the annotation {SAFE_TO_EVICT}=false"
        if safe_to_evict != "true" and controller_of(pod.pod) is None:
            return f"pod {pod_name} has no controller that would replace it"
        if safe_to_evict != "true" and (volume := _blocking_local_volume(pod.pod)):
            return (
                f"pod {pod_name} has local storage in its volume {volume}, which the annotation"
                f" {SAFE_TO_EVICT_LOCAL_VOLUMES} does not list"
            )
        if tolerates(pod.pod.spec.tolerations, DRAIN_TAINT):
            return f"pod {pod_name} tolerates the taint {DRAIN_TAINT.key}, so it could return"
        created_at = pod.pod.metadata.creation_timestamp
        if taint and _seconds_since_taint(taint, created_at) >= TAINT_MIN_S:
            return f"pod {pod_name} was put on it during the drain"
        if taint:
            continue  # the drain itself uses up the PDBs
        for key in pdbs.of(pod):
            if not _allows_eviction(pdbs[key], pod.pod):
                return f"PodDisruptionBudget {key} allows no eviction of pod {pod_name}"
    checksum_at_failure = node.metadata.annotations.get(SCALE_DOWN_FAILED)
    if pods and checksum_at_failure and checksum_at_failure == workloads_checksum():
        return "its last drain was given up, and the workloads have not changed since"
    return ""


def _blocking_local_volume(pod: Pod) -> str:
    """Return the name of a volume whose data would be lost with the node; "" if there is none.

    Cluster Autoscaler: `HasBlockingLocalStorage`.
    """
    expendable = pod.metadata.annotations.get(SAFE_TO_EVICT_LOCAL_VOLUMES, "").split(",")
    for volume in pod.spec.volumes:
        is_disk_empty_dir = volume.empty_dir is not None and volume.empty_dir.medium != "Memory"
        is_local = is_disk_empty_dir or volume.host_path is not None
        if is_local and volume.name not in expendable:
            return volume.name
    return ""


def _allows_eviction(pdb: PodDisruptionBudget, pod: Pod) -> bool:
    is_exempt = not is_ready(pod) and pdb.spec.unhealthy_pod_eviction_policy == "AlwaysAllow"
    return is_exempt or pdb.status.disruptions_allowed > 0


def _find_unneeded(
    simulation: Simulation,
    order: Sequence[str],
    pdbs: PdbIndex,
    competing_pod_for: Callable[[str], Pod | None] | None,
    statuses: dict[str, str],
) -> Iterator[tuple[str, list[Pod], Drain]]:
    """Yield each node of `order` that can go, with its pods and its predicted drain.

    For every other node of `order`, write into `statuses` why it stays. `competing_pod_for` returns
    a Pending pod that would take the room that a node's pods need, if any.
    """
    cluster = simulation.cluster
    candidates = set(order)
    # `predict` tries the targets from the end: first the nodes that stay, then those that would go
    # last.
    targets = [*order, *(node.name for node in cluster.snapshot() if node.name not in candidates)]
    receivers: set[str] = set()
    for name in order:
        info = cluster.node(name)
        assert info is not None
        assert info.node is not None
        if name in receivers:
            statuses[name] = "it is needed for the pods of other underused nodes"
            continue
        checkpoint = simulation.checkpoint()
        pods = [pod_info.pod for pod_info in info.pods.values()]
        is_draining = drain_taint(info.node) is not None
        # Look for a competitor twice: here, when the pods are evicted but not yet replaced, and
        # below, after the whole drain.
        early_competitor = None
        if competing_pod_for:
            simulation.set_node(with_drain_taint(info.node))
            for pod_info in workload_pods(info):
                simulation.remove_pod(pod_info)
            early_competitor = competing_pod_for(name)
            simulation.undo(checkpoint)
        drain = predict(simulation, info, targets)
        if isinstance(drain, PodInfo):
            statuses[name] = f"pod {_namespaced_name(drain.pod)} fits on no other node"
        elif not is_draining and pdbs.violating(drain.last, terminating=Counter()):
            statuses[name] = (
                "its pods would have to move together, which a PodDisruptionBudget forbids"
            )
        elif (
            drain.receivers
            and competing_pod_for
            and (pod := early_competitor or competing_pod_for(name))
        ):
            statuses[name] = (
                f"the Pending pod {_namespaced_name(pod)} would compete with its pods for a node"
            )
        else:
            receivers |= drain.receivers
            yield name, pods, drain
            continue  # its drain stays in the simulation, for the nodes that follow
        simulation.undo(checkpoint)


def _is_replaced_only_once_gone(pod: Pod) -> bool:
    """Whether a pod's replacement is created only once it has ended; a ReplicaSet does not wait."""
    owner = controller_of(pod)
    return owner is not None and owner.kind != "ReplicaSet" and not is_daemon(pod)


def _next_evictions(drain: Drain, taint: Taint, scale_up: ScaleUp, pdbs: PdbIndex) -> list[Pod]:
    """Return the pods to evict now: the next moving one, or else all of the last ones."""
    if not drain.moving:
        would_violate_pdb = pdbs.violating(drain.last, terminating=Counter())
        return [] if would_violate_pdb else [info.pod for info in drain.last]
    # A pending pod that is younger than the taint may be the replacement of the pod that was
    # evicted last. Wait until it is scheduled.
    if any(
        _seconds_since_taint(taint, pod.metadata.creation_timestamp) >= 0 for pod in scale_up.placed
    ):
        return []
    return [drain.moving[0].pod]


def _finish_drain(
    node: Node, taint: Taint, pods: Sequence[Pod], now: datetime, result: ScaleDown
) -> None:
    """Evict the DaemonSet pods of a drained node, and remove the node once they have ended.

    They are evicted only after all other pods have ended, because those may rely on them.
    """
    terminating = [pod for pod in pods if _is_terminating_in_time(pod, now)]
    daemons = _evictable_pods(pods)
    if all(map(is_daemon, terminating)):
        result.evict += daemons
    if not terminating and not daemons and _seconds_since_taint(taint, now) >= TAINT_MIN_S:
        result.remove.append(node)


def _is_terminating_in_time(pod: Pod, now: datetime) -> bool:
    """Whether a pod is terminating, and has not outlasted its grace period by too much."""
    end = pod.metadata.deletion_timestamp
    return end is not None and now < end + TERMINATION_MAX


def _evictable_pods(pods: Iterable[Pod]) -> list[Pod]:
    """Return the pods still to evict. A daemon that tolerates the taint would only return."""
    return [
        pod
        for pod in pods
        if pod.metadata.deletion_timestamp is None
        and well_known.MIRROR_POD not in pod.metadata.annotations
        and not tolerates(pod.spec.tolerations, DRAIN_TAINT)
    ]


def _workloads_checksum(cluster: Cluster, scale_up: ScaleUp, pdbs: PdbIndex) -> str:
    """Return a checksum of the PDBs, and of the number of pods of each controller."""
    # Daemons do not count. A terminating pod counts only if its replacement has to wait for it.
    pods = [
        pod
        for node in cluster.snapshot()
        for pod in (info.pod for info in node.pods.values())
        if _is_replaced_only_once_gone(pod)
        or not (is_daemon(pod) or pod.metadata.deletion_timestamp)
    ]
    pods += (pod for pod, _ in scale_up.refused)
    counts = Counter(map(owner_uid, pods))
    counts.update({key: pdb.metadata.generation for key, pdb in pdbs.items()})
    return f"{zlib.crc32(repr(sorted(counts.items())).encode()):08x}"


def _utilization(node: NodeInfo) -> float:
    """Return the largest share of CPU, memory or a device that the node's workload requests."""
    pods = workload_pods(node)
    shares = (
        sum(pod.requests.get(name, 0) for pod in pods) / amount
        for name, amount in node.allocatable.items()
        if amount and (name in ("cpu", "memory") or "/" in name)  # a device: `nvidia.com/gpu`
    )
    return max(shares, default=0.0)


def _local_volumes(volumes: Iterable[PersistentVolume]) -> Iterator[tuple[str, str]]:
    """Yield (node, PV) for each PV that is tied to a node by name."""
    for volume in volumes:
        name = volume.metadata.name
        affinity = volume.spec.node_affinity
        if node := volume.metadata.labels.get(local_volumes.NODE):
            yield node, name
        if affinity is None or affinity.required is None:
            continue
        for term in affinity.required.node_selector_terms:
            for requirement in (*term.match_expressions, *term.match_fields):
                names_nodes = requirement.key in (well_known.HOSTNAME, "metadata.name")
                if names_nodes and requirement.operator == "In":
                    yield from ((value, name) for value in requirement.values)


def _seconds_since_taint(taint: Taint, time: datetime | None) -> float:
    """Return the taint's age at `time`, which is negative if the taint was set later.

    The taint's `value` is the Unix time at which it was set.
    """
    tainted_s = int(taint.value) if taint.value.isdecimal() else 0
    time_s = time.timestamp() if time else 0
    return time_s - tainted_s


def _namespaced_name(pod: Pod) -> str:
    return f"{pod.metadata.namespace}/{pod.metadata.name}"
