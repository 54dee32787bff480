"""NodeResourcesFit and NodeResourcesBalancedAllocation for large clusters, on NumPy arrays.

The arithmetic is that of the two plugins in `plugins/`, which are easier to read. The table caches
scores by the pod's requests, so the next such pod recomputes only the nodes that have changed.
"""

from collections.abc import Callable, Sequence
from functools import partial

import numpy as np

from pybernetes.rules.pod_resources import ALWAYS_SCORED, PODS

from ..framework import SCORE_MAX, NodeInfo, PodInfo, Rejection
from ..plugins.balanced_allocation import HALF, BalancedAllocation
from ..plugins.node_resources import NodeResourcesFit, interpolate, scored_requests
from ..settings.arguments import ScoringStrategy
from .nominated import nothing_reserved
from .results import FEASIBLE, FilterResults
from .table import Flags, Floats, Ints, Scores, Table

_LAST_BIT = 62
"""The last bit of the resource mask.

Further resources share it, so nodes lacking different ones may get the same reason.
"""


class FitForm:
    """The vectorised form of NodeResourcesFit."""

    def __init__(self, plugin: NodeResourcesFit, strategy: ScoringStrategy) -> None:
        self._plugin = plugin
        self._strategy = strategy
        self._extended_resources = [
            resource.name for resource in strategy.resources if "/" in resource.name
        ]
        self._score_by_percent: Ints | None = None
        """The score for each utilization percentage, with RequestedToCapacityRatio."""
        if (ratio := strategy.requested_to_capacity_ratio) is not None:
            rates = [interpolate(ratio.shape, used) for used in range(SCORE_MAX + 1)]
            self._score_by_percent = np.array(rates, np.int64)

    def reject(self, pod: PodInfo, table: Table, filtered: FilterResults) -> bool:
        """Record in `filtered` the nodes with insufficient resources."""
        self.reject_with_reserved(nothing_reserved, pod, table, filtered, self._plugin.filter)
        return True

    def reject_with_reserved(
        self,
        reserved: Callable[[str], Ints | int],
        pod: PodInfo,
        table: Table,
        filtered: FilterResults,
        check: Callable[[PodInfo, NodeInfo], Rejection | None],
    ) -> None:
        """Reject nodes with insufficient resources after subtracting `reserved`.

        `reserved` returns how much of a resource each node holds for nominated pods. Nodes that
        lack the same resources share one rejection, which `check` computes for one of them.
        """
        # Each node gets a mask with a bit for each resource that it lacks. For a pod that requests
        # CPU and then memory, bit 1 is the pod count, bit 2 CPU and bit 3 memory. Bit 0 is set if a
        # request exceeds even the allocatable amount.
        shortage_masks = np.zeros(len(table), np.int64)
        is_any_short = False
        for bit, (name, amount) in enumerate({PODS: 1, **pod.requests}.items(), 1):
            if amount > 0 and not self._plugin.ignores(name):
                allocatable = table.allocatable(name)
                is_short = amount + reserved(name) > allocatable - table.requested(name)
                if name in self._plugin.devices:  # DRA may provide it on nodes that have none
                    is_short &= allocatable > 0
                if is_short.any():
                    is_any_short = True
                    shortage_masks |= is_short.astype(np.int64) << min(bit, _LAST_BIT)
                    shortage_masks |= is_short & (amount > allocatable)
        if is_any_short:
            _reject_by_mask(shortage_masks, pod, table, filtered, check)

    def scores(self, pod: PodInfo, table: Table, rows: Ints) -> Scores:
        """Return the weighted average of the resources' scores."""
        scored = scored_requests(pod)
        requested = tuple(scored.get(resource.name, 0) for resource in self._strategy.resources)
        vectorised = partial(self._compute_scores, requested, table)
        score_node = partial(self._plugin.score, pod)
        # Extended resources that Dynamic Resource Allocation (DRA) provides are scored node by
        # node.
        if any(
            scored.get(name) and table.is_backed_by_dra(name) for name in self._extended_resources
        ):
            return table.compute_per_node(score_node, rows)
        return table.vectorised_column((self, requested), vectorised, score_node)[rows]

    def _compute_scores(self, amounts: Sequence[int], table: Table, rows: Ints) -> Ints:
        """Compute the scores of `rows`.

        `amounts` has the pod's request for each scored resource.
        """
        total = np.zeros(len(rows), np.int64)
        weight_sums = np.zeros(len(rows), np.int64)
        for resource, requested in zip(self._strategy.resources, amounts, strict=True):
            if not requested and resource.name not in ALWAYS_SCORED:
                continue
            allocatable = table.allocatable(resource.name)[rows]
            weight = np.where(allocatable > 0, resource.weight, 0)
            # Avoid a division by 0. Such nodes have the weight 0 anyway.
            allocatable = np.maximum(allocatable, 1)
            used = np.minimum(table.counted(resource.name)[rows] + requested, allocatable)
            score = self._resource_score(used, allocatable)
            if self._score_by_percent is not None:
                weight[score == 0] = 0
            total += score * weight
            weight_sums += weight
        if self._score_by_percent is not None:
            # This strategy rounds to the nearest integer: t / w + 1/2 is (2t + w) / 2w.
            total = 2 * total + weight_sums
            weight_sums = 2 * weight_sums
        scores: Ints = total // np.maximum(weight_sums, 1)
        return scores

    def _resource_score(self, used: Ints, allocatable: Ints) -> Ints:
        """Return the score for one resource's usage with the pod added."""
        if self._score_by_percent is not None:
            rates: Ints = self._score_by_percent[used * SCORE_MAX // allocatable]
            return rates
        amount: Ints = used if self._strategy.type == "MostAllocated" else allocatable - used
        return amount * SCORE_MAX // allocatable


def _reject_by_mask(
    shortage_masks: Ints,
    pod: PodInfo,
    table: Table,
    filtered: FilterResults,
    check: Callable[[PodInfo, NodeInfo], Rejection | None],
) -> None:
    """Reject each node whose mask is not 0, calling `check` once for each distinct mask."""
    shortage_masks[filtered.codes != FEASIBLE] = 0  # an earlier plugin has rejected these nodes
    if not shortage_masks.any():
        return
    # Group the nodes by mask. For [0, 4, 8, 4], `masks` is [0, 4, 8], `first_rows` is [0, 1, 2],
    # and `codes`, each node's index in `masks`, is [0, 1, 2, 1].
    masks, first_rows, codes = np.unique(shortage_masks, return_index=True, return_inverse=True)
    reasons = [check(pod, table.nodes[row]) for row in first_rows[masks > 0].tolist()]
    # Entry 0 of the reasons must mean "not rejected". If no node has the mask 0, shift the indexes
    # past that entry.
    offset = 1 if masks[0] > 0 else 0
    filtered.reject_each(codes + offset, [None, *reasons])


class BalancedForm:
    """The vectorised form of NodeResourcesBalancedAllocation."""

    def __init__(self, plugin: BalancedAllocation) -> None:
        self._plugin = plugin
        self._resources = plugin.resources
        self._extended_resources = [name for name in plugin.resources if "/" in name]

    def scores(self, pod: PodInfo, table: Table, rows: Ints) -> Scores:
        """Score nodes by how balanced their resource utilization is; 100 is even."""
        requested = tuple(pod.requests.get(name, 0) for name in self._resources)
        if not any(requested):
            return 0
        vectorised = partial(self._compute_scores, requested, table)
        score_node = partial(self._plugin.score, pod)
        if any(
            pod.requests.get(name) and table.is_backed_by_dra(name)
            for name in self._extended_resources
        ):
            return table.compute_per_node(score_node, rows)
        return table.vectorised_column((self, requested), vectorised, score_node)[rows]

    def _compute_scores(self, amounts: Sequence[int], table: Table, rows: Ints) -> Ints:
        """Compute the scores of `rows` from their utilization before and after adding the pod."""
        before = []
        after = []
        for name, requested in zip(self._resources, amounts, strict=True):
            if not requested and name not in ALWAYS_SCORED:
                continue
            allocatable = table.allocatable(name)[rows]
            used = table.requested(name)[rows]
            has_resource = allocatable > 0
            total = np.maximum(allocatable, 1)
            before.append((has_resource, np.minimum(1.0, used / total)))
            after.append((has_resource, np.minimum(1.0, (used + requested) / total)))
        if not self._plugin.scores_gain:  # older Kubernetes releases score only the final balance
            return _balance(after)
        # Score the change. HALF is 50, so an unchanged balance scores 75, and a better one more.
        return HALF + (HALF + _balance(after) - _balance(before)) // 2


def _balance(shares: Sequence[tuple[Flags, Floats]]) -> Ints:
    """Return each node's balance. With 20 % of its CPU and 60 % of its memory in use, it is 80."""
    return ((1 - _deviation(shares)) * SCORE_MAX).astype(np.int64)


def _deviation(shares: Sequence[tuple[Flags, Floats]]) -> Floats:
    """Return each node's standard deviation of utilization, over the resources that it has.

    `shares` has two arrays for each resource: whether a node has it, and the fraction in use. The
    deviation of two values is half their distance.
    """
    if len(shares) <= 2:
        has_first, first = shares[0]
        has_last, last = shares[-1]
        return np.where(has_first & has_last, np.abs(first - last) / 2, 0.0)
    _, first = shares[0]
    size = len(first)
    count = np.zeros(size, np.int64)
    total = np.zeros(size)
    squares = np.zeros(size)
    lowest = np.ones(size)
    highest = np.zeros(size)
    for has_resource, share in shares:
        count += has_resource
        total += np.where(has_resource, share, 0.0)
        lowest = np.where(has_resource, np.minimum(lowest, share), lowest)
        highest = np.where(has_resource, np.maximum(highest, share), highest)
    mean = total / np.maximum(count, 1)
    for has_resource, share in shares:
        squares += np.where(has_resource, (share - mean) * (share - mean), 0.0)
    deviation_of_two = np.maximum(highest - lowest, 0.0) / 2
    return np.where(count > 2, np.sqrt(squares / np.maximum(count, 1)), deviation_of_two)
