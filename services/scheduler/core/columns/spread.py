"""Vectorised PodTopologySpread."""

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
from .counts import at_nodes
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
        keys = {each.key for each in constraints}
        for each in constraints:
            domains, _ = table.domains(each.key)
            pods, is_eligible = self._pods(pod, each, keys, table)
            counts = pods[is_eligible]
            has_min_domains = len(counts) >= (each.spec.min_domains or 1)
            minimum = int(counts.min()) if has_min_domains else 0
            self_match = each.selector.matches(pod.pod.metadata.labels)
            filtered.reject(domains == 0, MISSING_LABEL)
            filtered.reject(
                pods[domains] > each.spec.max_skew + minimum - self_match, SKEW_EXCEEDED
            )
        return True

    def scores(self, pod: PodInfo, table: Table, rows: Ints) -> Scores:
        """Score nodes higher the fewer matching pods their topology domains have."""
        constraints = self._plugin.constraints(pod, "ScheduleAnyway")
        if not constraints:
            return 0
        scores = np.zeros(len(rows), np.int64)
        keys = {each.key for each in constraints} if self._plugin.needs_labels(pod) else set()
        domains = {each.key: table.domains(each.key)[0][rows] for each in constraints}
        scored = np.ones(len(rows), np.bool_)
        for key in keys:
            scored &= domains[key] > 0
        if not scored.any():
            return scores
        total = np.zeros(len(rows), np.float64)
        for each in constraints:
            node_domains = domains[each.key]
            if each.key == HOSTNAME:
                size = int(scored.sum())
                pods = at_nodes(self._plugin.count(pod, each.selector, NODE), NODE, table)[rows]
            else:
                size = int(np.count_nonzero(np.bincount(node_domains[scored])))
                pods = self._pods(pod, each, keys, table)[0][node_domains]
            contribution = pods * math.log(size + 2) + each.spec.max_skew - 1
            total += np.where(node_domains > 0, contribution, 0.0)
        raw_scores = np.floor(total + 0.5).astype(np.int64)
        minimum = int(raw_scores[scored].min())
        maximum = int(raw_scores[scored].max())
        if maximum:
            scores[scored] = SCORE_MAX * (maximum + minimum - raw_scores[scored]) // maximum
        else:
            scores[scored] = SCORE_MAX
        return scores

    def _pods(
        self, pod: PodInfo, constraint: Constraint, keys: set[str], table: Table
    ) -> tuple[Ints, Flags]:
        """Return the matching pods per domain, and which domains are eligible for the pod."""
        is_limited = self._plugin.is_limited(pod, constraint, keys)
        tally = self._plugin.count(pod, constraint.selector, NODE if is_limited else constraint.key)
        counter = self._plugin.domain_counter
        return counter.pods(pod, constraint.spec, keys, table, tally, is_by_node=is_limited)
