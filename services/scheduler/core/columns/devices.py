"""The DRA filter: nodes with devices are checked one by one, as few pods need devices."""

import numpy as np

from ..framework import SCORE_MAX, PodInfo
from ..plugins.dynamic_resources import DynamicResources
from .table import Ints, Table
from .verdicts import Refusals


class DynamicResourcesForm:
    """The vectorised form of DynamicResources."""

    def __init__(self, plugin: DynamicResources) -> None:
        self._plugin = plugin

    def refuse(self, pod: PodInfo, table: Table, refusals: Refusals) -> bool:
        """Reject nodes without devices; the plugin checks the others if the pod needs devices."""
        if not self._plugin.concerns(pod):
            return True
        if (found := self._plugin.without(pod)) is not None:
            nodes, resources = found
            lacking = np.ones(len(table), np.bool_)
            lacking[[row for row in map(table.row, nodes) if row >= 0]] = False
            for name in resources:
                lacking &= table.allocatable(name) == 0
            for row in np.flatnonzero(lacking)[:1].tolist():
                if why := self._plugin.filter(pod, table.nodes[row]):
                    refusals.refuse(lacking, why)
        return False

    def scores(self, pod: PodInfo, table: Table, rows: Ints) -> Ints:
        """Score nodes by the rank of the firstAvailable subrequests that they satisfy."""
        if not (known := self._plugin.ranks(pod)):
            return np.zeros(len(rows), np.int64)
        names = (table.names[row] for row in rows.tolist())
        ranks = np.array([known.get(name, 0) for name in names], np.int64)
        scores: Ints = SCORE_MAX * ranks // max(1, ranks.max(initial=0))
        return scores
