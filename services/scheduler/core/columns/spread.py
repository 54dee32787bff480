"""Vectorised PodTopologySpread."""

import math

import numpy as np

from pybernetes.machinery.dataclass import dataclass

from ..framework import SCORE_MAX, PodInfo
from ..plugins.node_affinity import restricts_nodes
from ..plugins.pod_topology_spread import (
    HOSTNAME,
    MISSING_LABEL,
    SKEW_EXCEEDED,
    Constraint,
    EligibleDomains,
    PodTopologySpread,
)
from ..plugins.taint_toleration import TaintToleration
from ..pod_counts import NODE
from .counts import at_nodes, by_domain
from .kinds import Kinds
from .nodes import selected_by
from .results import FilterResults
from .table import Codes, Flags, Ints, Table


@dataclass(frozen=True, slots=True)
class _DomainCounts:
    """The number of matching pods by topology domain."""

    codes: Codes
    counts: Ints

    def get(self, domain: str, default: int, /) -> int:
        code = self.codes.lookup(domain)
        return int(self.counts[code]) if 0 < code < len(self.counts) else default


class PodTopologySpreadForm:
    """The vectorised form of PodTopologySpread."""

    def __init__(self, plugin: PodTopologySpread, taints: TaintToleration) -> None:
        self._plugin = plugin
        self._taints = Kinds(taints)

    def reject(self, pod: PodInfo, table: Table, filtered: FilterResults) -> bool:
        """Reject nodes on which the pod would exceed maxSkew."""
        if not self._plugin.needs_labels(pod):
            return True
        found = self._plugin.constraints(pod, "DoNotSchedule")
        keys = {each.key for each in found}
        for each in found:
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

    def scores(self, pod: PodInfo, table: Table, rows: Ints) -> Ints:
        """Score nodes higher the fewer matching pods their topology domains have."""
        found = self._plugin.constraints(pod, "ScheduleAnyway")
        scores = np.zeros(len(rows), np.int64)
        if not found:
            return scores
        keys = {each.key for each in found} if self._plugin.needs_labels(pod) else set()
        domains = {each.key: table.domains(each.key)[0][rows] for each in found}
        scored = np.ones(len(rows), np.bool_)
        for key in keys:
            scored &= domains[key] > 0
        if not scored.any():
            return scores
        total = np.zeros(len(rows), np.float64)
        for each in found:
            node_domains = domains[each.key]
            if each.key == HOSTNAME:
                size = int(scored.sum())
                pods = at_nodes(self._plugin.count(pod, each.selector, NODE), NODE, table)[rows]
            else:
                size = int(np.count_nonzero(np.bincount(node_domains[scored])))
                pods = self._pods(pod, each, keys, table)[0][node_domains]
            contribution = pods * math.log(size + 2) + each.spec.max_skew - 1
            total += np.where(node_domains > 0, contribution, 0.0)
        counted = np.floor(total + 0.5).astype(np.int64)
        minimum, maximum = int(counted[scored].min()), int(counted[scored].max())
        if maximum:
            scores[scored] = SCORE_MAX * (maximum + minimum - counted[scored]) // maximum
        else:
            scores[scored] = SCORE_MAX
        return scores

    def _pods(
        self, pod: PodInfo, constraint: Constraint, keys: set[str], table: Table
    ) -> tuple[Ints, Flags]:
        """Return the matching pods per domain, and which domains are eligible for the pod.

        A node that lacks any label in `keys` is not eligible.
        """
        spec = constraint.spec
        domains, codes = table.domains(spec.topology_key)
        counted: Flags = domains > 0
        for key in keys - {spec.topology_key}:
            counted = counted & (table.domains(key)[0] > 0)
        if spec.node_affinity_policy != "Ignore" and restricts_nodes(pod):
            counted = counted & selected_by(pod.pod, table)
        if spec.node_taints_policy == "Honor":
            filtered = FilterResults(len(table))
            self._taints.reject(pod, table, filtered)
            counted = counted & (filtered.codes == 0)
        is_eligible = np.bincount(domains[counted], minlength=len(codes)) > 0
        if not self._plugin.is_limited(pod, constraint, keys):
            tally = self._plugin.count(pod, constraint.selector, spec.topology_key)
            return by_domain(tally, codes), is_eligible
        per_node = at_nodes(self._plugin.count(pod, constraint.selector, NODE), NODE, table)
        pods = np.bincount(domains[counted], weights=per_node[counted], minlength=len(codes))
        return pods.astype(np.int64), is_eligible

    def domains(
        self, pod: PodInfo, constraint: Constraint, keys: set[str], table: Table
    ) -> EligibleDomains:
        """Return the eligible domains and their counts, for the per-node filter."""
        table.refresh()
        pods, is_eligible = self._pods(pod, constraint, keys, table)
        counts = pods[is_eligible]
        fewest = np.partition(counts, 1)[:2] if len(counts) > 1 else counts
        return EligibleDomains(
            _DomainCounts(table.domains(constraint.key)[1], pods), len(counts), (*fewest.tolist(),)
        )
