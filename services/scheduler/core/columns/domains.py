"""Counts pods per topology domain for PodTopologySpread in large clusters, with NumPy.

`plugins/pod_topology_spread.py` defines domains, and when they are eligible.

For example, four nodes in the zones a, a, b and none have the domain codes [1, 1, 2, 0]. If they
have 3, 1, 2 and 5 matching pods, the pods per domain are [0, 4, 2], indexed by code.
"""

import numpy as np

from pybernetes.api.core_v1 import TopologySpreadConstraint
from pybernetes.primitives.dataclass import dataclass

from ..framework import PodInfo
from ..plugins.node_affinity import restricts_nodes
from ..plugins.taint_toleration import TaintToleration
from ..pod_counts import NODE, Tally
from .counts import counts_by_domain, counts_by_node
from .kinds import GroupedForm
from .nodes import selected_by
from .results import FEASIBLE, FilterResults
from .table import Codes, Flags, Ints, Table


@dataclass(frozen=True, slots=True)
class _DomainCounts:
    """The number of matching pods by topology domain."""

    codes: Codes
    """Maps each domain to its code. `lookup` returns -1 for an unknown domain."""
    counts: Ints
    """The number of pods, indexed by code."""

    def get(self, domain: str, default: int, /) -> int:
        code = self.codes.lookup(domain)
        return int(self.counts[code]) if 0 < code < len(self.counts) else default


class DomainCounter:
    """Applies a constraint's node inclusion policies to all nodes at once."""

    def __init__(self, taints: TaintToleration) -> None:
        self._taints = GroupedForm(taints)

    def count_pods(
        self,
        pod: PodInfo,
        spec: TopologySpreadConstraint,
        required_labels: set[str],
        table: Table,
        tally: Tally,
        *,
        is_by_node: bool,
    ) -> tuple[Ints, Flags]:
        """Return the matching pods per domain, and which domains are eligible for the pod.

        Both arrays are indexed by domain code. `tally` counts the pods by node if `is_by_node`,
        and otherwise by domain.
        """
        domains, codes = table.domains(spec.topology_key)
        is_counted: Flags = domains > 0
        for key in required_labels - {spec.topology_key}:
            other_domains, _ = table.domains(key)
            is_counted = is_counted & (other_domains > 0)
        if spec.node_affinity_policy != "Ignore" and restricts_nodes(pod):
            is_counted = is_counted & selected_by(pod.pod, table)
        if spec.node_taints_policy == "Honor":
            filtered = FilterResults(len(table))
            self._taints.reject(pod, table, filtered)
            is_tolerated = filtered.codes == FEASIBLE
            is_counted = is_counted & is_tolerated
        is_eligible = np.bincount(domains[is_counted], minlength=len(codes)) > 0
        if not is_by_node:
            return counts_by_domain(tally, codes), is_eligible
        per_node = counts_by_node(tally, NODE, table)
        pods = np.bincount(domains[is_counted], weights=per_node[is_counted], minlength=len(codes))
        return pods.astype(np.int64), is_eligible

    def eligible_domains(
        self,
        pod: PodInfo,
        spec: TopologySpreadConstraint,
        required_labels: set[str],
        table: Table,
        pods_by_node: Tally,
    ) -> tuple[_DomainCounts, int, tuple[int, ...]]:
        """Return the pods per domain, the number of eligible domains, and the two lowest counts."""
        table.refresh()
        pods, is_eligible = self.count_pods(
            pod, spec, required_labels, table, pods_by_node, is_by_node=True
        )
        counts = pods[is_eligible]
        fewest = np.partition(counts, 1)[:2] if len(counts) > 1 else counts
        _, codes = table.domains(spec.topology_key)
        return _DomainCounts(codes, pods), len(counts), (*fewest.tolist(),)
