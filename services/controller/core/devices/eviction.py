"""Device taint eviction: evicts a pod when one of its DRA devices gets a NoExecute taint.

The pod is evicted immediately, or when the ResourceClaim's toleration expires; the earliest
deadline wins.

Source: Kubernetes pkg/controller/devicetainteviction. Differs: a toleration without an effect
matches every taint, as the API documentation specifies; Kubernetes ignores it here.
"""

from collections.abc import Iterator, Mapping
from datetime import datetime

from pybernetes.api.core_v1 import Pod, PodCondition
from pybernetes.api.resource_v1 import (
    DeviceTaint,
    DeviceToleration,
    ResourceClaim,
    ResourceSlice,
)
from pybernetes.machinery import timestamps
from pybernetes.primitives.dataclass import dataclass
from pybernetes.rules import device_claims
from pybernetes.rules.device_taints import DeviceId

from .. import pods
from ..actions import Action, Delete, Patch, RecheckAt, RecordEvent, tree_of

EVENT_REASON = "DeviceTaintManagerEviction"
_CONDITION_REASON = "DeletionByDeviceTaintManager"

type Taints = Mapping[DeviceId, tuple[DeviceTaint, ...]]
"""Taints by device, which is identified by (driver, pool, device name)."""


@dataclass(frozen=True, slots=True)
class Observed:
    """The inputs of one reconcile."""

    pod: Pod
    claims: tuple[ResourceClaim, ...]
    """The ResourceClaims that are reserved for the pod."""
    taints: Taints
    """The NoExecute taints on the devices of these ResourceClaims."""
    is_eviction_pending: bool
    """Whether the previous reconcile scheduled an eviction."""
    now: datetime


def reconcile(observed: Observed) -> Iterator[Action]:
    """Delete the pod if its eviction deadline has passed; otherwise requeue for that time.

    Kubernetes: `maybeDeletePod`, `addConditionAndDeletePod`.
    """
    pod = observed.pod
    evict_at = deadline(observed)
    if evict_at is None:
        if observed.is_eviction_pending and not _is_finished_or_deleted(pod):
            yield RecordEvent(pod, "Normal", EVENT_REASON, "Cancelling deletion")
    elif evict_at > observed.now:
        yield RecheckAt(evict_at)
    else:
        yield RecordEvent(pod, "Normal", EVENT_REASON, "Marking for deletion")
        yield from _set_disruption_target(pod, observed.now)
        yield Delete(pod)


def deadline(observed: Observed) -> datetime | None:
    """Return the pod's eviction deadline; None if it has none. Kubernetes: `podEvictionTime`."""
    if not observed.pod.spec.node_name or _is_finished_or_deleted(observed.pod):
        return None
    deadlines = [
        evict_at for claim in observed.claims for evict_at in _claim_deadlines(observed, claim)
    ]
    return min(deadlines, default=None)


def _claim_deadlines(observed: Observed, claim: ResourceClaim) -> Iterator[datetime]:
    """Yield when each taint on a claim's devices evicts. Kubernetes: `claimEvictionTime`."""
    if claim.status.allocation is None:
        return
    for result in claim.status.allocation.devices.results:
        for taint in observed.taints.get((result.driver, result.pool, result.device), ()):
            evict_at = _tolerated_until(taint, result.tolerations, observed.now)
            if evict_at is not None:
                yield evict_at


def no_execute_taints(
    resource_slice: ResourceSlice | None,
) -> dict[DeviceId, tuple[DeviceTaint, ...]]:
    """Return the NoExecute taints of a ResourceSlice, by device."""
    if resource_slice is None:
        return {}
    spec = resource_slice.spec
    taints = {}
    for device in spec.devices:
        no_execute = tuple(taint for taint in device.taints if taint.effect == "NoExecute")
        if no_execute:
            taints[spec.driver, spec.pool.name, device.name] = no_execute
    return taints


def devices_of(claim: ResourceClaim | None) -> Iterator[DeviceId]:
    """Yield the devices allocated to a ResourceClaim."""
    if claim is not None and claim.status.allocation is not None:
        for result in claim.status.allocation.devices.results:
            yield result.driver, result.pool, result.device


def consumers_of(claim: ResourceClaim | None) -> Iterator[tuple[str, str]]:
    """Yield (namespace, name) of each pod that a ResourceClaim is reserved for."""
    if claim is not None:
        for consumer in claim.status.reserved_for:
            if (consumer.api_group, consumer.resource) == ("", Pod.resource.plural):
                yield claim.metadata.namespace, consumer.name


def is_marked(pod: Pod) -> bool:
    """Whether the pod has the DisruptionTarget condition of this controller."""
    condition = pods.condition(pod, "DisruptionTarget")
    if condition is None:
        return False
    return condition.status == "True" and condition.reason == _CONDITION_REASON


def _tolerated_until(
    taint: DeviceTaint, tolerations: tuple[DeviceToleration, ...], now: datetime
) -> datetime | None:
    """Return when the shortest matching toleration expires; None if any has no limit.

    If no toleration matches, this is the time at which the taint was added.
    """
    limits = [
        # without an effect, a toleration never expires
        toleration.toleration_seconds if toleration.effect else None
        for toleration in tolerations
        if device_claims.tolerates(toleration, taint)
    ]
    finite = [limit for limit in limits if limit is not None]
    if None in limits:
        return None
    tolerated_s = max(0, min(finite, default=0))
    return (taint.time_added or now) + timestamps.span(tolerated_s)


def _is_finished_or_deleted(pod: Pod) -> bool:
    return pods.is_terminal(pod) or pod.metadata.deletion_timestamp is not None


def _set_disruption_target(pod: Pod, now: datetime) -> Iterator[Patch]:
    """Set the pod's DisruptionTarget condition, unless it is already set."""
    condition = PodCondition(
        type="DisruptionTarget",
        status="True",
        last_transition_time=now.replace(microsecond=0),
        reason=_CONDITION_REASON,
        message="Device Taint manager: deleting due to NoExecute taint",
    )
    if not is_marked(pod):
        others = (entry for entry in pod.status.conditions if entry.type != condition.type)
        conditions = [tree_of(entry) for entry in (*others, condition)]
        yield Patch(pod, {"status": {"conditions": conditions}}, subresource="status")
