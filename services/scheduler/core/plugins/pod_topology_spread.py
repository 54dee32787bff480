"""PodTopologySpread: spreads matching pods over zones, nodes or any other topology key.

Source: kube-scheduler plugin of the same name.
"""

import math
from collections.abc import Iterator, Mapping, Sequence
from functools import partial
from heapq import nsmallest
from typing import TYPE_CHECKING, Protocol

from pybernetes.api.core_v1 import Pod, TopologySpreadConstraint
from pybernetes.machinery import labels
from pybernetes.machinery.dataclass import dataclass
from pybernetes.machinery.labels import Selector

from ..cluster import Cluster
from ..framework import SCORE_MAX, Change, NodeInfo, PodInfo, Rejection
from ..optional_methods import Excess, nothing
from ..pod_counts import NODE, CountQuery, PodMatcher, Tally
from ..pod_terms import Term
from ..settings.arguments import PodTopologySpreadArgs
from .node_affinity import NodeAffinity, restricts_nodes
from .taint_toleration import TaintToleration

if TYPE_CHECKING:
    from ..columns.spread import PodTopologySpreadForm

HOSTNAME, ZONE = "kubernetes.io/hostname", "topology.kubernetes.io/zone"

DEFAULTS = (
    TopologySpreadConstraint(
        max_skew=3, topology_key=HOSTNAME, when_unsatisfiable="ScheduleAnyway"
    ),
    TopologySpreadConstraint(max_skew=5, topology_key=ZONE, when_unsatisfiable="ScheduleAnyway"),
)
"""For pods without constraints of their own that belong to a Service or a controller."""

NAME = "PodTopologySpread"
UNEVEN = "node(s) didn't match pod topology spread constraints"
NO_LABEL = f"{UNEVEN} (missing required label)"
TOO_MANY = Rejection(NAME, (UNEVEN,))
NOWHERE = Rejection(NAME, (NO_LABEL,), is_final=True)


@dataclass(frozen=True, slots=True)
class Constraint:
    """A topology spread constraint, with the selector of the pods that it counts."""

    said: TopologySpreadConstraint
    selector: Selector

    @property
    def key(self) -> str:
        """The topologyKey."""
        return self.said.topology_key


class Pods(Protocol):
    """The number of matching pods by topology domain."""

    def get(self, place: str, default: int, /) -> int:
        """Return the number of matching pods in a domain."""
        ...


@dataclass(frozen=True, slots=True)
class Places:
    """The eligible topology domains of a constraint, with their pod counts."""

    pods: Pods
    count: int
    fewest: tuple[int, ...]
    """The two lowest pod counts among the domains."""


@dataclass(frozen=True, slots=True)
class _Domains:
    """The PreFilter state of one DoNotSchedule constraint."""

    constraint: Constraint
    pods: Pods
    fewest: tuple[int, ...]
    """As in `EligibleDomains`; zeros if there are fewer domains than minDomains."""
    counts_itself: bool
    is_like: PodMatcher
    """Whether a pod counts towards the constraint."""

    @property
    def most(self) -> int:
        """The most matching pods that a domain may have before the pod is added."""
        return self.constraint.said.max_skew + self.fewest[0] - self.counts_itself

    def most_in(self, place: str) -> int | None:
        """Return a domain's limit, which holds however many of its pods are evicted; None
        if none.
        """
        if len(self.fewest) < 2:
            return None
        others = self.fewest[self.pods.get(place, 0) == self.fewest[0]]
        return self.constraint.said.max_skew + others - self.counts_itself


@dataclass(frozen=True, slots=True)
class _SoftConstraint:
    """The PreScore state of one ScheduleAnyway constraint."""

    constraint: Constraint
    pods: Pods
    weight: float
    """Normalises for domain size, so that small domains weigh as much as large ones."""


