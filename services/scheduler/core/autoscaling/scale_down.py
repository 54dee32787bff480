"""Decides which nodes are unneeded, and the next step in removing each.

    needed ──▶ unneeded ──after the delay──▶ draining ──empty──▶ removed
       ▲──────────┘                             │
       └────────────────given up────────────────┘

A node is unneeded while nothing keeps it and `drain.predict` finds room for its pods. It is
draining while it has the taint. The drain is given up as soon as the node is needed again or the
evictions stall, and the node then keeps its pods until the workloads change. So with unchanged
workloads each node is drained at most once, and the cluster reaches a fixed point.

The taint and that failure are stored on the Node. A restart loses only the times, and so delays.
"""

import zlib
from collections import Counter
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from dataclasses import field
from datetime import datetime, timedelta
from functools import cache, partial
from typing import Final

from pybernetes.api.core_v1 import Node, PersistentVolume, Pod, Taint
from pybernetes.api.policy_v1 import PodDisruptionBudget
from pybernetes.contracts import local_volumes
from pybernetes.contracts.node_autoscaling import (
    SAFE_TO_EVICT,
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
from .drain import TAINT, Drain, drain_taint, predict, with_taints
from .scale_up import ScaleUp, rival
from .simulation import DaemonPods, Simulation, controller_of, is_daemon, owner_uid, workload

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
    """The next steps."""

    statuses: dict[str, str] = field(default_factory=dict)
    """By node: why it stays, or that it is going."""
    since: dict[str, datetime] = field(default_factory=dict)
    """By node: when it became unneeded, or when its drain last made progress."""
    taint: list[Node] = field(default_factory=list)
    untaint: list[Node] = field(default_factory=list)
    workloads: str = ""
    """The annotation SCALE_DOWN_FAILED for the nodes of `untaint`."""
    evict: list[Pod] = field(default_factory=list)
    remove: list[Node] = field(default_factory=list)


def plan(
    simulation: Simulation,
    up: ScaleUp,
    groups: Sequence[NodeGroup],
    daemon_pods: DaemonPods,
    pdbs: PdbIndex,
    policy: Policy,
    *,
    since: Mapping[str, datetime],
    now: datetime,
) -> ScaleDown:
    """Return the next steps. Empty nodes go together; others are drained one at a time.

    `up` was planned in the same simulation. `since` comes from the previous result, and the caller
    renews a node's entry when it has evicted a pod. Raises PluginError.
    """
    cluster = simulation.cluster
    result = ScaleDown()
    volumes = dict(_local_volumes(cluster.volumes.volumes.values()))
    workloads = cache(partial(_checksum, cluster, up, pdbs))
    nodes: dict[str, Node] = {}
    candidates: list[tuple[int, datetime, float, str]] = []
    for group in groups:
        for number in group.members:
            info = cluster.node(group.node_name(number))
            if info is None or info.node is None:
                continue
            name = info.name
            nodes[info.name] = info.node
            if number <= group.minimum:
                result.statuses[name] = f"it is part of its group's minimum of {group.minimum}"
            elif name in up.awaited:
                result.statuses[name] = "it is starting, or pending pods need it"
            elif reason := _blocker(info, info.node, volumes, pdbs, policy, workloads):
                result.statuses[name] = reason
            else:  # in the order in which they go
                turn = bool(workload(info)) if drain_taint(info.node) else 2
                candidates.append((turn, since.get(name, now), _utilization(info), name))
    order = [name for *_, name in sorted(candidates)]
    rival_of = partial(rival, simulation, up, groups, daemon_pods) if up.stuck else None
    is_draining = False
    for name, pods, drain in _unneeded(simulation, order, pdbs, rival_of, result.statuses):
        node = nodes[name]
        start = since.get(name, now)
        if taint := drain_taint(node):
            if any(_is_ending(each, now) and _is_replaced_later(each) for each in pods):
                start = now
            elif now - start > STALL_MAX and (left := _evictable(pods)):
                limit = f"{STALL_MAX.total_seconds():.0f} s"
                result.statuses[name] = f"pod {_title(left[0])} could not be evicted within {limit}"
                continue
            elif drain.moving or drain.last:
                result.evict += _next_evictions(drain, taint, up, pdbs)
            else:
                _finish(node, taint, pods, now, result)
            result.statuses[name] = DRAINING
            is_draining = True
        elif (now - start).total_seconds() >= policy.delay_s and not (
            is_draining and drain.receivers
        ):
            result.taint.append(node)
            result.statuses[name] = DRAINING
            is_draining = True
            start = now
        else:
            delay = durations.format(round(policy.delay_s * 1e9))
            result.statuses[name] = f"it is unneeded, and is removed once that has lasted {delay}"
        result.since[name] = start
    kept = (node for name, node in nodes.items() if name not in result.since)
    result.untaint = [node for node in kept if drain_taint(node)]
    result.workloads = workloads() if result.untaint else ""
    return result


def _blocker(
    info: NodeInfo,
    node: Node,
    volumes: Mapping[str, str],
    pdbs: PdbIndex,
    policy: Policy,
    workloads: Callable[[], str],
) -> str:
    """Return why a node must stay, whether or not its pods fit elsewhere; "" if it need not."""
    if node.metadata.annotations.get(SCALE_DOWN_DISABLED) == "true":
        return f"it has the annotation {SCALE_DOWN_DISABLED}"
    if info.name in volumes:
        return f"it holds the local PersistentVolume {volumes[info.name]}"
    pods = workload(info)
    taint = drain_taint(node)
    if pods and _utilization(info) >= policy.threshold:
        return f"its pods request {policy.threshold:.0%} or more of its CPU, memory or devices"
    for pod in sorted(pods, key=lambda each: _title(each.pod)):
        title = _title(pod.pod)
        is_safe = pod.pod.metadata.annotations.get(SAFE_TO_EVICT)
        if is_safe == "false":
            return f"pod {title} has the annotation {SAFE_TO_EVICT}=false"
        if is_safe != "true" and controller_of(pod.pod) is None:
            return f"pod {title} has no controller that would replace it"
        if tolerates(pod.pod.spec.tolerations, TAINT):
            return f"pod {title} tolerates the taint {TAINT.key}, so it could return"
        if taint and _age_s(taint, pod.pod.metadata.creation_timestamp) >= TAINT_MIN_S:
            return f"pod {title} was put on it during the drain"
        for key in () if taint else pdbs.of(pod):  # a drain itself uses up the budget
            if not _allows_eviction(pdbs[key], pod.pod):
                return f"PodDisruptionBudget {key} allows no eviction of pod {title}"
    failed = node.metadata.annotations.get(SCALE_DOWN_FAILED)
    if pods and failed and failed == workloads():
        return "its last drain was given up, and the workloads have not changed since"
    return ""


def _allows_eviction(pdb: PodDisruptionBudget, pod: Pod) -> bool:
    is_exempt = not is_ready(pod) and pdb.spec.unhealthy_pod_eviction_policy == "AlwaysAllow"
    return is_exempt or pdb.status.disruptions_allowed > 0


def _unneeded(
    simulation: Simulation,
    order: Sequence[str],
    pdbs: PdbIndex,
    rival_of: Callable[[str], Pod | None] | None,
    statuses: dict[str, str],
) -> Iterator[tuple[str, list[Pod], Drain]]:
    """Yield the nodes that can go in this order, with their pods; set the others' `statuses`."""
    cluster = simulation.cluster
    candidates = set(order)
    # `place` starts from the end: with the nodes that stay, then those that would go last.
    targets = [*order, *(each.name for each in cluster.snapshot() if each.name not in candidates)]
    receivers: set[str] = set()
    for name in order:
        info = cluster.node(name)
        assert info is not None
        assert info.node is not None
        if name in receivers:
            statuses[name] = "it is needed for the pods of other underused nodes"
            continue
        mark = simulation.mark()
        pods = [each.pod for each in info.pods.values()]
        is_started = drain_taint(info.node) is not None
        first = None
        if rival_of:
            simulation.set_node(with_taints(info.node, TAINT))
            for each in workload(info):
                simulation.remove_pod(each)
            first = rival_of(name)  # between the evictions and their replacements
            simulation.undo(mark)
        drain = predict(simulation, info, targets)
        if isinstance(drain, PodInfo):
            statuses[name] = f"pod {_title(drain.pod)} fits on no other node"
        elif not is_started and pdbs.violating(drain.last, Counter()):
            statuses[name] = (
                "its pods would have to move together, which a PodDisruptionBudget forbids"
            )
        elif drain.receivers and rival_of and (pod := first or rival_of(name)):
            statuses[name] = f"the Pending pod {_title(pod)} would compete with its pods for a node"
        else:
            receivers |= drain.receivers
            yield name, pods, drain
            continue
        simulation.undo(mark)


def _is_replaced_later(pod: Pod) -> bool:
    """Whether a pod's replacement is created only once it has ended; a ReplicaSet does not wait."""
    owner = controller_of(pod)
    return owner is not None and owner.kind != "ReplicaSet" and not is_daemon(pod)


def _next_evictions(drain: Drain, taint: Taint, up: ScaleUp, pdbs: PdbIndex) -> list[Pod]:
    """Return the next pod, once the previous one's replacement has a node; or the last pods."""
    if not drain.moving:
        return [] if pdbs.violating(drain.last, Counter()) else [each.pod for each in drain.last]
    if any(_age_s(taint, each.metadata.creation_timestamp) >= 0 for each in up.placed):
        return []
    return [drain.moving[0].pod]


def _finish(
    node: Node, taint: Taint, pods: Sequence[Pod], now: datetime, result: ScaleDown
) -> None:
    """Once the workload has ended, evict the DaemonSet pods that it may rely on; then remove."""
    ending = [each for each in pods if _is_ending(each, now)]
    daemons = _evictable(pods)
    if all(map(is_daemon, ending)):
        result.evict += daemons
    if not ending and not daemons and _age_s(taint, now) >= TAINT_MIN_S:
        result.remove.append(node)


def _is_ending(pod: Pod, now: datetime) -> bool:
    end = pod.metadata.deletion_timestamp
    return end is not None and now < end + TERMINATION_MAX


def _evictable(pods: Iterable[Pod]) -> list[Pod]:
    """Return the pods still to evict. A daemon that tolerates the taint would only return."""
    return [
        each
        for each in pods
        if each.metadata.deletion_timestamp is None
        and well_known.MIRROR_POD not in each.metadata.annotations
        and not tolerates(each.spec.tolerations, TAINT)
    ]


def _checksum(cluster: Cluster, up: ScaleUp, pdbs: PdbIndex) -> str:
    """Return a checksum of the PDBs, and of the number of pods of each controller."""
    pods = [
        pod
        for node in cluster.snapshot()
        for pod in (each.pod for each in node.pods.values())
        if _is_replaced_later(pod) or not (is_daemon(pod) or pod.metadata.deletion_timestamp)
    ]
    pods += (pod for pod, _ in up.refused)
    counts = Counter(map(owner_uid, pods))
    counts.update({key: pdb.metadata.generation for key, pdb in pdbs.items()})
    return f"{zlib.crc32(repr(sorted(counts.items())).encode()):08x}"


def _utilization(node: NodeInfo) -> float:
    """Return the largest share of CPU, memory or a device that the node's workload requests."""
    pods = workload(node)
    shares = (
        sum(each.requests.get(name, 0) for each in pods) / amount
        for name, amount in node.allocatable.items()
        if amount and (name in ("cpu", "memory") or "/" in name)
    )
    return max(shares, default=0.0)


def _local_volumes(volumes: Iterable[PersistentVolume]) -> Iterator[tuple[str, str]]:
    """Yield (node, PV) for each PV that is tied to a node by name."""
    for volume in volumes:
        name = volume.metadata.name
        affinity = volume.spec.node_affinity
        if node := volume.metadata.labels.get(local_volumes.NODE):
            yield node, name
        for term in affinity.required.node_selector_terms if affinity and affinity.required else ():
            for each in (*term.match_expressions, *term.match_fields):
                if each.key in (well_known.HOSTNAME, "metadata.name") and each.operator == "In":
                    yield from ((value, name) for value in each.values)


def _age_s(taint: Taint, at: datetime | None) -> float:
    """Return the taint's age at a time; negative before it was set."""
    return (at.timestamp() if at else 0) - (int(taint.value) if taint.value.isdecimal() else 0)


def _title(pod: Pod) -> str:
    return f"{pod.metadata.namespace}/{pod.metadata.name}"
