"""Node lifecycle: marks a node without heartbeats NotReady, taints it and marks its pods unready.

The NoExecute taints evict the pods (`taint_eviction.py`). They are withheld while no node is ready,
and for one grace period afterwards, while the other nodes reconnect. They are also rate-limited,
and withheld while most of a zone is down (`zones.py`).
Source: Kubernetes pkg/controller/nodelifecycle.
"""

from collections.abc import Iterator
from datetime import UTC, datetime, timedelta

import msgspec

from pybernetes.api.core_v1 import Node, NodeCondition, Pod, Taint
from pybernetes.machinery import well_known
from pybernetes.machinery.conditions import is_ready
from pybernetes.machinery.resource import Json
from pybernetes.primitives.dataclass import dataclass

from .. import pods
from ..actions import Action, Patch, RecheckAt, RecordEvent, tree_of

_MIN_TIME = datetime.min.replace(tzinfo=UTC)
_AGENT_CONDITION_TYPES = ("Ready", "MemoryPressure", "DiskPressure", "PIDPressure")
_CONDITION_TAINTS = {
    "MemoryPressure": well_known.MEMORY_PRESSURE,
    "DiskPressure": well_known.DISK_PRESSURE,
    "PIDPressure": well_known.PID_PRESSURE,
    "NetworkUnavailable": well_known.NETWORK_UNAVAILABLE,
}
_READINESS_TAINTS = {"False": well_known.NOT_READY, "Unknown": well_known.UNREACHABLE}
_MANAGED_TAINTS = frozenset(
    {
        (well_known.UNSCHEDULABLE, "NoSchedule"),
        *((key, "NoSchedule") for key in (_CONDITION_TAINTS | _READINESS_TAINTS).values()),
        *((key, "NoExecute") for key in _READINESS_TAINTS.values()),
    }
)
"""The (key, effect) of each taint that this controller adds and removes."""
_BETA_LABELS = {well_known.OS: well_known.BETA_OS, well_known.ARCH: well_known.BETA_ARCH}
"""The deprecated label that repeats each of these labels."""


@dataclass(frozen=True, slots=True)
class Observed:
    """The inputs of one reconcile."""

    node: Node
    heartbeat_at: datetime
    """When the node's last heartbeat was observed, by the controller's clock."""
    pods: tuple[Pod, ...]
    """The pods on this node; empty if `needs_pods` is false."""
    grace_s: float
    now: datetime
    is_new: bool = False
    """Whether this is the node's first reconcile."""
    any_ready_since: datetime | None = _MIN_TIME
    """Since when the cluster has had a ready node; None if it has none."""
    recovery_s: float = 0
    """How long the other nodes may take to reconnect after the first one has."""
    turn_at: datetime | None = _MIN_TIME
    """When the node's zone allows its next NoExecute taint; None while it allows none."""


@dataclass(frozen=True, slots=True)
class Removed:
    """A node that has been deleted since its last reconcile."""

    node: Node


Observation = Observed | Removed


def reconcile(observed: Observation) -> Iterator[Action]:
    """Update the node's conditions and taints from its heartbeats, and its beta labels.

    Kubernetes: `monitorNodeHealth`.
    """
    node = observed.node
    name = observed.node.metadata.name
    if isinstance(observed, Removed):
        message = f"Node {name} event: Removing Node {name} from Controller"
        yield RecordEvent(node, "Normal", "RemovingNode", message)
        return
    if observed.is_new:
        message = f"Node {name} event: Registered Node {name} in Controller"
        yield RecordEvent(node, "Normal", "RegisteredNode", message)
    is_expired = is_heartbeat_expired(observed)
    if is_expired and _condition_status(node, "Ready") != "Unknown":
        yield from _mark_unknown(node, observed.now)
        return  # the write triggers another reconcile with the updated node
    if is_expired:
        yield from _mark_pods_not_ready(observed)
    else:
        yield RecheckAt(observed.heartbeat_at + timedelta(seconds=observed.grace_s))
    yield from _sync_taints(observed)
    yield from _sync_beta_labels(node)


