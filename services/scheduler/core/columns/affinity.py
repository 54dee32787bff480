"""Vectorised inter-pod affinity and anti-affinity."""

import numpy as np

from ..framework import SCORE_MAX, PodInfo
from ..plugins.inter_pod_affinity import KEPT_APART, NOT_APART, NOT_NEAR, InterPodAffinity
from .counts import at_nodes
from .table import Ints, Table
from .verdicts import Refusals


class InterPodAffinityForm:
    """The vectorised form of InterPodAffinity."""

    def __init__(self, plugin: InterPodAffinity) -> None:
        self._plugin = plugin

    def refuse(self, pod: PodInfo, table: Table, refusals: Refusals) -> bool:
        """Reject nodes that violate required pod affinity or anti-affinity."""
        known = self._plugin.answers(pod)
        is_first = known.is_first
        for term, tally in known.near:
            if is_first:
                refusals.refuse(table.places(term.topology_key)[0] == 0, NOT_NEAR)
            else:
                refusals.refuse(at_nodes(tally, term.topology_key, table) == 0, NOT_NEAR)
        for places, why in ((known.apart, NOT_APART), (known.kept_apart, KEPT_APART)):
            for term, tally in places:
                if tally:
                    refusals.refuse(at_nodes(tally, term.topology_key, table) > 0, why)
        return True

    def scores(self, pod: PodInfo, table: Table, rows: Ints) -> Ints:
        """Return the summed weights of the preferred terms that each node meets, normalised."""
        total = np.zeros(len(rows), np.int64)
        for key, tally, weight in self._plugin.answers(pod).wishes:
            total += weight * at_nodes(tally, key, table)[rows]
        least = total.min()
        spread = total.max() - least
        return SCORE_MAX * (total - least) // spread if spread else np.zeros(len(rows), np.int64)
