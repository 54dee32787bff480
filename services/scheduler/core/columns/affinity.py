"""The InterPodAffinity plugin for large clusters: it handles all nodes at once, as arrays.

Each array has one entry per row of the node `Table`. A tally counts the pods that match a term, by
topology domain. `form.py` describes the two methods.
"""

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
        """Reject nodes that violate required pod affinity or anti-affinity."""
        state = self._plugin.counts_for(pod)
        is_first = state.is_first
        for term, tally in state.affinity:
            if is_first:
                # The first pod of its group needs only a node with the topology label.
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
        """Return the summed weights of the preferred terms that each node meets, normalised."""
        if not (terms := self._plugin.counts_for(pod).scoring_terms):
            return 0
        total = np.zeros(len(rows), np.int64)
        for key, tally, weight in terms:
            total += weight * counts_by_node(tally, key, table)[rows]
        minimum = total.min()
        spread = total.max() - minimum
        return (SCORE_MAX * ((total - minimum) / spread)).astype(np.int64) if spread else 0
