"""NodeResourcesBalancedAllocation: prefers nodes whose CPU and memory are used evenly.

Source: kube-scheduler plugins/noderesources/balanced_allocation.go.
"""

import math
from collections.abc import Mapping, Sequence

from pybernetes.machinery.releases import DEFAULT, Release
from pybernetes.rules.pod_resources import ALWAYS_SCORED

from ..framework import SCORE_MAX, NodeInfo, PodInfo
from ..settings.arguments import NodeResourcesBalancedAllocationArgs
from .node_resources import DeviceCounter, no_devices

GAIN_SINCE = 36
"""The first minor release of Kubernetes that scores by how much a pod improves the balance.

That score runs from 50 to 100, and is 75 if the balance stays the same.
"""

HALF = SCORE_MAX // 2


class BalancedAllocation:
    """Prefers nodes whose CPU and memory utilization would be similar."""

    name = "NodeResourcesBalancedAllocation"

    def __init__(
        self,
        args: NodeResourcesBalancedAllocationArgs | None = None,
        release: Release = DEFAULT,
        count_devices: DeviceCounter = no_devices,
    ) -> None:
        args = args or NodeResourcesBalancedAllocationArgs()
        self.resources = tuple(resource.name for resource in args.resources)
        self._count_devices = count_devices
        self.scores_gain = release.minor >= GAIN_SINCE

    def score(self, pod: PodInfo, node: NodeInfo) -> int:
        """Score the node's balance with the pod, or by how much the pod improves it.

        The balance is 100 if the same share of each resource is in use, and falls with the standard
        deviation of the shares. A pod without requests scores 0 on every node.

        Kubernetes: `BalancedAllocation.Score`, `balancedResourceScorer`.
        """
        shares_before = []
        shares_after = []
        has_requests = False
        for name in self.resources:
            requested = pod.requests.get(name, 0)
            has_requests |= requested > 0
            total = node.allocatable.get(name)
            used = node.requested.get(name, 0)
            if not total:  # DRA devices may provide an extended resource
                total, used = self._count_devices(name, node)
            # CPU, memory and ephemeral storage count even if the pod does not request them.
            if total and (requested or name in ALWAYS_SCORED):
                shares_before.append(used / total if used < total else 1.0)
                used += requested
                shares_after.append(used / total if used < total else 1.0)
        if not has_requests:
            return 0
        balance = int((1 - _deviation(shares_after)) * SCORE_MAX)
        if not self.scores_gain:
            return balance
        balance_before = int((1 - _deviation(shares_before)) * SCORE_MAX)
        # A balance is between 50 and 100, so the gain is between -50 and 50. Map that to 50 to 100.
        return HALF + (HALF + balance - balance_before) // 2

    def normalise(self, scores: Mapping[str, int]) -> Mapping[str, int]:
        return scores


def _deviation(shares: Sequence[float]) -> float:
    """Return the standard deviation, computed in Kubernetes' order so that it rounds the same."""
    if len(shares) <= 2:
        return abs(shares[0] - shares[-1]) / 2 if shares else 0.0
    total = squares = 0.0
    for share in shares:
        total += share
    mean = total / len(shares)
    for share in shares:
        squares += (share - mean) * (share - mean)
    return math.sqrt(squares / len(shares))
