"""Pod counts by topology domain, updated incrementally so that no decision scans all pods.

InterPodAffinity and PodTopologySpread ask how many matching pods each domain (a zone, say) has.
Such a question is a `CountQuery`, and its result is a `Tally`.

Pods with the same `Likeness` form a group. A query is matched against one example per group. It is
counted in full once, and then updated as pods are added, changed or removed.

`_PlacedTerms` answers the reverse question: which affinity terms of assigned pods match a new pod?
"""

from collections import Counter, OrderedDict
from collections.abc import Callable, Collection, Iterator, Mapping
from dataclasses import field

from pybernetes.api.core_v1 import Pod
from pybernetes.primitives.dataclass import dataclass

from .framework import NodeInfo, PodInfo
from .pod_needs import Likeness
from .pod_terms import Preference, Term

QUERIES_MAX = 2000
"""Maximum cached queries per namespace; beyond this, the least recently used is evicted."""

TERMS_MIN = 100
"""The minimum number of assigned pods' terms before unused ones are pruned."""

NODE = ""
"""A pseudo topology key whose value is the node's name."""

ANY_NAMESPACE = ""
"""The namespace key of a term that may span several namespaces."""


@dataclass(frozen=True, slots=True)
class CountQuery:
    """A query for the number of pods that match all of some terms."""

    terms: tuple[Term, ...]
    with_terminating: bool = True
    """Whether terminating pods count."""

    def matches(self, pod: Pod, namespace_labels: Mapping[str, str]) -> bool:
        """Whether a pod counts, given the labels of its namespace."""
        if not self.with_terminating and pod.metadata.deletion_timestamp is not None:
            return False
        return all(term.matches(pod, namespace_labels) for term in self.terms)

    @property
    def only_namespace(self) -> str:
        """The single namespace of all terms; `ANY_NAMESPACE` if there may be several."""
        namespaces = {term.only_namespace for term in self.terms}
        return next(iter(namespaces)) if len(namespaces) == 1 else ANY_NAMESPACE


class Tally(Counter[str]):
    """The number of pods by topology domain, such as `{"zone-a": 2}`; empty domains are omitted.

    `columns/counts.py` may mirror a tally in an array, to evaluate many nodes at once. It sets the
    two attributes below.
    """

    touched: set[str] | None = None
    """The domains changed since the array copy was last synced; None if there is no copy."""
    array_copy: object = None
    """The array copy, owned by columns/counts.py."""

    def shift(self, domain: str, delta: int) -> None:
        """Add `delta` to a domain's count."""
        self[domain] += delta
        if not self[domain]:
            del self[domain]
        if self.touched is not None:
            self.touched.add(domain)


TalliesByKey = dict[str, Tally]
"""Pod counts by topology key."""


class PodMatcher:
    """A pod predicate that returns 0 or 1, cached for pods with equal labels."""

    def __init__(self, predicate: Callable[[Pod], bool]) -> None:
        self._predicate = predicate
        self._cache: dict[Likeness, bool] = {}

    def __call__(self, pod: PodInfo) -> int:
        count = self._cache.get(pod.alike)
        if count is None:
            count = self._cache[pod.alike] = self._predicate(pod.pod)
        return count


@dataclass(slots=True)
class _PodGroup:
    """Pods with the same namespace, labels and termination state, which match the same queries."""

    example: Pod
    nodes: Counter[str] = field(default_factory=Counter)
    """The number of these pods by node."""
    tallies_by_query: dict[CountQuery, TalliesByKey] = field(default_factory=dict)
    """The queries that match these pods, each with the same tallies that `PodCounts` caches."""


