"""Taint eviction: evicts pods for a NoExecute taint, at once or when their toleration expires.

Source: Kubernetes pkg/controller/tainteviction. Differs: tolerationSeconds counts from the taint's
`timeAdded`, if it has one, so a controller restart does not reset the timer. A second taint can
only shorten it, and a changed toleration applies to an eviction that is already scheduled.
"""

from collections.abc import Iterator, Mapping
from datetime import UTC, datetime

from pybernetes.api.core_v1 import Node, Pod, Taint
from pybernetes.machinery import timestamps, well_known
from pybernetes.machinery.conditions import is_ready
from pybernetes.primitives.dataclass import dataclass
from pybernetes.rules.taints import covers

from .. import pods
from ..actions import Action, Batch, Delete, Patch, RecheckAt, RecordEvent
from .disruption import is_disruption_target, set_disruption_target

TaintKey = tuple[str, str]
"""Key and value of a taint."""

_MIN_TIME = datetime.min.replace(tzinfo=UTC)
_READINESS_TAINTS = (well_known.NOT_READY, well_known.UNREACHABLE)


@dataclass(frozen=True, slots=True)
class Observed:
    """The inputs of one reconcile."""

    node: Node
    pods: tuple[Pod, ...]
    """The pods on this node."""
    since: Mapping[TaintKey, datetime]
    """When each taint was first observed."""
    pending_evictions: frozenset[str]
    """The uids of pods for which the previous reconcile scheduled an eviction."""
    now: datetime
    default_toleration_s: int = 0
    """How long pods without a matching toleration stay on a not-ready node."""
    controlled_toleration_s: int | None = None
    """The default toleration for pods with a controller; None means `default_toleration_s`."""
    not_before: datetime = _MIN_TIME
    """No pod is evicted for node readiness before this time: the node cache may be stale."""


def reconcile(observed: Observed) -> Iterator[Action]:
    """Delete the pods whose tolerations have expired; requeue for the next expiry.

    Kubernetes: `handleNodeUpdate`, `processPodOnNode`, `addConditionAndDeletePod`.
    """
    deadline_by_uid = deadlines(observed)
    patches: list[Patch] = []
    deletes: list[Delete] = []
    for pod in observed.pods:
        uid = pod.metadata.uid
        name = f"{pod.metadata.namespace}/{pod.metadata.name}"
        is_due = uid in deadline_by_uid and deadline_by_uid[uid] <= observed.now
        is_terminating = pod.metadata.deletion_timestamp is not None
        if is_due and not (is_terminating and is_disruption_target(pod)):
            # This adds the DisruptionTarget condition. A terminating pod gets it too: the pod is
            # stuck, and a Job's podFailurePolicy may depend on the reason.
            message = "Taint manager: deleting due to NoExecute taint"
            patches += set_disruption_target(pod, "DeletionByTaintManager", message, observed.now)
        if is_terminating:
            continue
        if is_due:
            text = f"Marking for deletion Pod {name}"
            yield RecordEvent(pod, "Normal", "TaintManagerEviction", text)
            deletes.append(Delete(pod))
        elif uid in observed.pending_evictions and uid not in deadline_by_uid:
            text = f"Cancelling deletion of Pod {name}"
            yield RecordEvent(pod, "Normal", "TaintManagerEviction", text)
    if later := [when for when in deadline_by_uid.values() if when > observed.now]:
        yield RecheckAt(min(later))
    # In a Batch, one refused deletion does not prevent the others.
    if patches:
        yield Batch(tuple(patches))
    if deletes:
        yield Batch(tuple(deletes))


def deadlines(observed: Observed) -> dict[str, datetime]:
    """Return each pod's eviction deadline by uid; pods that have none are omitted."""
    taints = no_execute_taints(observed.node)
    deadline_by_uid = {}
    for pod in observed.pods:
        limits = [
            end for taint in taints if (end := _tolerated_until(pod, taint, observed)) is not None
        ]
        if limits:
            deadline_by_uid[pod.metadata.uid] = min(limits)
    return deadline_by_uid


def no_execute_taints(node: Node) -> list[Taint]:
    """Return the node's NoExecute taints, except stale readiness taints on a ready node.

    Kubernetes: `getNoExecuteTaints`.
    """
    taints = [taint for taint in node.spec.taints if taint.effect == "NoExecute"]
    if taints and is_ready(node):
        return [taint for taint in taints if taint.key not in _READINESS_TAINTS]
    return taints


def taint_key(taint: Taint) -> TaintKey:
    return taint.key, taint.value


def _tolerated_until(pod: Pod, taint: Taint, observed: Observed) -> datetime | None:
    """Return until when the first matching toleration lets the pod stay; None means forever.

    Kubernetes: `getMinTolerationTime`.
    """
    toleration = next(
        (candidate for candidate in pod.spec.tolerations if covers(candidate, taint)), None
    )
    is_readiness_taint = taint.key in _READINESS_TAINTS
    if toleration is not None:
        tolerated_s = toleration.toleration_seconds
    elif is_readiness_taint:
        tolerated_s = _default_toleration_s(pod, observed)
    else:
        return observed.now
    if tolerated_s is None:
        return None
    tainted_at = taint.time_added or observed.since.get(taint_key(taint), observed.now)
    start = max(tainted_at, _bound_at(pod))
    end = start + timestamps.span(max(0, tolerated_s))
    return max(end, observed.not_before) if is_readiness_taint else end


def _default_toleration_s(pod: Pod, observed: Observed) -> int:
    is_controlled = any(ref.controller for ref in pod.metadata.owner_references)
    if is_controlled and observed.controlled_toleration_s is not None:
        return observed.controlled_toleration_s
    return observed.default_toleration_s


def _bound_at(pod: Pod) -> datetime:
    """Return when the pod was scheduled to its node, or else when it was created."""
    scheduled = pods.condition(pod, "PodScheduled")
    when = scheduled.last_transition_time if scheduled is not None else None
    return when or pod.metadata.creation_timestamp or _MIN_TIME
