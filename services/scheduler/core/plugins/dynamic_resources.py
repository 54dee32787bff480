"""DynamicResources (DRA): selects nodes where a pod's devices are, or can be allocated.

Source: kube-scheduler plugin of the same name. Differs: a selector that fails keeps the pod from
the nodes whose devices it was to judge, not from all.
"""

from collections.abc import Collection, Iterable, Mapping
from typing import TYPE_CHECKING

from pybernetes.api.core_v1 import Pod

from ..devices.inventory import Devices
from ..devices.needs import Needs
from ..devices.requests import PendingClaim
from ..framework import Change, NodeInfo, PodInfo, Rejection, scaled

if TYPE_CHECKING:
    from ..columns.devices import DynamicResourcesForm

ALTERNATIVES_MAX = 8
"""Of one request: the first counts so much, the last nothing but one."""


class DynamicResources:
    """Rejects nodes that a pod's devices cannot reach, or that have none left for it.

    Prefers those that have what its requests name first.
    """

    name = "DynamicResources"
    wakes_on = frozenset(
        {
            *(Change.DEVICES, Change.DEVICE_CLASS, Change.NODE_ADDED),
            *(Change.NODE_LABELS, Change.NODE_ALLOCATABLE),
        }
    )

    def __init__(self, devices: Devices) -> None:
        self._devices = devices
        self._needs: tuple[str, Needs | str] = "", ""  # of the pod that is being decided on
        self._ranks: dict[str, int] = {}  # how early its alternatives come, by node

    def preenqueue(self, pod: Pod) -> str:
        """Return why a pod is not to be decided on yet: its claims are still to come."""
        return self._devices.objection(pod)

    def prefilter(self, pod: PodInfo) -> Rejection | None:
        """Return why a pod cannot run anywhere; None if it depends on the node."""
        if not pod.pod.spec.resource_claims and not self.concerns(pod):
            return None
        needs = self._devices.needs(pod)
        self._needs = pod.uid, needs
        self._ranks = {}
        return Rejection(self.name, (needs,)) if isinstance(needs, str) else None

    def filter(self, pod: PodInfo, node: NodeInfo) -> Rejection | None:
        """Return why not; None if the pod may run there."""
        if not self.concerns(pod):
            return None
        needs = self._of(pod)
        if isinstance(needs, str):
            return Rejection(self.name, (needs,), is_final=True)
        found = self._devices.find(needs, node)
        if isinstance(found, str):
            return Rejection(self.name, (found,), is_final=True)
        if any(map(_has_alternatives, needs.asked)):
            self._ranks[node.name] = sum(
                _rank(asked, {each.wanted.name for each in given})
                for asked, given in zip(needs.at(node), found, strict=True)
            )
        return None

    def concerns(self, pod: PodInfo) -> bool:
        """Whether a pod needs devices, or may."""
        return self._devices.concerns(pod)

    def score(self, pod: PodInfo, node: NodeInfo) -> int:
        """Return how early the alternatives come that the pod would get there."""
        return self.ranks(pod).get(node.name, 0)

    def ranks(self, pod: PodInfo) -> Mapping[str, int]:
        """Return that for the nodes that the pod may run on, as far as it was found out."""
        return self._ranks if self._needs[0] == pod.uid else {}

    def normalise(self, scores: Mapping[str, int]) -> Mapping[str, int]:
        """Return the scores, the best as 100."""
        return scaled(scores)

    def columnar(self) -> "DynamicResourcesForm":
        """Return the same for all nodes at once."""
        from ..columns.devices import DynamicResourcesForm

        return DynamicResourcesForm(self)

    def without(self, pod: PodInfo) -> tuple[Collection[str], Collection[str]] | None:
        """Return which nodes have devices, and which resources let a pod do without.

        All other nodes give one answer. None: each has to be asked.
        """
        needs, nodes = self._of(pod), self._devices.nodes
        if nodes is None or isinstance(needs, str) or not (needs.asked or needs.extended):
            return None
        return nodes, () if needs.asked else needs.extended.keys()

    def _of(self, pod: PodInfo) -> Needs | str:
        uid, needs = self._needs
        return needs if uid == pod.uid else self._devices.needs(pod)


def _has_alternatives(asked: PendingClaim) -> bool:
    return any(len(request) > 1 for request in asked.requests)


def _rank(asked: PendingClaim, names: Iterable[str]) -> int:
    return sum(
        ALTERNATIVES_MAX - place
        for request in asked.requests
        for place, wanted in enumerate(request)
        if "/" in wanted.name and wanted.name in names
    )
