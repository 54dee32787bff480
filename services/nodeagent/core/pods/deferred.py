"""Decides which pending in-place pod resizes get the free resources of a node.

A resize changes the requests in a pod's spec. Until the node grants it, the pod occupies only its
allocated resources, which are in its status.

Source: kubelet, pkg/kubelet/allocation/allocation_manager.go (sortPendingResizes).
"""

from collections.abc import Iterable, Sequence
from typing import NamedTuple

import msgspec

from pybernetes.api.core_v1 import Pod, PodStatus
from pybernetes.rules.pod_resources import CPU, MEMORY, requested

from . import admission
from .qos import qos_class
from .resize import DEFERRED, INFEASIBLE, NO_CAPACITY, Shortage, requests_more_than_allocated


class _Rank(NamedTuple):
    """The sort key of a pending resize. The lowest is served first."""

    negated_priority: int
    is_below_guaranteed_qos: bool
    queue_position: int


def with_resize_granted(pod: Pod) -> Pod:
    """Return a copy of the pod that occupies what its spec requests."""
    # Admission falls back to the spec of a pod whose status has no allocated resources.
    status_without_allocation = PodStatus(phase=pod.status.phase)
    return msgspec.structs.replace(pod, status=status_without_allocation)


def resize_shortage(
    pod: Pod, others: Iterable[Pod], node: admission.Host, deferred_uids: Sequence[str]
) -> Shortage | None:
    """Return what the node lacks for a pod's resize; None if the resize fits.

    The resizes that rank higher are granted first, on paper. The pod gets what they leave.
    `deferred_uids` is the queue of pods whose resize already waits.

    Kubernetes: `sortPendingResizes`, `handlePodResourcesResize`.
    """
    if excess := _excess_over_capacity(pod, node):
        return excess
    active = [other for other in others if not admission.is_terminal(other)]
    occupants = {other.metadata.uid: other for other in active}
    for rival in _resizes_ahead_of(pod, active, deferred_uids):
        rival_uid = rival.metadata.uid
        neighbours = [other for uid, other in occupants.items() if uid != rival_uid]
        if not _shortage(resizing=rival, unchanged=[pod, *neighbours], node=node):
            occupants[rival_uid] = with_resize_granted(rival)
    return _shortage(resizing=pod, unchanged=[*occupants.values()], node=node)


def _excess_over_capacity(pod: Pod, node: admission.Host) -> Shortage | None:
    """Describe a request that exceeds the whole node. From 1.36 on, the API server refuses it."""
    if node.allocatable is None or not node.release.predates("1.36"):
        return None
    requests = requested(pod.spec)
    for name in (MEMORY, CPU):
        capacity = node.allocatable.get(name, 0)
        if requests.get(name, 0) > capacity:
            message = f"{NO_CAPACITY}: {name}, requested: {requests[name]}, capacity: {capacity}"
            return Shortage(INFEASIBLE, message)
    return None


def _resizes_ahead_of(pod: Pod, others: Iterable[Pod], deferred_uids: Sequence[str]) -> list[Pod]:
    """Return the pods that wait for more resources and are served before `pod`, in that order."""
    positions = {uid: position for position, uid in enumerate(deferred_uids)}
    end_of_queue = len(deferred_uids)

    def rank(candidate: Pod) -> _Rank:
        return _Rank(
            negated_priority=-(candidate.spec.priority or 0),
            is_below_guaranteed_qos=qos_class(candidate) != "Guaranteed",
            queue_position=positions.get(candidate.metadata.uid, end_of_queue),
        )

    waiting = (
        other
        for other in others
        if not other.metadata.deletion_timestamp and requests_more_than_allocated(other)
    )
    return sorted((other for other in waiting if rank(other) < rank(pod)), key=rank)


def _shortage(*, resizing: Pod, unchanged: Sequence[Pod], node: admission.Host) -> Shortage | None:
    """Describe the resource that the node lacks for a resize; None if it has enough.

    `resizing` counts with the requests in its spec, and the other pods with what they occupy.
    """
    rejection = admission.insufficient_resource(resizing, unchanged, node)
    return Shortage(DEFERRED, rejection.message) if rejection else None
