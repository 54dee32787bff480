"""The PodTopologySpread plugin for large clusters: it handles all nodes at once, as arrays.

`table.domains(key)` gives each node's topology domain as an integer code, which is 0 if the node
lacks the label. Pod counts are indexed by that code, so `pods[domains]` has a count for each node.
The formulas are those of `plugins/pod_topology_spread.py`.
"""

import math

import numpy as np

from pybernetes.machinery.well_known import HOSTNAME

from ..framework import SCORE_MAX, PodInfo
from ..plugins.pod_topology_spread import (
    MISSING_LABEL,
    SKEW_EXCEEDED,
    Constraint,
    PodTopologySpread,
)
from ..pod_counts import NODE
from .counts import counts_by_node
from .results import FilterResults
from .table import Flags, Ints, Scores, Table


class PodTopologySpreadForm:
    """The vectorised form of PodTopologySpread."""

    def __init__(self, plugin: PodTopologySpread) -> None:
        self._plugin = plugin

    def reject(self, pod: PodInfo, table: Table, filtered: FilterResults) -> bool:
        """Reject nodes on which the pod would exceed maxSkew."""
        if not self._plugin.needs_labels(pod):
            return True
        constraints = self._plugin.constraints(pod, "DoNotSchedule")
        keys = {constraint.key for constraint in constraints}
        for constraint in constraints:
            domains, _ = table.domains(constraint.key)
            pods, is_eligible = self._count_pods(pod, constraint, keys, table)
            counts = pods[is_eligible]
            has_min_domains = len(counts) >= (constraint.spec.min_domains or 1)
            minimum = int(counts.min()) if has_min_domains else 0
            self_match = constraint.selector.matches(pod.pod.metadata.labels)
            filtered.reject(domains == 0, MISSING_LABEL)
            filtered.reject(
                pods[domains] > constraint.spec.max_skew + minimum - self_match, SKEW_EXCEEDED
            )
        return True

    def scores(self, pod: PodInfo, table: Table, rows: Ints) -> Scores:
        """Score nodes higher the fewer matching pods their topology domains have."""
        constraints = self._plugin.constraints(pod, "ScheduleAnyway")
        if not constraints:
            return 0
        scores = np.zeros(len(rows), np.int64)
        keys = (
            {constraint.key for constraint in constraints}
            if self._plugin.needs_labels(pod)
            else set()
        )
        domains = {}
        for constraint in constraints:
            all_domains, _ = table.domains(constraint.key)
            domains[constraint.key] = all_domains[rows]
        scored = np.ones(len(rows), np.bool_)
        for key in keys:
            scored &= domains[key] > 0
        if not scored.any():
            return scores
        total = np.zeros(len(rows), np.float64)
        for constraint in constraints:
            node_domains = domains[constraint.key]
            if constraint.key == HOSTNAME:
                size = int(scored.sum())
                pods = counts_by_node(
                    self._plugin.count(pod, constraint.selector, NODE), NODE, table
                )[rows]
            else:
                size = int(np.count_nonzero(np.bincount(node_domains[scored])))
                pods_by_domain, _ = self._count_pods(pod, constraint, keys, table)
                pods = pods_by_domain[node_domains]
            contribution = pods * math.log(size + 2) + constraint.spec.max_skew - 1
            total += np.where(node_domains > 0, contribution, 0.0)
        raw_scores = np.floor(total + 0.5).astype(np.int64)
        minimum = int(raw_scores[scored].min())
        maximum = int(raw_scores[scored].max())
        if maximum:
            scores[scored] = SCORE_MAX * (maximum + minimum - raw_scores[scored]) // maximum
        else:
            scores[scored] = SCORE_MAX
        return scores

    def _count_pods(
        self, pod: PodInfo, constraint: Constraint, keys: set[str], table: Table
    ) -> tuple[Ints, Flags]:
        """Return the matching pods per domain, and which domains are eligible for the pod."""
        is_limited = self._plugin.is_limited(pod, constraint, keys)
        tally = self._plugin.count(pod, constraint.selector, NODE if is_limited else constraint.key)
        counter = self._plugin.domain_counter
        return counter.pods(pod, constraint.spec, keys, table, tally, is_by_node=is_limited)