def _mark_unknown(node: Node, now: datetime) -> Iterator[Action]:
    """Set a silent node's conditions to Unknown. Kubernetes: `tryUpdateNodeHealth`."""
    trees = [tree_of(condition) for condition in _unknown_conditions(node, now)]
    yield Patch(node, {"status": {"conditions": trees}}, subresource="status")
    if is_ready(node):
        message = f"Node {node.metadata.name} status is now: NodeNotReady"
        yield RecordEvent(node, "Normal", "NodeNotReady", message)


def _sync_taints(observed: Observed) -> Iterator[Action]:
    """Make the node's taints follow its conditions; requeue for a withheld NoExecute taint.

    Kubernetes: `doNoScheduleTaintingPass`, `doNoExecuteTaintingPass`, `processTaintBaseEviction`.
    """
    node = observed.node
    allowed_at = _no_execute_allowed_at(observed)
    if allowed_at is not None and allowed_at > observed.now and not is_ready(node):
        yield RecheckAt(allowed_at)
    may_evict = allowed_at is not None and allowed_at <= observed.now
    taints = _desired_taints(node, observed.now, may_evict=may_evict)
    if taints != node.spec.taints:
        yield Patch(node, {"spec": {"taints": [tree_of(taint) for taint in taints] or None}})


def _sync_beta_labels(node: Node) -> Iterator[Action]:
    """Copy the OS and architecture labels to their old keys. Kubernetes: `reconcileNodeLabels`."""
    labels = node.metadata.labels
    beta = {beta_key: labels[key] for key, beta_key in _BETA_LABELS.items() if key in labels}
    has_beta_labels = beta.items() <= labels.items()
    if not has_beta_labels:
        yield Patch(node, {"metadata": {"labels": beta}})


def reported_at(node: Node) -> datetime | None:
    """Return the time of the node's last status report, which is a heartbeat too."""
    for condition in node.status.conditions:
        if condition.type == "Ready" and condition.status != "Unknown":
            return condition.last_heartbeat_time
    return None


def is_heartbeat_expired(observed: Observed) -> bool:
    """Whether the node's last heartbeat is as old as the grace period."""
    return observed.now - observed.heartbeat_at >= timedelta(seconds=observed.grace_s)


def needs_pods(node: Node) -> bool:
    """Whether reconciling this node requires its pods."""
    return not is_ready(node)


def _no_execute_allowed_at(observed: Observed) -> datetime | None:
    """Return the earliest time for a NoExecute taint; None while no node is ready.

    Kubernetes: `handleDisruption`.
    """
    if observed.any_ready_since is None:
        return None
    if _no_execute_taint(observed.node) is not None:
        # Keep the taint. Removing it and adding it again after a restart of the controller would
        # restart the pods' `tolerationSeconds`.
        return observed.now
    if observed.turn_at is None:
        return None
    return max(observed.turn_at, observed.any_ready_since + timedelta(seconds=observed.recovery_s))


def awaits_no_execute_taint(observed: Observed) -> bool:
    """Whether only the pace of the node's zone can still hold back its NoExecute taint."""
    node = observed.node
    is_down = _condition_status(node, "Ready") in _READINESS_TAINTS
    if not is_down or _no_execute_taint(node) is not None:
        return False
    allowed_at = _no_execute_allowed_at(observed)
    return allowed_at is not None and allowed_at <= observed.now


def _no_execute_taint(node: Node) -> Taint | None:
    keys = _READINESS_TAINTS.values()
    return next(
        (taint for taint in node.spec.taints if taint.effect == "NoExecute" and taint.key in keys),
        None,
    )


