"""Decides which pending resizes get the free resources of a node. Pure.

Source: kubelet, pkg/kubelet/allocation/allocation_manager.go (sortPendingResizes).
"""

from collections.abc import Iterable, Sequence

import msgspec

from pybernetes.api.core_v1 import Pod, PodStatus

from .admission import Host, insufficient_resource, is_terminal
from .qos import qos_class
from .resize import requests_increase


def granted(pod: Pod) -> Pod:
    """Return a pod that is accounted with its spec's requests, regardless of its status."""
    return msgspec.structs.replace(pod, status=PodStatus(phase=pod.status.phase))


def deferral(pod: Pod, others: Iterable[Pod], host: Host, queue: Sequence[str]) -> str:
    """Return why a pod's resize must wait; empty if it fits.

    Resizes that fit are ordered by priority, then Guaranteed QoS, then position in `queue`.
    """
    positions = {uid: position for position, uid in enumerate(queue)}

    def rank(each: Pod) -> tuple[int, bool, int]:
        position = positions.get(each.metadata.uid, len(queue))
        return -(each.spec.priority or 0), qos_class(each) != "Guaranteed", position

    active = {each.metadata.uid: each for each in others if not is_terminal(each)}
    waiting = (each for each in active.values() if not each.metadata.deletion_timestamp)
    for each in sorted(filter(requests_increase, waiting), key=rank):
        rest = [pod, *(other for other in active.values() if other is not each)]
        if rank(each) < rank(pod) and insufficient_resource(each, rest, host) is None:
            active[each.metadata.uid] = granted(each)
    shortage = insufficient_resource(pod, [*active.values()], host)
    return shortage.message if shortage else ""