class PodTopologySpread:
    """Rejects nodes that would exceed maxSkew; prefers domains with few matching pods."""

    name = NAME
    wakes_on = frozenset(
        {
            *(Change.NODE_ADDED, Change.NODE_REMOVED, Change.NODE_LABELS, Change.NODE_TAINTS),
            *(Change.POD_ADDED, Change.POD_CHANGED, Change.POD_REMOVED),
        }
    )

    def __init__(self, cluster: Cluster, args: PodTopologySpreadArgs | None = None) -> None:
        self._cluster = cluster
        is_list = args is not None and args.defaulting_type == "List"
        self._defaults = args.default_constraints if args is not None and is_list else DEFAULTS
        self._needs_labels = is_list
        if any(each.when_unsatisfiable == "DoNotSchedule" for each in self._defaults):
            self.wakes_on = self.wakes_on | {Change.OWNERS}
        self._affinity, self._taints = NodeAffinity(), TaintToleration()
        self._last: tuple[PodInfo, int, tuple[_Domains, ...]] | None = None
        self._form: PodTopologySpreadForm | None = None
        self._wishes: tuple[_SoftConstraint, ...] = ()
        self._unscored: frozenset[str] = frozenset()

    def filter(self, pod: PodInfo, node: NodeInfo) -> Rejection | None:
        if not self.needs_labels(pod):
            return None
        for domains in self._domains(pod):
            value = node.labels.get(domains.constraint.key)
            if value is None:
                return NOWHERE
            if domains.pods.get(value, 0) > domains.most:
                return TOO_MANY
        return None

    def excesses(self, pod: PodInfo, node: NodeInfo, lower: Sequence[PodInfo]) -> Iterator[Excess]:
        """Yield how many matching pods must be evicted from the node's domains to meet maxSkew."""
        for domains in self._domains(pod) if self.needs_labels(pod) else ():
            place = node.labels.get(domains.constraint.key)
            if place is None:
                yield Excess(NOWHERE, 1, nothing)
                continue
            most = domains.most_in(place)
            if most is not None and (over := domains.pods.get(place, 0) - most) > 0:
                keys = {each.constraint.key for each in self._domains(pod)}
                counts = self._counts(pod, domains.constraint, keys, node)
                yield Excess(TOO_MANY, over, domains.is_like if counts else nothing)

    def prescore(self, pod: PodInfo, nodes: Sequence[NodeInfo]) -> None:
        """Count the matching pods per domain, and the domains among the feasible nodes."""
        found = self.constraints(pod, "ScheduleAnyway")
        keys = {each.key for each in found} if self.needs_labels(pod) else set()
        scored = [node for node in nodes if keys <= node.labels.keys()]
        self._unscored = frozenset({node.name for node in nodes} - {node.name for node in scored})
        wishes = []
        for each in found:
            if each.key == HOSTNAME:
                size = len(scored)
                pods: Pods = self.count(pod, each.selector, NODE)
            else:
                size = len({node.labels.get(each.key) for node in scored})
                pods = self._places(pod, each, keys).pods
            wishes.append(_SoftConstraint(each, pods, math.log(size + 2)))
        self._wishes = tuple(wishes)

    def score(self, pod: PodInfo, node: NodeInfo) -> int:
        """Return the weighted number of matching pods in the node's domains."""
        if node.name in self._unscored:
            return 0
        score = 0.0
        for wish in self._wishes:
            key = wish.constraint.key
            if (value := node.labels.get(key)) is not None:
                count = wish.pods.get(node.name if key == HOSTNAME else value, 0)
                score += count * wish.weight + wish.constraint.said.max_skew - 1
        return math.floor(score + 0.5)

    def normalise(self, scores: Mapping[str, int]) -> Mapping[str, int]:
        """Scale scores so that fewer pods score higher; nodes without the labels get 0."""
        counted = [score for name, score in scores.items() if name not in self._unscored]
        if not self._wishes or not counted:
            return dict.fromkeys(scores, 0)
        least, most = min(counted), max(counted)
        return {
            name: 0
            if name in self._unscored
            else SCORE_MAX * (most + least - score) // most
            if most
            else SCORE_MAX
            for name, score in scores.items()
        }

    def columnar(self) -> "PodTopologySpreadForm":
        from ..columns.spread import PodTopologySpreadForm

        if self._form is None:
            self._form = PodTopologySpreadForm(self, self._taints)
        return self._form

    def needs_labels(self, pod: PodInfo) -> bool:
        """Whether nodes must have the constraints' topology keys; not so for the system
        defaults.
        """
        return self._needs_labels or bool(pod.pod.spec.topology_spread_constraints)

    def _domains(self, pod: PodInfo) -> tuple[_Domains, ...]:
        """Return the state of the DoNotSchedule constraints, which is the same for all nodes;
        cached.
        """
        revision = self._cluster.counts.revision + self._cluster.owners.revision
        if self._last is None or self._last[0] is not pod or self._last[1] != revision:
            found = self.constraints(pod, "DoNotSchedule")
            keys = {each.key for each in found}
            domains = tuple(self._domain(pod, each, keys) for each in found)
            self._last = pod, revision, domains
        return self._last[2]

    def _domain(self, pod: PodInfo, constraint: Constraint, keys: set[str]) -> _Domains:
        places = self._places(pod, constraint, keys)
        is_enough = places.count >= (constraint.said.min_domains or 1)
        fewest = places.fewest if is_enough else (0, 0)
        counts_itself = constraint.selector.matches(pod.pod.metadata.labels)
        is_like = PodMatcher(partial(_is_like, constraint.selector, pod.pod.metadata.namespace))
        return _Domains(constraint, places.pods, fewest, counts_itself, is_like)

    def _places(self, pod: PodInfo, constraint: Constraint, keys: set[str]) -> Places:
        """Count the matching pods per eligible domain; nodes must have all labels in `keys`."""
        said = constraint.said
        if not self.is_limited(pod, constraint, keys):
            tally = self.count(pod, constraint.selector, constraint.key)
            count = len(self._cluster.counts.places(constraint.key))
            empty = min(count - len(tally), 2)  # how many of the two lowest counts are zero
            fewest = (*[0] * empty, *nsmallest(2 - empty, tally.values()))
            return Places(tally, count, fewest)
        if self._cluster.is_large:
            from ..columns.table import Table  # loads NumPy

            return self.columnar().places(pod, constraint, keys, self._cluster.view(Table))
        on_nodes = self.count(pod, constraint.selector, NODE)
        pods: dict[str, int] = {}
        for node in self._cluster.snapshot():
            if self._counts(pod, constraint, keys, node):
                place = node.labels[said.topology_key]
                pods[place] = pods.get(place, 0) + on_nodes.get(node.name, 0)
        return Places(pods, len(pods), tuple(nsmallest(2, pods.values())))

    def is_limited(self, pod: PodInfo, constraint: Constraint, keys: set[str]) -> bool:
        """Whether node inclusion policies or other keys may exclude nodes that have the label."""
        said = constraint.said
        picks = said.node_affinity_policy != "Ignore" and restricts_nodes(pod)
        return picks or said.node_taints_policy == "Honor" or len(keys) > 1

    def _counts(self, pod: PodInfo, constraint: Constraint, keys: set[str], node: NodeInfo) -> bool:
        """Whether a node is eligible for a constraint, so that its pods are counted."""
        if not keys | {constraint.key} <= node.labels.keys():
            return False
        if constraint.said.node_affinity_policy != "Ignore" and self._affinity.filter(pod, node):
            return False
        return constraint.said.node_taints_policy != "Honor" or not self._taints.filter(pod, node)

    def count(self, pod: PodInfo, selector: Selector, key: str) -> Tally:
        """Count the matching non-terminating pods per domain; an empty selector matches none."""
        if selector.is_everything:
            return Tally()
        term = Term(key, selector, frozenset({pod.pod.metadata.namespace}))
        return self._cluster.counts.answer(CountQuery((term,), with_leaving=False))[key]

    def constraints(self, pod: PodInfo, action: str) -> tuple[Constraint, ...]:
        """Return the pod's constraints for an action, or else the defaults with its owners'
        selector.
        """
        said = pod.pod.spec.topology_spread_constraints
        together = labels.EVERYTHING if said else self._cluster.owners.selector_of(pod.pod)
        if not said and together.is_everything:
            return ()
        return tuple(
            Constraint(each, labels.from_label_selector(each.label_selector) if said else together)
            for each in said or self._defaults
            if each.when_unsatisfiable == action
        )


def _is_like(selector: Selector, namespace: str, other: Pod) -> bool:
    """Whether a pod counts towards a constraint."""
    meta = other.metadata
    stays = meta.namespace == namespace and meta.deletion_timestamp is None
    return stays and not selector.is_everything and selector.matches(meta.labels)
