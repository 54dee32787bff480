"""Taint eviction: evicts pods for a NoExecute taint, at once or when their toleration expires.

Source: Kubernetes pkg/controller/tainteviction. Differs: tolerationSeconds counts from the taint's
`timeAdded`, if it has one, so a controller restart does not reset the timer. A second taint can
only shorten it.
"""

from collections.abc import Iterator, Mapping
from datetime import UTC, datetime, timedelta

from pybernetes.api.core_v1 import Node, Pod, Taint
from pybernetes.machinery.dataclass import dataclass
from pybernetes.machinery.taints import covers

from .. import pods
from ..actions import Action, Delete, RecheckAt, RecordEvent
from .disruption import explained
from .node_lifecycle import NOT_READY, UNREACHABLE, is_ready

Mark = tuple[str, str]
"""Key and value of a taint."""

_ALWAYS = datetime.min.replace(tzinfo=UTC)


@dataclass(frozen=True, slots=True)
class Observed:
    """The inputs of one reconcile."""

    node: Node
    pods: tuple[Pod, ...]
    """The pods on this node."""
    since: Mapping[Mark, datetime]
    """When each taint was first observed."""
    awaited: frozenset[str]
    """The uids of pods for which the previous reconcile scheduled an eviction."""
    now: datetime
    default_toleration_s: int = 0
    """How long pods without a matching toleration stay on a not-ready node."""
    controlled_toleration_s: int | None = None
    """The same for pods that have a controller; None means the same value."""
    held_until: datetime = _ALWAYS
    """No pod is evicted for node readiness before this time, because the node cache may be
    stale.
    """


def reconcile(seen: Observed) -> Iterator[Action]:
    """Delete the pods whose tolerations have expired; requeue for the next expiry."""
    ends = deadlines(seen)
    for pod in seen.pods:
        uid, name = pod.metadata.uid, f"{pod.metadata.namespace}/{pod.metadata.name}"
        if pod.metadata.deletion_timestamp is not None:
            continue
        if uid in ends and ends[uid] <= seen.now:
            text = f"Marking for deletion Pod {name}"
            yield RecordEvent(pod, "Normal", "TaintManagerEviction", text)
            message = "Taint manager: deleting due to NoExecute taint"
            yield from explained(pod, "DeletionByTaintManager", message, seen.now)
            yield Delete(pod)
        elif uid in seen.awaited and uid not in ends:
            text = f"Cancelling deletion of Pod {name}"
            yield RecordEvent(pod, "Normal", "TaintManagerEviction", text)
    if later := [when for when in ends.values() if when > seen.now]:
        yield RecheckAt(min(later))


def deadlines(seen: Observed) -> dict[str, datetime]:
    """Return each pod's eviction deadline by uid; pods that have none are omitted."""
    taints = expelling(seen.node)
    ends = {}
    for pod in seen.pods:
        limits = [end for taint in taints if (end := _end(pod, taint, seen)) is not None]
        if limits:
            ends[pod.metadata.uid] = min(limits)
    return ends


def expelling(node: Node) -> list[Taint]:
    """Return the node's NoExecute taints, except stale readiness taints on a ready node."""
    outdated = (NOT_READY, UNREACHABLE) if node.spec.taints and is_ready(node) else ()
    taints = node.spec.taints
    return [each for each in taints if each.effect == "NoExecute" and each.key not in outdated]


def mark(taint: Taint) -> Mark:
    return taint.key, taint.value


def _end(pod: Pod, taint: Taint, seen: Observed) -> datetime | None:
    """Return until when the pod tolerates a taint; the first matching toleration wins."""
    found = next((each for each in pod.spec.tolerations if covers(each, taint)), None)
    is_of_readiness = taint.key in (NOT_READY, UNREACHABLE)
    if found is not None:
        seconds = found.toleration_seconds
    elif is_of_readiness:
        seconds = _default_toleration_s(pod, seen)
    else:
        return seen.now
    if seconds is None:
        return None
    start = max(taint.time_added or seen.since.get(mark(taint), seen.now), _bound_at(pod))
    end = start + timedelta(seconds=max(0, seconds))
    return max(end, seen.held_until) if is_of_readiness else end


def _default_toleration_s(pod: Pod, seen: Observed) -> int:
    is_controlled = any(each.controller for each in pod.metadata.owner_references)
    if is_controlled and seen.controlled_toleration_s is not None:
        return seen.controlled_toleration_s
    return seen.default_toleration_s


def _bound_at(pod: Pod) -> datetime:
    scheduled = pods.condition(pod, "PodScheduled")
    when = scheduled.last_transition_time if scheduled is not None else None
    return when or pod.metadata.creation_timestamp or _ALWAYS
