"""The vectorised form of the InterPodAffinity plugin."""

import numpy as np

from ..framework import SCORE_MAX, PodInfo
from ..plugins.inter_pod_affinity import (
    AFFINITY_MISMATCH,
    ANTI_AFFINITY_MISMATCH,
    EXISTING_ANTI_AFFINITY,
    InterPodAffinity,
)
from .counts import counts_by_node
from .results import FilterResults
from .table import Ints, Scores, Table


class InterPodAffinityForm:
    """The vectorised form of InterPodAffinity."""

    def __init__(self, plugin: InterPodAffinity) -> None:
        self._plugin = plugin

    def reject(self, pod: PodInfo, table: Table, filtered: FilterResults) -> bool:
        """Mark in `filtered` the nodes that violate required pod affinity or anti-affinity."""
        state = self._plugin.counts_for(pod)
        is_first = state.is_first
        for term, tally in state.affinity:
            if is_first:
                # No pod matches the terms yet, except this one. It needs only a node with the
                # topology label; the domain of a node without that label is 0.
                domains, _ = table.domains(term.topology_key)
                filtered.reject(domains == 0, AFFINITY_MISMATCH)
            else:
                filtered.reject(
                    counts_by_node(tally, term.topology_key, table) == 0, AFFINITY_MISMATCH
                )
        for terms, rejection in (
            (state.anti_affinity, ANTI_AFFINITY_MISMATCH),
            (state.existing_anti_affinity, EXISTING_ANTI_AFFINITY),
        ):
            for term, tally in terms:
                if tally:
                    filtered.reject(counts_by_node(tally, term.topology_key, table) > 0, rejection)
        return True

    def scores(self, pod: PodInfo, table: Table, rows: Ints) -> Scores:
        """Score the nodes in `rows` by the summed weights of the preferred terms that they meet.

        The sums are scaled to the range 0 to SCORE_MAX.
        """
        if not (terms := self._plugin.counts_for(pod).scoring_terms):
            return 0
        total = np.zeros(len(rows), np.int64)
        for key, tally, weight in terms:
            total += weight * counts_by_node(tally, key, table)[rows]
        minimum = total.min()
        spread = total.max() - minimum
        return (SCORE_MAX * ((total - minimum) / spread)).astype(np.int64) if spread else 0
