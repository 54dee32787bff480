"""The vectorised form of the PodTopologySpread plugin.

Pod counts are indexed by domain code, so `pods[domains]` has a count for each node. The formulas
are those of `plugins/pod_topology_spread.py`.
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
        """Reject nodes on which the pod would exceed maxSkew.

        Always returns True, which tells the caller that no check per node is left.
        """
        if self._plugin.uses_system_defaults(pod):
            return True  # they never reject a node
        constraints = self._plugin.constraints(pod, "DoNotSchedule")
        required_labels = {constraint.key for constraint in constraints}
        for constraint in constraints:
            domains, _ = table.domains(constraint.key)
            pods, is_eligible = self._count_pods(pod, constraint, required_labels, table)
            counts = pods[is_eligible]
            has_min_domains = len(counts) >= (constraint.spec.min_domains or 1)
            minimum = int(counts.min()) if has_min_domains else 0
            # The skew is `pods + self_match - minimum`, where the new pod itself counts as 1 if
            # it matches the selector.
            self_match = constraint.selector.matches(pod.pod.metadata.labels)
            filtered.reject(domains == 0, MISSING_LABEL)
            pods_max = constraint.spec.max_skew + minimum - self_match
            filtered.reject(pods[domains] > pods_max, SKEW_EXCEEDED)
        return True

    def scores(self, pod: PodInfo, table: Table, rows: Ints) -> Scores:
        """Score the nodes in `rows` higher the fewer matching pods their topology domains have.

        A node that lacks a required topology label scores 0.
        """
        constraints = self._plugin.constraints(pod, "ScheduleAnyway")
        if not constraints:
            return 0
        required_labels = set[str]()
        if not self._plugin.uses_system_defaults(pod):
            required_labels = {constraint.key for constraint in constraints}
        domains = {}
        for constraint in constraints:
            all_domains, _ = table.domains(constraint.key)
            domains[constraint.key] = all_domains[rows]
        is_scored = np.ones(len(rows), np.bool_)
        for key in required_labels:
            is_scored &= domains[key] > 0
        scores = np.zeros(len(rows), np.int64)
        if not is_scored.any():
            return scores

        # Sum up a penalty for each node. A topology with more domains weighs more.
        penalties = np.zeros(len(rows), np.float64)
        for constraint in constraints:
            node_domains = domains[constraint.key]
            if constraint.key == HOSTNAME:
                domain_count = int(is_scored.sum())
                tally = self._plugin.count_matching(pod, constraint.selector, NODE)
                pods = counts_by_node(tally, NODE, table)[rows]
            else:
                # Count the distinct domains among the scored nodes.
                domain_count = int(np.count_nonzero(np.bincount(node_domains[is_scored])))
                pods_by_domain, _ = self._count_pods(pod, constraint, required_labels, table)
                pods = pods_by_domain[node_domains]
            # Kubernetes: `scoreForCount`, with `topologyNormalizingWeight` as the logarithm.
            penalty = pods * math.log(domain_count + 2) + constraint.spec.max_skew - 1
            penalties += np.where(node_domains > 0, penalty, 0.0)

        # Normalise, so that the lowest penalty gets SCORE_MAX.
        rounded = np.floor(penalties + 0.5).astype(np.int64)[is_scored]
        minimum = int(rounded.min())
        maximum = int(rounded.max())
        if maximum:
            scores[is_scored] = SCORE_MAX * (maximum + minimum - rounded) // maximum
        else:
            scores[is_scored] = SCORE_MAX
        return scores

    def _count_pods(
        self, pod: PodInfo, constraint: Constraint, required_labels: set[str], table: Table
    ) -> tuple[Ints, Flags]:
        """Return the matching pods per domain, and which domains are eligible for the pod."""
        # If only some nodes of a domain may be eligible, the pods must be counted by node.
        may_exclude_nodes = self._plugin.may_exclude_nodes(pod, constraint, required_labels)
        tally = self._plugin.count_matching(
            pod, constraint.selector, NODE if may_exclude_nodes else constraint.key
        )
        counter = self._plugin.domain_counter
        return counter.count_pods(
            pod, constraint.spec, required_labels, table, tally, is_by_node=may_exclude_nodes
        )
