"""The vectorised form of the DynamicResources (DRA) plugin.

Only the nodes without devices are rejected at once. The others are checked one by one, since few
pods need devices.
"""

import numpy as np

from ..framework import SCORE_MAX, PodInfo
from ..plugins.dynamic_resources import DynamicResources
from .results import FilterResults
from .table import Ints, Scores, Table


class DynamicResourcesForm:
    """The vectorised form of DynamicResources."""

    def __init__(self, plugin: DynamicResources) -> None:
        self._plugin = plugin

    def reject(self, pod: PodInfo, table: Table, filtered: FilterResults) -> bool:
        """Record in `filtered` that the nodes without devices cannot run the pod."""
        if not self._plugin.concerns(pod):
            return True
        # None means that no node can be ruled out without checking it.
        if (device_nodes := self._plugin.device_nodes(pod)) is not None:
            nodes, extended_resources = device_nodes
            lacking = table.other_than(nodes)
            for name in extended_resources:  # a device plugin may provide these instead
                lacking &= table.allocatable(name) == 0
            # All these nodes get the same result, so the plugin is asked about the first, if any.
            for row in np.flatnonzero(lacking)[:1].tolist():
                if rejection := self._plugin.filter(pod, table.nodes[row]):
                    filtered.reject(lacking, rejection)
        return False

    def scores(self, pod: PodInfo, table: Table, rows: Ints) -> Scores:
        """Score the nodes in `rows`, scaled so that the best gets SCORE_MAX.

        A claim may list alternatives in `firstAvailable`. While filtering, the plugin has ranked
        each node by the alternatives that it satisfies.
        """
        if not (ranks_by_node := self._plugin.ranks(pod)):
            return 0
        names = (table.names[row] for row in rows.tolist())
        ranks = np.array([ranks_by_node.get(name, 0) for name in names], np.int64)
        scores: Ints = SCORE_MAX * ranks // int(ranks.max(initial=1))
        return scores
