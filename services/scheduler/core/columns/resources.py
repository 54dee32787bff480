"""Vectorised NodeResourcesFit and NodeResourcesBalancedAllocation."""

from collections.abc import Callable, Sequence
from functools import partial

import numpy as np

from pybernetes.rules.pod_resources import ALWAYS_SCORED, PODS

from ..framework import SCORE_MAX, NodeInfo, PodInfo, Rejection
from ..plugins.balanced_allocation import HALF, BalancedAllocation
from ..plugins.node_resources import NodeResourcesFit, interpolate, scored_requests
from ..settings.arguments import ScoringStrategy
from .nominated import none_nominated
from .results import FilterResults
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
        self._extended = [each.name for each in strategy.resources if "/" in each.name]
        self._rates: Ints | None = None
        """The score for each utilization percentage, with RequestedToCapacityRatio."""
        if (ratio := strategy.requested_to_capacity_ratio) is not None:
            rates = [interpolate(ratio.shape, used) for used in range(SCORE_MAX + 1)]
            self._rates = np.array(rates, np.int64)

    def reject(self, pod: PodInfo, table: Table, filtered: FilterResults) -> bool:
        """Reject nodes with insufficient resources."""
        self.reject_with_reserved(none_nominated, pod, table, filtered, self._plugin.filter)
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

        Nodes that lack the same resources share one rejection, which `check` computes for one of
        them.
        """
        # a bit per resource; bit 0 if the request exceeds allocatable
        insufficient = np.zeros(len(table), np.int64)
        is_any_short = False
        for bit, (name, amount) in enumerate({PODS: 1, **pod.requests}.items(), 1):
            if amount > 0 and not self._plugin.ignores(name):
                allocatable = table.allocatable(name)
                short = amount + reserved(name) > allocatable - table.requested(name)
                if name in self._plugin.devices:
                    short &= allocatable > 0
                if short.any():
                    is_any_short = True
                    insufficient |= short.astype(np.int64) << min(bit, _LAST_BIT)
                    insufficient |= short & (amount > allocatable)
        if not is_any_short:
            return
        insufficient[filtered.codes > 0] = 0
        if insufficient.any():
            kinds, first, codes = np.unique(insufficient, return_index=True, return_inverse=True)
            reasons = [check(pod, table.nodes[row]) for row in first[kinds > 0].tolist()]
            filtered.reject_each(codes + (kinds[0] > 0), [None, *reasons])

    def scores(self, pod: PodInfo, table: Table, rows: Ints) -> Scores:
        """Return the weighted average of the resources' scores."""
        scored = scored_requests(pod)
        requested = tuple(scored.get(each.name, 0) for each in self._strategy.resources)
        vectorised = partial(self._scores, requested, table)
        one = partial(self._plugin.score, pod)
        if any(scored.get(name) and table.is_backed_by_dra(name) for name in self._extended):
            return table.each(one, rows)
        return table.computed((self, requested), vectorised, one)[rows]

    def _scores(self, amounts: Sequence[int], table: Table, rows: Ints) -> Ints:
        total = np.zeros(len(rows), np.int64)
        weights = np.zeros(len(rows), np.int64)
        for each, requested in zip(self._strategy.resources, amounts, strict=True):
            if not requested and each.name not in ALWAYS_SCORED:
                continue
            allocatable = table.allocatable(each.name)[rows]
            weight = np.where(allocatable > 0, each.weight, 0)
            allocatable = np.maximum(allocatable, 1)
            score = self._rate(
                np.minimum(table.counted(each.name)[rows] + requested, allocatable), allocatable
            )
            if self._rates is not None:
                weight[score == 0] = 0
            total += score * weight
            weights += weight
        if self._rates is not None:
            total = 2 * total + weights
            weights = 2 * weights
        scores: Ints = total // np.maximum(weights, 1)
        return scores

    def _rate(self, used: Ints, allocatable: Ints) -> Ints:
        """Return the score for one resource's usage with the pod added."""
        if self._rates is not None:
            rates: Ints = self._rates[used * SCORE_MAX // allocatable]
            return rates
        amount: Ints = used if self._strategy.type == "MostAllocated" else allocatable - used
        return amount * SCORE_MAX // allocatable


class BalancedForm:
    """The vectorised form of NodeResourcesBalancedAllocation."""

    def __init__(self, plugin: BalancedAllocation) -> None:
        self._plugin = plugin
        self._resources = plugin.resources
        self._extended = [name for name in plugin.resources if "/" in name]

    def scores(self, pod: PodInfo, table: Table, rows: Ints) -> Scores:
        """Score nodes by how balanced their resource utilization is; 100 is even."""
        requested = tuple(pod.requests.get(name, 0) for name in self._resources)
        if not any(requested):
            return 0
        vectorised = partial(self._scores, requested, table)
        one = partial(self._plugin.score, pod)
        if any(pod.requests.get(name) and table.is_backed_by_dra(name) for name in self._extended):
            return table.each(one, rows)
        return table.computed((self, requested), vectorised, one)[rows]

    def _scores(self, amounts: Sequence[int], table: Table, rows: Ints) -> Ints:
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
        if not self._plugin.scores_gain:
            return _balance(after)
        return HALF + (HALF + _balance(after) - _balance(before)) // 2


def _balance(shares: Sequence[tuple[Flags, Floats]]) -> Ints:
    return ((1 - _deviation(shares)) * SCORE_MAX).astype(np.int64)


def _deviation(shares: Sequence[tuple[Flags, Floats]]) -> Floats:
    """Return each node's standard deviation of utilization, over the resources that it has."""
    if len(shares) <= 2:
        has_first, first = shares[0]
        has_last, last = shares[-1]
        return np.where(has_first & has_last, np.abs(first - last) / 2, 0.0)
    size = len(shares[0][0])
    count = np.zeros(size, np.int64)
    total = np.zeros(size)
    squares = np.zeros(size)
    lowest = np.ones(size)
    highest = np.zeros(size)
    for has_resource, share in shares:
        count += has_resource
        total += np.where(has_resource, share, 0.0)
        lowest, highest = np.where(
            has_resource, (np.minimum(lowest, share), np.maximum(highest, share)), (lowest, highest)
        )
    mean = total / np.maximum(count, 1)
    for has_resource, share in shares:
        squares += np.where(has_resource, (share - mean) * (share - mean), 0.0)
    of_two = np.maximum(highest - lowest, 0.0) / 2
    return np.where(count > 2, np.sqrt(squares / np.maximum(count, 1)), of_two)