class _PlacedTerms[K]:
    """The affinity terms of assigned pods, with the pod count per topology domain.

    An entry (K) is a `Term` or a `Preference`.
    """

    def __init__(self, term_of: Callable[[K], Term]) -> None:
        self._term_of = term_of
        self._tallies: dict[K, Tally] = {}
        self._capacity = TERMS_MIN
        self._cache: OrderedDict[Likeness, list[tuple[K, Tally]]] = OrderedDict()

    def shift(self, entry: K, node: NodeInfo, delta: int) -> None:
        """Add `delta` pods with this term on a node."""
        tally = self._tallies.get(entry)
        if tally is None:
            if len(self._tallies) >= self._capacity:  # prune the terms that no pod has any more
                self._tallies = {key: tally for key, tally in self._tallies.items() if tally}
                self._capacity = max(TERMS_MIN, 2 * len(self._tallies))
            tally = self._tallies[entry] = Tally()
            self._cache.clear()
        if (domain := domain_of(node, self._term_of(entry).topology_key)) is not None:
            tally.shift(domain, delta)

    def matching(
        self, pod: PodInfo, namespace_labels: Mapping[str, str]
    ) -> Iterator[tuple[K, Tally]]:
        """Yield the terms that match a pod, each with its pod count per domain."""
        matches = self._cache.get(pod.alike)
        if matches is None:
            matches = self._cache[pod.alike] = [
                (entry, tally)
                for entry, tally in self._tallies.items()
                if self._term_of(entry).matches(pod.pod, namespace_labels)
            ]
            if len(self._cache) > QUERIES_MAX:
                self._cache.popitem(last=False)
        return ((entry, tally) for entry, tally in matches if tally)

    def clear_match_cache(self) -> None:
        """Clear the match cache after a namespace's labels changed."""
        self._cache.clear()


