"""PodTopologySpread: spreads matching pods over zones, nodes or any other topology key.

A domain is one value of a constraint's topology key. Its skew is its number of matching pods, minus
that of the emptiest eligible domain. Hard constraints (DoNotSchedule) filter by skew, and soft ones
(ScheduleAnyway) score.

For example, zones with 2, 2 and 1 matching pods have the skews 1, 1 and 0. With a hard maxSkew of
1, another matching pod fits only into the third.

A domain is eligible if one of its nodes passes the constraint's nodeAffinityPolicy and
nodeTaintsPolicy, and has all `required_labels`. When filtering, those are the topology keys of the
pod's hard constraints. When scoring, they are the keys of its soft constraints.

The plugin keeps pod counts for one incoming pod at a time. `filter` computes them for the hard
constraints on first use. `prescore` computes them for the soft ones, for `score` and `normalise`.

Source: kube-scheduler plugin of the same name.
"""

import math
from collections.abc import Iterator, Mapping, Sequence
from functools import cached_property, partial
from heapq import nsmallest
from typing import TYPE_CHECKING, Protocol

from pybernetes.api.core_v1 import Pod, TopologySpreadConstraint
from pybernetes.machinery import labels
from pybernetes.machinery.labels import Selector
from pybernetes.machinery.well_known import HOSTNAME, ZONE
from pybernetes.primitives.dataclass import dataclass

from ..cluster import Cluster
from ..framework import SCORE_MAX, Change, NodeInfo, PodInfo, Rejection
from ..optional_methods import Excess, holds_nothing
from ..pod_counts import NODE, CountQuery, PodMatcher, Tally
from ..pod_terms import Term
from ..settings.arguments import PodTopologySpreadArgs
from .node_affinity import NodeAffinity, restricts_nodes
from .taint_toleration import TaintToleration

if TYPE_CHECKING:
    from ..columns.domains import DomainCounter


SYSTEM_DEFAULTS = (
    TopologySpreadConstraint(
        max_skew=3, topology_key=HOSTNAME, when_unsatisfiable="ScheduleAnyway"
    ),
    TopologySpreadConstraint(max_skew=5, topology_key=ZONE, when_unsatisfiable="ScheduleAnyway"),
)
"""The default constraints, for pods that have none and belong to a Service or a controller."""

NAME = "PodTopologySpread"
UNEVEN = "node(s) didn't match pod topology spread constraints"
NO_LABEL = f"{UNEVEN} (missing required label)"
SKEW_EXCEEDED = Rejection(NAME, (UNEVEN,))
MISSING_LABEL = Rejection(NAME, (NO_LABEL,), is_final=True)


@dataclass(frozen=True, slots=True)
class Constraint:
    """A topology spread constraint, with the selector of the pods that it counts."""

    spec: TopologySpreadConstraint
    selector: Selector

    @property
    def key(self) -> str:
        """The topologyKey."""
        return self.spec.topology_key


class DomainCounts(Protocol):
    """The number of matching pods by topology domain."""

    def get(self, domain: str, default: int, /) -> int:
        """Return the number of matching pods in a domain."""
        ...


@dataclass(frozen=True, slots=True)
class EligibleDomains:
    """The eligible topology domains of a constraint, with their pod counts."""

    pods: DomainCounts
    count: int
    lowest_counts: tuple[int, ...]
    """The two lowest pod counts among the domains."""


@dataclass(frozen=True, slots=True)
class _HardConstraint:
    """The PreFilter state of one DoNotSchedule constraint."""

    constraint: Constraint
    pods: DomainCounts
    lowest_counts: tuple[int, ...]
    """As in `EligibleDomains`; zeros if there are fewer domains than minDomains."""
    counts_itself: bool
    """Whether the incoming pod matches the constraint's selector."""
    matcher: PodMatcher
    """Whether a pod counts towards the constraint."""

    @property
    def max_pods(self) -> int:
        """The most matching pods that a domain may have before the pod is added."""
        return self.constraint.spec.max_skew + self.lowest_counts[0] - self.counts_itself

    def max_pods_in(self, domain: str) -> int | None:
        """Like `max_pods`, but valid however many of the domain's pods are evicted.

        It compares with the emptiest other domain, and is None if there is no other.
        """
        if len(self.lowest_counts) < 2:
            return None
        lowest, second_lowest = self.lowest_counts
        fewest_elsewhere = second_lowest if self.pods.get(domain, 0) == lowest else lowest
        return self.constraint.spec.max_skew + fewest_elsewhere - self.counts_itself


