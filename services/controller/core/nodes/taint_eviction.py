"""Taint eviction: evicts pods for a NoExecute taint, at once or when their toleration expires.

Source: Kubernetes pkg/controller/tainteviction. Differs: the time that a pod may stay counts from
the taint's `timeAdded`, if it has one, so that a restart of ours does not begin it anew; and a
second taint can only shorten it.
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
    """All that one pass depends on."""

    node: Node
    pods: tuple[Pod, ...]
    """On this node."""
    since: Mapping[Mark, datetime]
    """When we first saw each taint."""
    awaited: frozenset[str]
    """The pods, by uid, that were to go later when we looked last."""
    now: datetime
    default_toleration_s: int = 0
    """How long pods that say nothing about it stay on a node that is not ready."""
    controlled_toleration_s: int | None = None
    """The same for pods that have a controller; None: no different."""
    held_until: datetime = _ALWAYS
    """No pod is evicted earlier for its node's readiness: what we know of nodes may be stale."""


def reconcile(seen: Observed) -> Iterator[Action]:
    """Delete the pods that may stay no longer; look again when the next may not."""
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
    """Return until when each pod may stay, by uid; those that may stay for ever are not there."""
    taints = expelling(seen.node)
    ends = {}
    for pod in seen.pods:
        limits = [end for taint in taints if (end := _end(pod, taint, seen)) is not None]
        if limits:
            ends[pod.metadata.uid] = min(limits)
    return ends


def expelling(node: Node) -> list[Taint]:
    """Return the taints that pods must tolerate to stay, without those left from a past outage."""
    outdated = (NOT_READY, UNREACHABLE) if node.spec.taints and is_ready(node) else ()
    taints = node.spec.taints
    return [each for each in taints if each.effect == "NoExecute" and each.key not in outdated]


def mark(taint: Taint) -> Mark:
    """Return what tells one such taint from another."""
    return taint.key, taint.value


def _end(pod: Pod, taint: Taint, seen: Observed) -> datetime | None:
    """Return until when the pod tolerates one taint: the first toleration that covers it counts."""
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
