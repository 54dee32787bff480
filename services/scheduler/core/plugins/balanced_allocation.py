"""NodeResourcesBalancedAllocation: prefers nodes whose CPU and memory are used evenly.

Source: kube-scheduler plugins/noderesources/balanced_allocation.go.
"""

import math
from collections.abc import Mapping, Sequence

from pybernetes.rules.pod_resources import ALWAYS_SCORED

from ..framework import SCORE_MAX, NodeInfo, PodInfo
from ..settings.arguments import NodeResourcesBalancedAllocationArgs


class BalancedAllocation:
    """Prefers nodes whose CPU and memory utilization would be similar."""

    name = "NodeResourcesBalancedAllocation"

    def __init__(self, args: NodeResourcesBalancedAllocationArgs | None = None) -> None:
        args = args or NodeResourcesBalancedAllocationArgs()
        self.resources = tuple(each.name for each in args.resources)

    def score(self, pod: PodInfo, node: NodeInfo) -> int:
        """Return 100 for equal shares, down to 50 for a fully used and a free resource.

        A pod without requests changes no balance and is indifferent.
        """
        if not any(pod.requests.get(name) for name in self.resources):
            return 0
        shares = [
            min(1.0, (node.requested.get(name, 0) + pod.requests.get(name, 0)) / allocatable)
            for name in self.resources
            if (allocatable := node.allocatable.get(name))
            and (pod.requests.get(name) or name in ALWAYS_SCORED)
        ]
        return int((1 - _deviation(shares)) * SCORE_MAX)

    def normalise(self, scores: Mapping[str, int]) -> Mapping[str, int]:
        return scores


def _deviation(shares: Sequence[float]) -> float:
    """Return the standard deviation, in Kubernetes' order of operations so that it rounds
    the same.
    """
    if len(shares) <= 2:
        return abs(shares[0] - shares[-1]) / 2 if shares else 0.0
    total = squares = 0.0
    for share in shares:
        total += share
    mean = total / len(shares)
    for share in shares:
        squares += (share - mean) * (share - mean)
    return math.sqrt(squares / len(shares))
