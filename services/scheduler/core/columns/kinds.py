"""Groups the nodes that are equivalent for a plugin, and calls it once for each group.

This speeds up any plugin with `pod_key` and `node_key` in large clusters. For TaintToleration, say,
nodes with the same taints are one group, or "kind". Its result is cached by the pod's key (the
tolerations), and spread over an array with one entry per node.

For example, if four nodes are in the groups [0, 1, 0, 0], and the groups' scores are [10, 30], the
nodes' scores are [10, 30, 10, 10].
"""

from collections import OrderedDict
from collections.abc import Callable, Hashable
from typing import Any

import numpy as np

from pybernetes.primitives.dataclass import dataclass

from ..framework import Change, NodeInfo, PodInfo, Rejection
from ..optional_methods import ByKind
from .results import FilterResults
from .table import Codes, Ints, Scores, Table

POD_KEYS_MAX = 200
"""The number of pod keys whose results are cached per plugin."""

_UNKNOWN = -1

_POD_CHANGES = frozenset({Change.POD_ADDED, Change.POD_CHANGED, Change.POD_REMOVED})


@dataclass(slots=True)
class _Results:
    """A plugin's cached results for one pod key, by node group."""

    codes: Codes
    """The numbering of the groups, for which `values` is valid."""
    values: Ints
    """For each group: its score, or its index in `reasons`, or `_UNKNOWN`."""
    reasons: list[Rejection | None]
    """The filter's rejections. The first item is None, so the index 0 means that a group passes."""


class GroupedForm:
    """Runs a plugin that has `pod_key` and `node_key` (a `ByKind`) for all nodes at once."""

    def __init__(self, plugin: ByKind) -> None:
        self._plugin: Any = plugin  # a Filter, a Score, or both
        self._depends_on_pods = bool(plugin.wakes_on & _POD_CHANGES)
        """Whether a node's key may depend on its pods, and must be recomputed when they change."""
        self._filter_results: OrderedDict[Hashable, _Results] = OrderedDict()
        self._score_results: OrderedDict[Hashable, _Results] = OrderedDict()

    def reject(self, pod: PodInfo, table: Table, filtered: FilterResults) -> bool:
        """Record in `filtered` which nodes the filter rejects, calling it once per group."""
        pod_key = self._plugin.pod_key(pod)
        if pod_key is not None:
            groups, results = self._groups_and_results(pod_key, table, self._filter_results)

            def reason_index(node: NodeInfo) -> int:
                if (rejection := self._plugin.filter(pod, node)) is None:
                    return 0
                results.reasons.append(rejection)
                return len(results.reasons) - 1

            reason_indexes = _values_by_node(groups, results, table, reason_index)
            filtered.reject_each(reason_indexes, results.reasons)
        return True

    def scores(self, pod: PodInfo, table: Table, rows: Ints) -> Scores:
        """Score the nodes in `rows`, calling the plugin once per group."""
        groups, results = self._groups_and_results(
            self._plugin.pod_key(pod), table, self._score_results
        )
        all_raw = _values_by_node(
            groups, results, table, lambda node: self._plugin.score(pod, node)
        )
        raw_scores = all_raw[rows]
        if (raw_scores == raw_scores[0]).all():
            return self._normalise([int(raw_scores[0])])[0]
        distinct_scores, positions = np.unique(raw_scores, return_inverse=True)
        normalised: Ints = np.array(self._normalise(distinct_scores.tolist()), np.int64)
        return normalised[positions]

    def _normalise(self, distinct_scores: list[int]) -> list[int]:
        # `normalise` takes scores by node name; each distinct score stands in as one node.
        by_name = self._plugin.normalise({str(score): score for score in distinct_scores})
        return [int(by_name[str(score)]) for score in distinct_scores]

    def _groups_and_results(
        self, pod_key: Hashable, table: Table, cache: OrderedDict[Hashable, _Results]
    ) -> tuple[Ints, _Results]:
        """Return each node's group, and the cached results for a pod key."""
        # The table numbers the distinct node keys, and caches that column under `self`. When it
        # renumbers them, it returns a new `Codes` object, which makes the cached results invalid.
        groups, codes = table.coded_column(
            self, self._plugin.node_key, with_pods=self._depends_on_pods
        )
        results = cache.get(pod_key)
        if results is None or results.codes is not codes:
            results = _Results(codes, values=np.zeros(0, np.int64), reasons=[None])
            cache[pod_key] = results
            if len(cache) > POD_KEYS_MAX:
                cache.popitem(last=False)
        cache.move_to_end(pod_key)
        if len(results.values) < len(codes):  # there are new groups; leave room for more
            new = np.full(2 * len(codes) - len(results.values), _UNKNOWN, np.int64)
            results.values = np.concatenate((results.values, new))
        return groups, results


def _values_by_node(
    groups: Ints, results: _Results, table: Table, evaluate: Callable[[NodeInfo], int]
) -> Ints:
    """Return the result for each node. A group without one is evaluated on its first node."""
    values: Ints = results.values[groups]
    (unknown_rows,) = (values == _UNKNOWN).nonzero()
    if len(unknown_rows):
        new_groups, first_indexes = np.unique(groups[unknown_rows], return_index=True)
        for group, index in zip(new_groups.tolist(), first_indexes.tolist(), strict=True):
            results.values[group] = evaluate(table.nodes[unknown_rows[index]])
        values = results.values[groups]
    return values
