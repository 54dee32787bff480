"""The DynamicResources (DRA) plugin for large clusters, on arrays with one row per node.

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
        """Reject the nodes without devices; return False if the others still need the plugin."""
        if not self._plugin.concerns(pod):
            return True
        if (device_nodes := self._plugin.device_nodes(pod)) is not None:
            nodes, extended_resources = device_nodes
            lacking = table.other_than(nodes)  # a mask of the nodes without devices
            for name in extended_resources:  # a device plugin may provide these instead
                lacking &= table.allocatable(name) == 0
            # All these nodes get the same result, so the plugin is asked about the first, if any.
            for row in np.flatnonzero(lacking)[:1].tolist():
                if rejection := self._plugin.filter(pod, table.nodes[row]):
                    filtered.reject(lacking, rejection)
        return False

    def scores(self, pod: PodInfo, table: Table, rows: Ints) -> Scores:
        """Score nodes by the rank of the firstAvailable subrequests that they satisfy."""
        if not (ranks_by_node := self._plugin.ranks(pod)):
            return 0
        names = (table.names[row] for row in rows.tolist())
        ranks = np.array([ranks_by_node.get(name, 0) for name in names], np.int64)
        scores: Ints = SCORE_MAX * ranks // max(1, ranks.max(initial=0))
        return scores