@dataclass(frozen=True, slots=True)
class _SoftConstraint:
    """The PreScore state of one ScheduleAnyway constraint."""

    constraint: Constraint
    pods: DomainCounts
    weight: float
    """Normalises for domain size, so that small domains weigh as much as large ones."""


class PodTopologySpread:
    """Rejects nodes that would exceed maxSkew; prefers domains with few matching pods."""

    name = NAME
    wakes_on = frozenset(
        {
            Change.NODE_ADDED,
            Change.NODE_REMOVED,
            Change.NODE_LABELS,
            Change.NODE_TAINTS,
            Change.POD_ADDED,
            Change.POD_CHANGED,
            Change.POD_REMOVED,
        }
    )

    def __init__(self, cluster: Cluster, args: PodTopologySpreadArgs | None = None) -> None:
        self._cluster = cluster
        self._defaults: Sequence[TopologySpreadConstraint] = SYSTEM_DEFAULTS
        self._has_configured_defaults = False
        if args is not None and args.defaulting_type == "List":
            self._defaults = args.default_constraints
            self._has_configured_defaults = True
        if any(spec.when_unsatisfiable == "DoNotSchedule" for spec in self._defaults):
            self.wakes_on = self.wakes_on | {Change.OWNERS}  # a Service's or controller's selector
        self._affinity = NodeAffinity()
        self._taints = TaintToleration()
        self._cached_pod: PodInfo | None = None
        self._cached_revision = 0
        self._cached_hard_constraints: tuple[_HardConstraint, ...] = ()
        self._soft_constraints: tuple[_SoftConstraint, ...] = ()
        self._unscored_nodes: frozenset[str] = frozenset()
        """The names of the nodes that lack a topology label, and so score 0."""

    def filter(self, pod: PodInfo, node: NodeInfo) -> Rejection | None:
        """Reject a node that lacks a topology label, or would exceed maxSkew.

        Kubernetes: `PodTopologySpread.Filter`.
        """
        if self.uses_system_defaults(pod):
            return None  # the system defaults have no hard constraint
        for hard in self._hard_constraints(pod):
            value = node.labels.get(hard.constraint.key)
            if value is None:
                return MISSING_LABEL
            if hard.pods.get(value, 0) > hard.max_pods:
                return SKEW_EXCEEDED
        return None

    def excesses(
        self, pod: PodInfo, node: NodeInfo, lower_priority_pods: Sequence[PodInfo]
    ) -> Iterator[Excess]:
        """Yield how many matching pods must leave the node's domains to satisfy maxSkew."""
        if self.uses_system_defaults(pod):
            return
        for hard in self._hard_constraints(pod):
            domain = node.labels.get(hard.constraint.key)
            if domain is None:
                yield Excess(MISSING_LABEL, 1, holds_nothing)
                continue
            maximum = hard.max_pods_in(domain)
            if maximum is not None and (excess := hard.pods.get(domain, 0) - maximum) > 0:
                required_labels = {other.constraint.key for other in self._hard_constraints(pod)}
                is_eligible = self._is_eligible(pod, hard.constraint, required_labels, node)
                yield Excess(SKEW_EXCEEDED, excess, hard.matcher if is_eligible else holds_nothing)

    def prescore(self, pod: PodInfo, nodes: Sequence[NodeInfo]) -> None:
        """Count the matching pods per domain, and the domains among the feasible nodes.

        Kubernetes: `PodTopologySpread.PreScore`, `initPreScoreState`.
        """
        constraints = self.constraints(pod, "ScheduleAnyway")
        required_labels = set[str]()
        if not self.uses_system_defaults(pod):
            required_labels = {constraint.key for constraint in constraints}
        scored = [node for node in nodes if required_labels <= node.labels.keys()]
        self._unscored_nodes = frozenset(
            {node.name for node in nodes} - {node.name for node in scored}
        )
        soft_constraints = []
        for constraint in constraints:
            if constraint.key == HOSTNAME:
                domain_count = len(scored)
                pods: DomainCounts = self.count_matching(pod, constraint.selector, NODE)
            else:
                domain_count = len({node.labels.get(constraint.key) for node in scored})
                pods = self._eligible_domains(pod, constraint, required_labels).pods
            weight = math.log(domain_count + 2)  # the 2 keeps the weight above 0
            soft_constraints.append(_SoftConstraint(constraint, pods, weight))
        self._soft_constraints = tuple(soft_constraints)

    def score(self, pod: PodInfo, node: NodeInfo) -> int:
        """Return the weighted number of matching pods in the node's domains.

        Kubernetes: `PodTopologySpread.Score`, `scoreForCount`.
        """
        if node.name in self._unscored_nodes:
            return 0
        score = 0.0
        for soft in self._soft_constraints:
            key = soft.constraint.key
            if (value := node.labels.get(key)) is not None:
                count = soft.pods.get(node.name if key == HOSTNAME else value, 0)
                # Adding maxSkew - 1 on every node makes differences in the count matter less.
                score += count * soft.weight + soft.constraint.spec.max_skew - 1
        return math.floor(score + 0.5)

    def normalise(self, scores: Mapping[str, int]) -> Mapping[str, int]:
        """Scale scores so that fewer pods score higher; nodes without the labels get 0.

        Kubernetes: `PodTopologySpread.NormalizeScore`.
        """
        raw_scores = [score for name, score in scores.items() if name not in self._unscored_nodes]
        if not self._soft_constraints or not raw_scores:
            return dict.fromkeys(scores, 0)
        minimum = min(raw_scores)
        maximum = max(raw_scores)
        normalised = {}
        for name, score in scores.items():
            if name in self._unscored_nodes:
                normalised[name] = 0
            elif maximum == 0:
                normalised[name] = SCORE_MAX
            else:
                # Mirror the score within its range, so that the minimum gets SCORE_MAX.
                normalised[name] = SCORE_MAX * (maximum + minimum - score) // maximum
        return normalised

    @cached_property
    def domain_counter(self) -> "DomainCounter":
        """Counts pods in large clusters; this loads NumPy."""
        from ..columns.domains import DomainCounter

        return DomainCounter(self._taints)

    def uses_system_defaults(self, pod: PodInfo) -> bool:
        """Whether neither the pod nor the scheduler's configuration replaces `SYSTEM_DEFAULTS`.

        Those constraints are all soft, and they also score the nodes that lack a topology label.
        """
        return not (self._has_configured_defaults or pod.pod.spec.topology_spread_constraints)

    def _hard_constraints(self, pod: PodInfo) -> tuple[_HardConstraint, ...]:
        """Return the state of the DoNotSchedule constraints; cached, since all nodes share it.

        Kubernetes: `calPreFilterState`.
        """
        # Both revisions only grow, so their sum changes whenever either does.
        revision = self._cluster.counts.revision + self._cluster.owners.revision
        if self._cached_pod is not pod or self._cached_revision != revision:
            constraints = self.constraints(pod, "DoNotSchedule")
            required_labels = {constraint.key for constraint in constraints}
            self._cached_hard_constraints = tuple(
                self._count_hard_constraint(pod, constraint, required_labels)
                for constraint in constraints
            )
            self._cached_pod = pod
            self._cached_revision = revision
        return self._cached_hard_constraints

    def _count_hard_constraint(
        self, pod: PodInfo, constraint: Constraint, required_labels: set[str]
    ) -> _HardConstraint:
        eligible = self._eligible_domains(pod, constraint, required_labels)
        has_min_domains = eligible.count >= (constraint.spec.min_domains or 1)
        lowest_counts = eligible.lowest_counts if has_min_domains else (0, 0)
        counts_itself = constraint.selector.matches(pod.pod.metadata.labels)
        matcher = PodMatcher(partial(_is_counted, constraint.selector, pod.pod.metadata.namespace))
        return _HardConstraint(constraint, eligible.pods, lowest_counts, counts_itself, matcher)

    def _eligible_domains(
        self, pod: PodInfo, constraint: Constraint, required_labels: set[str]
    ) -> EligibleDomains:
        """Count the matching pods per eligible domain."""
        spec = constraint.spec
        if not self.may_exclude_nodes(pod, constraint, required_labels):  # every domain is eligible
            tally = self.count_matching(pod, constraint.selector, constraint.key)
            count = len(self._cluster.counts.domains(constraint.key))
            # The tally omits empty domains, so up to two of the lowest counts are implied zeros.
            zeros = [0] * min(count - len(tally), 2)
            lowest_counts = (*zeros, *nsmallest(2 - len(zeros), tally.values()))
            return EligibleDomains(tally, count, lowest_counts)
        pods_by_node = self.count_matching(pod, constraint.selector, NODE)
        if self._cluster.is_large:
            from ..columns.table import Table  # loads NumPy

            table = self._cluster.view(Table)
            pods_by_domain, count, lowest_counts = self.domain_counter.eligible_domains(
                pod, spec, required_labels, table, pods_by_node
            )
            return EligibleDomains(pods_by_domain, count, lowest_counts)
        pods: dict[str, int] = {}
        for node in self._cluster.snapshot():
            if self._is_eligible(pod, constraint, required_labels, node):
                domain = node.labels[spec.topology_key]
                pods[domain] = pods.get(domain, 0) + pods_by_node.get(node.name, 0)
        return EligibleDomains(pods, len(pods), tuple(nsmallest(2, pods.values())))

    def may_exclude_nodes(
        self, pod: PodInfo, constraint: Constraint, required_labels: set[str]
    ) -> bool:
        """Whether node inclusion policies or other keys may exclude nodes that have the label."""
        spec = constraint.spec
        restricts = spec.node_affinity_policy != "Ignore" and restricts_nodes(pod)
        return restricts or spec.node_taints_policy == "Honor" or len(required_labels) > 1

    def _is_eligible(
        self, pod: PodInfo, constraint: Constraint, required_labels: set[str], node: NodeInfo
    ) -> bool:
        """Whether a node is eligible for a constraint, so that its pods are counted.

        Kubernetes: `matchNodeInclusionPolicies`.
        """
        has_labels = (required_labels | {constraint.key}) <= node.labels.keys()
        if not has_labels:
            return False
        if constraint.spec.node_affinity_policy != "Ignore" and self._affinity.filter(pod, node):
            return False
        return constraint.spec.node_taints_policy != "Honor" or not self._taints.filter(pod, node)

    def count_matching(self, pod: PodInfo, selector: Selector, key: str) -> Tally:
        """Count the matching non-terminating pods per domain; an empty selector matches none.

        With the pseudo key NODE, the pods are counted per node name.

        Kubernetes: `countPodsMatchSelector`.
        """
        if selector.is_everything:
            return Tally()
        term = Term(key, selector, frozenset({pod.pod.metadata.namespace}))
        return self._cluster.counts.count_matching(CountQuery((term,), with_terminating=False))[key]

    def constraints(self, pod: PodInfo, when_unsatisfiable: str) -> tuple[Constraint, ...]:
        """Return the pod's constraints that have this value of whenUnsatisfiable.

        A pod without any gets the defaults, with the selector of its Services and its controller.

        Kubernetes: `filterTopologySpreadConstraints`, `buildDefaultConstraints`.
        """
        declared = pod.pod.spec.topology_spread_constraints
        if declared:
            return tuple(
                Constraint(spec, _selector_of(spec, pod.pod))
                for spec in declared
                if spec.when_unsatisfiable == when_unsatisfiable
            )
        owner_selector = self._cluster.owners.selector_of(pod.pod)
        if owner_selector.is_everything:  # no Service or controller selects the pod
            return ()
        return tuple(
            Constraint(spec, owner_selector)
            for spec in self._defaults
            if spec.when_unsatisfiable == when_unsatisfiable
        )


def _selector_of(spec: TopologySpreadConstraint, pod: Pod) -> Selector:
    """Return a constraint's selector, narrowed to the pod's own values of its matchLabelKeys.

    The API server of an older release does not merge those into the selector.
    """
    selector = labels.from_label_selector(spec.label_selector)
    pod_labels = pod.metadata.labels
    if not spec.match_label_keys:
        return selector
    same_values = [
        labels.Requirement(key, "in", (pod_labels[key],))
        for key in spec.match_label_keys
        if key in pod_labels
    ]
    return Selector(
        tuple(dict.fromkeys((*selector.requirements, *same_values))), selector.is_nothing
    )


def _is_counted(selector: Selector, namespace: str, other: Pod) -> bool:
    """Whether a pod counts towards a constraint."""
    meta = other.metadata
    is_active = meta.namespace == namespace and meta.deletion_timestamp is None
    return is_active and not selector.is_everything and selector.matches(meta.labels)