class PodCounts:
    """Counts of the pods on existing nodes. Owned by Cluster; plugins only read it."""

    def __init__(self) -> None:
        self.revision = 0
        """Incremented on every change of pods, nodes or namespaces."""
        self._namespace_labels: dict[str, Mapping[str, str]] = {}  # labels by namespace
        self._groups: dict[str, dict[Likeness, _PodGroup]] = {}  # by namespace
        self._nodes: dict[str, NodeInfo] = {}
        self._node_counts: dict[str, Counter[str]] = {}  # number of nodes by label and value
        # The cached queries with their results, by namespace or under `ANY_NAMESPACE`.
        self._queries: dict[str, dict[CountQuery, TalliesByKey]] = {}
        self._anti_affinity: _PlacedTerms[Term] = _PlacedTerms(lambda term: term)
        self._scoring_terms: _PlacedTerms[Preference] = _PlacedTerms(
            lambda preference: preference.term
        )

    def labels_of(self, namespace: str) -> Mapping[str, str]:
        """Return the labels of a namespace."""
        return self._namespace_labels.get(namespace, {})

    def set_namespace(self, name: str, labels: Mapping[str, str]) -> bool:
        """Update a namespace's labels; return whether they changed."""
        if self.labels_of(name) == labels:
            return False
        self._namespace_labels[name] = labels
        for query in list(self._queries.get(ANY_NAMESPACE, ())):
            self._evict_query(query)
        self._anti_affinity.clear_match_cache()
        self._scoring_terms.clear_match_cache()
        self.revision += 1
        return True

    def remove_namespace(self, name: str) -> None:
        """Forget a namespace's labels and queries."""
        self._namespace_labels.pop(name, None)
        for query in list(self._queries.get(name, ())):
            self._evict_query(query)
        self._queries.pop(name, None)

    def domains(self, topology_key: str) -> Collection[str]:
        """Return the values that nodes have for a label."""
        return self._node_counts.get(topology_key, ())

    def add_node(self, node: NodeInfo) -> None:
        """Add a node, and count its pods."""
        self._nodes[node.name] = node
        self._shift_node_labels(node, 1)
        for pod in node.pods.values():
            self.add(pod, node)

    def remove_node(self, node: NodeInfo) -> None:
        """Remove a node, and uncount its pods."""
        self._shift_node_labels(node, -1)
        for pod in node.pods.values():
            self.remove(pod, node)
        del self._nodes[node.name]

    def add(self, pod: PodInfo, node: NodeInfo) -> None:
        """Count a pod on a node."""
        self._shift_pod(pod, node, 1)

    def remove(self, pod: PodInfo, node: NodeInfo) -> None:
        """Uncount a pod; the node must be unchanged since the pod was added."""
        self._shift_pod(pod, node, -1)

    def count_matching(self, query: CountQuery) -> TalliesByKey:
        """Return a query's pod counts per domain. The result is live: the next event changes it."""
        cached = self._queries.setdefault(query.only_namespace, {})
        tallies = cached.pop(query, None)  # reinserted below, as the most recently used
        if tallies is None:
            if len(cached) >= QUERIES_MAX:
                self._evict_query(next(iter(cached)))
            tallies = self._count_all(query)
        cached[query] = tallies
        return tallies

    def existing_anti_affinity(self, pod: PodInfo) -> list[tuple[Term, Tally]]:
        """Return the existing pods' anti-affinity terms that match `pod`, with their counts."""
        return list(self._anti_affinity.matching(pod, self.labels_of(pod.alike.namespace)))

    def existing_scoring_terms(
        self, pod: PodInfo, required_weight: int
    ) -> list[tuple[str, Tally, int]]:
        """Return the existing pods' scoring terms that match `pod`, as (key, counts, weight).

        `required_weight` is the weight of their required affinity terms.
        """
        matching = self._scoring_terms.matching(pod, self.labels_of(pod.alike.namespace))
        return [
            (preference.term.topology_key, tally, weight)
            for preference, tally in matching
            if (weight := required_weight if preference.is_required else preference.weight)
        ]

    def _shift_node_labels(self, node: NodeInfo, delta: int) -> None:
        self.revision += 1
        for key, value in node.labels.items():
            values = self._node_counts.setdefault(key, Counter())
            values[value] += delta
            if not values[value]:
                del values[value]

    def _shift_pod(self, pod: PodInfo, node: NodeInfo, delta: int) -> None:
        """Add `delta` to every count that includes the pod."""
        self.revision += 1
        group = self._group_of(pod)
        group.nodes[node.name] += delta
        if not group.nodes[node.name]:
            del group.nodes[node.name]
        for tallies in group.tallies_by_query.values():
            _shift_tallies(tallies, node, delta)
        if not group.nodes:
            groups = self._groups[pod.alike.namespace]
            del groups[pod.alike]
            if not groups:
                del self._groups[pod.alike.namespace]
        for term in pod.terms.anti_affinity:
            self._anti_affinity.shift(term, node, delta)
        for preference in pod.terms.scoring_terms:
            self._scoring_terms.shift(preference, node, delta)

    def _group_of(self, pod: PodInfo) -> _PodGroup:
        """Return a pod's group; a new group is matched against all cached queries."""
        namespace = pod.alike.namespace
        groups = self._groups.setdefault(namespace, {})
        group = groups.get(pod.alike)
        if group is None:
            group = groups[pod.alike] = _PodGroup(pod.pod)
            labels = self.labels_of(namespace)
            for namespace_key in (namespace, ANY_NAMESPACE):
                for query, tallies in self._queries.get(namespace_key, {}).items():
                    if query.matches(pod.pod, labels):
                        group.tallies_by_query[query] = tallies
        return group

    def _count_all(self, query: CountQuery) -> TalliesByKey:
        tallies: TalliesByKey = {term.topology_key: Tally() for term in query.terms}
        for namespace, group in self._groups_for(query):
            if query.matches(group.example, self.labels_of(namespace)):
                group.tallies_by_query[query] = tallies
                for name, count in group.nodes.items():
                    _shift_tallies(tallies, self._nodes[name], count)
        return tallies

    def _evict_query(self, query: CountQuery) -> None:
        del self._queries[query.only_namespace][query]
        for _, group in self._groups_for(query):
            group.tallies_by_query.pop(query, None)

    def _groups_for(self, query: CountQuery) -> Iterator[tuple[str, _PodGroup]]:
        """Yield the pod groups that a query may match, with their namespaces."""
        only = query.only_namespace
        namespaces = self._groups if only == ANY_NAMESPACE else (only,)
        for namespace in namespaces:
            for group in self._groups.get(namespace, {}).values():
                yield namespace, group


def domain_of(node: NodeInfo, topology_key: str) -> str | None:
    """Return a node's domain for a topology key; None if it lacks the label."""
    return node.name if topology_key == NODE else node.labels.get(topology_key)


def _shift_tallies(tallies: TalliesByKey, node: NodeInfo, delta: int) -> None:
    for key, tally in tallies.items():
        if (value := domain_of(node, key)) is not None:
            tally.shift(value, delta)
