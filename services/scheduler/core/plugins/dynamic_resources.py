"""DynamicResources (DRA): selects nodes where a pod's devices are, or can be allocated.

A node's *rank* is its score before normalisation.

Source: kube-scheduler plugin of the same name.
"""

from collections.abc import Collection, Iterable, Mapping

from pybernetes.api.core_v1 import Pod

from ..devices.inventory import Devices
from ..devices.needs import Needs
from ..devices.requests import PendingClaim
from ..framework import Change, NodeInfo, PodInfo, Rejection, scaled

ALTERNATIVES_MAX = 8
"""Maximum subrequests per request. The first subrequest gets this score, and the last gets 1."""


class DynamicResources:
    """Rejects nodes that cannot access a pod's allocated devices, or lack free ones.

    Prefers nodes that satisfy earlier firstAvailable subrequests.
    """

    name = "DynamicResources"
    wakes_on = frozenset(
        {
            Change.DEVICES,
            Change.DEVICE_CLASS,
            Change.NODE_ADDED,
            Change.NODE_LABELS,
            Change.NODE_ALLOCATABLE,
        }
    )

    def __init__(self, devices: Devices) -> None:
        self._devices = devices
        # The state of the current scheduling cycle, which `prefilter` resets for each pod.
        self._pod_uid = ""
        self._needs: Needs | str = ""  # a string says why the pod is unschedulable
        self._ranks: dict[str, int] = {}  # the subrequest score, by node

    def preenqueue(self, pod: Pod) -> str:
        """Hold a pod back until its ResourceClaims exist and are usable.

        Kubernetes: `DynamicResources.PreEnqueue`.
        """
        return self._devices.claims_error(pod)

    def prefilter(self, pod: PodInfo) -> Rejection | None:
        """Resolve the pod's claims once for all nodes. Kubernetes: `DynamicResources.PreFilter`."""
        if not pod.pod.spec.resource_claims and not self.concerns(pod):
            return None
        needs = self._devices.needs(pod)
        self._pod_uid = pod.uid
        self._needs = needs
        self._ranks = {}
        return Rejection(self.name, (needs,)) if isinstance(needs, str) else None

    def filter(self, pod: PodInfo, node: NodeInfo) -> Rejection | None:
        """Try to allocate the pod's claims on a node, and note the score.

        Kubernetes: `DynamicResources.Filter`.
        """
        if not self.concerns(pod):
            return None
        needs = self._needs_of(pod)
        if isinstance(needs, str):
            return Rejection(self.name, (needs,), is_final=True)
        allocations = self._devices.find(needs, node)
        if isinstance(allocations, str):  # the reason for a failure; else each claim's devices
            return Rejection(self.name, (allocations,), is_final=True)
        if any(map(_has_alternatives, needs.pending)):
            self._ranks[node.name] = sum(
                _rank(pending, {device.request.name for device in allocated})
                for pending, allocated in zip(
                    needs.claims_to_allocate_on(node), allocations, strict=True
                )
            )
        return None

    def concerns(self, pod: PodInfo) -> bool:
        """Whether a pod has ResourceClaims or DRA-backed extended resources."""
        return self._devices.are_needed_by(pod)

    def score(self, pod: PodInfo, node: NodeInfo) -> int:
        """Score a node by how early in firstAvailable its allocated subrequests are.

        Kubernetes: `DynamicResources.Score`.
        """
        return self.ranks(pod).get(node.name, 0)

    def ranks(self, pod: PodInfo) -> Mapping[str, int]:
        """Return the subrequest scores of the nodes that have passed the filter so far."""
        return self._ranks if self._pod_uid == pod.uid else {}

    def normalise(self, scores: Mapping[str, int]) -> Mapping[str, int]:
        """Scale the scores so that the best node gets 100."""
        return scaled(scores)

    def device_nodes(self, pod: PodInfo) -> tuple[Collection[str], Collection[str]] | None:
        """Return what a node needs to pass, so that large clusters can reject the others in bulk.

        The result is `(nodes, resources)`. A node must be one of `nodes`, which have DRA devices,
        or advertise one of these extended `resources` itself. All other nodes get the same result
        from `filter`. None means that each node must be checked.
        """
        needs = self._needs_of(pod)
        nodes = self._devices.nodes
        if nodes is None or isinstance(needs, str) or not (needs.pending or needs.extended):
            return None
        resources = () if needs.pending else needs.extended.keys()
        return nodes, resources

    def _needs_of(self, pod: PodInfo) -> Needs | str:
        return self._needs if self._pod_uid == pod.uid else self._devices.needs(pod)


def _has_alternatives(pending: PendingClaim) -> bool:
    return any(len(request) > 1 for request in pending.requests)


def _rank(pending: PendingClaim, allocated_names: Iterable[str]) -> int:
    """Score a claim by its allocated subrequests, whose names are `request/subrequest`.

    Kubernetes: `computeScore`.
    """
    return sum(
        ALTERNATIVES_MAX - position
        for request in pending.requests
        for position, alternative in enumerate(request)
        if "/" in alternative.name and alternative.name in allocated_names
    )
