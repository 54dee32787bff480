"""Groups the nodes that are equivalent for a plugin, and calls it once for each group.

This speeds up any plugin with `pod_key` and `node_key` in large clusters. For TaintToleration, say,
nodes with the same taints are one group, or "kind". Its result is cached by the pod's key (the
tolerations), and spread over an array with one entry per node.
"""

from collections import OrderedDict
from collections.abc import Hashable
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


class GroupedForm:
    """The vectorised form of any `ByKind` plugin."""

    def __init__(self, plugin: ByKind) -> None:
        self._plugin: Any = plugin  # a Filter, a Score, or both
        self._with_pods = bool(plugin.wakes_on & _POD_CHANGES)
        self._filter_results: OrderedDict[Hashable, _Results] = OrderedDict()
        self._score_results: OrderedDict[Hashable, _Results] = OrderedDict()

    def reject(self, pod: PodInfo, table: Table, filtered: FilterResults) -> bool:
        """Reject nodes, calling the filter once per group."""
        pod_key = self._plugin.pod_key(pod)
        if pod_key is not None:

            def evaluate(node: NodeInfo) -> int:
                if (rejection := self._plugin.filter(pod, node)) is None:
                    return 0
                results.reasons.append(rejection)
                return len(results.reasons) - 1

            groups, results = self._results(pod_key, table, self._filter_results)
            filtered.reject_each(_evaluate(groups, results, table, evaluate), results.reasons)
        return True

    def scores(self, pod: PodInfo, table: Table, rows: Ints) -> Scores:
        """Score nodes, calling the plugin once per group."""
        groups, results = self._results(self._plugin.pod_key(pod), table, self._score_results)
        raw = _evaluate(groups, results, table, lambda node: self._plugin.score(pod, node))[rows]
        is_same = (raw == raw[0]).all()
        distinct, inverse = (raw[:1], 0) if is_same else np.unique(raw, return_inverse=True)
        # `normalise` takes scores by node name; each distinct score stands in as one node.
        normalised = self._plugin.normalise({str(score): score for score in distinct.tolist()})
        scores = np.array([normalised[str(score)] for score in distinct.tolist()], np.int64)
        return int(scores[0]) if is_same else scores[inverse]

    def _results(
        self, pod_key: Hashable, table: Table, cache: OrderedDict[Hashable, _Results]
    ) -> tuple[Ints, _Results]:
        """Return each node's group, and the cached results for a pod key."""
        groups, codes = table.coded(self, self._plugin.node_key, with_pods=self._with_pods)
        results = cache.get(pod_key)
        if results is None or results.codes is not codes:
            results = cache[pod_key] = _Results(codes, np.zeros(0, np.int64), [None])
            if len(cache) > POD_KEYS_MAX:
                cache.popitem(last=False)
        cache.move_to_end(pod_key)
        if len(results.values) < len(codes):
            new = np.full(2 * len(codes) - len(results.values), _UNKNOWN, np.int64)
            results.values = np.concatenate((results.values, new))
        return groups, results


def _evaluate(groups: Ints, results: _Results, table: Table, evaluate: Any) -> Ints:
    """Return the result for each node, evaluating groups that are not cached yet."""
    values: Ints = results.values[groups]
    (unknown,) = (values == _UNKNOWN).nonzero()
    if len(unknown):
        new, first = np.unique(groups[unknown], return_index=True)
        for group, index in zip(new.tolist(), first.tolist(), strict=True):
            results.values[group] = evaluate(table.nodes[unknown[index]])
        values = results.values[groups]
    return values