def _unknown_conditions(node: Node, now: datetime) -> tuple[NodeCondition, ...]:
    """Return the node's conditions with those that its agent reports set to Unknown."""
    before = {condition.type: condition for condition in node.status.conditions}
    unknown = {
        type_: _unknown_condition(before.get(type_), type_, node, now)
        for type_ in _AGENT_CONDITION_TYPES
    }
    # Existing conditions keep their position. Those left in `unknown` are new, and go last.
    updated = tuple(unknown.pop(condition.type, condition) for condition in node.status.conditions)
    return (*updated, *unknown.values())


def _unknown_condition(
    old: NodeCondition | None, type_: str, node: Node, now: datetime
) -> NodeCondition:
    timestamp = now.replace(microsecond=0)
    if old is None:
        return NodeCondition(
            type=type_,
            status="Unknown",
            last_heartbeat_time=node.metadata.creation_timestamp,
            last_transition_time=timestamp,
            reason="NodeStatusNeverUpdated",
            message="Kubelet never posted node status.",
        )
    if old.status == "Unknown":
        return old
    return msgspec.structs.replace(
        old,
        status="Unknown",
        last_transition_time=timestamp,
        reason="NodeStatusUnknown",
        message="Kubelet stopped posting node status.",
    )


def _desired_taints(node: Node, now: datetime, *, may_evict: bool) -> tuple[Taint, ...]:
    """Return the desired taints: those that the conditions require, plus all unmanaged ones."""
    existing = {(taint.key, taint.effect): taint for taint in node.spec.taints}
    required = [
        (key, effect)
        for key, effect in _required_taints(node)
        if may_evict or effect != "NoExecute"
    ]
    taints = [
        taint
        for key_and_effect, taint in existing.items()
        if key_and_effect in required or key_and_effect not in _MANAGED_TAINTS
    ]
    for key, effect in required:
        if (key, effect) not in existing:
            # a change between not-ready and unreachable does not restart the tolerations
            replaced = _no_execute_taint(node) if effect == "NoExecute" else None
            since = now.replace(microsecond=0)
            if replaced is not None and replaced.time_added is not None:
                since = replaced.time_added
            taints.append(Taint(key=key, effect=effect, time_added=since))
    return tuple(taints)


def _required_taints(node: Node) -> Iterator[tuple[str, str]]:
    """Yield the key and effect of each taint that the node's state calls for."""
    if readiness_key := _READINESS_TAINTS.get(_condition_status(node, "Ready")):
        yield (readiness_key, "NoSchedule")
        yield (readiness_key, "NoExecute")
    elif not (node.status.conditions or node.status.allocatable):
        # Differs: our agent registers its node without a status. Keep pods off the node
        # until the first status arrives, since that may say that the node is not ready.
        yield (well_known.NOT_READY, "NoSchedule")
    for type_, key in _CONDITION_TAINTS.items():
        if _condition_status(node, type_) == "True":
            yield (key, "NoSchedule")
    if node.spec.unschedulable:
        yield (well_known.UNSCHEDULABLE, "NoSchedule")


def _mark_pods_not_ready(observed: Observed) -> Iterator[Action]:
    """Mark the pods on an unreachable node as not ready.

    Differs: this also happens if the node reported `Ready=False` before it became unreachable.
    Kubernetes keeps the pods of such a node in their Services.

    Kubernetes: `MarkPodsNotReady`, `processPod`.
    """
    for pod in observed.pods:
        ready = pods.condition(pod, "Ready")
        if ready is None or ready.status != "True":
            continue
        timestamp = observed.now.replace(microsecond=0)
        changed = msgspec.structs.replace(ready, status="False", last_transition_time=timestamp)
        conditions = [
            tree_of(changed if condition is ready else condition)
            for condition in pod.status.conditions
        ]
        status: Json = {"conditions": conditions}
        yield Patch(pod, {"status": status}, subresource="status")
        yield RecordEvent(pod, "Warning", "NodeNotReady", "Node is not ready")


def _condition_status(node: Node, type_: str) -> str:
    """Return the status of one of the node's conditions; "" if it has none of this type."""
    condition = next(
        (condition for condition in node.status.conditions if condition.type == type_), None
    )
    return "" if condition is None else condition.status
