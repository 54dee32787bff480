"""Decides which pending in-place pod resizes get the free resources of a node.

Source: kubelet, pkg/kubelet/allocation/allocation_manager.go (sortPendingResizes).
"""

from collections.abc import Iterable, Sequence

import msgspec

from pybernetes.api.core_v1 import Pod, PodStatus

from .admission import Host, insufficient_resource, is_terminal
from .qos import qos_class
from .resize import requests_increase


def with_resize_granted(pod: Pod) -> Pod:
    """Return the pod as if its resize had been accepted.

    Its status loses the allocated resources, so that the requests in its spec are what counts.
    """
    return msgspec.structs.replace(pod, status=PodStatus(phase=pod.status.phase))


def deferral_reason(pod: Pod, others: Iterable[Pod], host: Host, queue: Sequence[str]) -> str:
    """Return why a pod's resize must wait; empty if it fits.

    The resizes of other pods get their resources first if they fit and rank higher: by priority,
    then Guaranteed QoS, then position in `queue`, which has the UIDs of deferred pods.

    Kubernetes: `sortPendingResizes`, `handlePodResourcesResize`.
    """
    positions = {uid: position for position, uid in enumerate(queue)}

    def rank(candidate: Pod) -> tuple[int, bool, int]:
        """Return a sort key; the pod with the lowest key is served first."""
        position = positions.get(candidate.metadata.uid, len(queue))
        return -(candidate.spec.priority or 0), qos_class(candidate) != "Guaranteed", position

    active = {other.metadata.uid: other for other in others if not is_terminal(other)}
    undeleted = (other for other in active.values() if not other.metadata.deletion_timestamp)
    # Simulate granting each resize that comes before this pod's and fits beside the other pods.
    # This pod's resize must then fit into what is left.
    for rival in sorted(filter(requests_increase, undeleted), key=rank):
        rest = [pod, *(other for other in active.values() if other is not rival)]
        if rank(rival) < rank(pod) and insufficient_resource(rival, rest, host) is None:
            active[rival.metadata.uid] = with_resize_granted(rival)
    shortage = insufficient_resource(pod, [*active.values()], host)
    return shortage.message if shortage else ""
