"""Pod counts by topology domain, updated incrementally so that no decision scans all pods.

Pods with the same labels form a group, and a query is matched against one example per group. A
query is counted in full once, and then updated as pods are added, changed or removed. The affinity
terms of assigned pods are stored once for all pods with the same term.
"""

from collections import Counter, OrderedDict
from collections.abc import Callable, Collection, Iterator, Mapping
from dataclasses import field
from typing import Generic, TypeVar

from pybernetes.api.core_v1 import Pod
from pybernetes.machinery.dataclass import dataclass

from .framework import NodeInfo, PodInfo
from .pod_needs import Likeness
from .pod_terms import Preference, Term

QUESTIONS_MAX = 2000
"""The most cached queries per namespace; beyond it, the least recently used is evicted."""

SAID_MIN = 100
"""The minimum number of assigned pods' terms before unused ones are pruned."""

NODE = ""
"""A pseudo topology key whose value is the node's name."""

ANYWHERE = ""
"""The namespace key of a term that may span several namespaces."""


@dataclass(frozen=True, slots=True)
class CountQuery:
    """A query for the number of pods that match all of some terms."""

    terms: tuple[Term, ...]
    with_leaving: bool = True
    """Whether terminating pods count."""

    def means(self, pod: Pod, namespace: Mapping[str, str]) -> bool:
        """Whether a pod counts; `namespace` holds the labels of its namespace."""
        if not self.with_leaving and pod.metadata.deletion_timestamp is not None:
            return False
        return all(term.means(pod, namespace) for term in self.terms)

    @property
    def only_namespace(self) -> str:
        """The single namespace of all terms; `ANY_NAMESPACE` if there may be several."""
        about = {term.only_namespace for term in self.terms}
        return next(iter(about)) if len(about) == 1 else ANYWHERE


class Tally(Counter[str]):
    """The number of pods by topology domain; empty domains are omitted."""

    touched: set[str] | None = None
    """The domains changed since the array copy was last synced; None if there is no copy."""
    copy_of: object = None
    """The array copy, owned by columns/counts.py."""

    def shift(self, place: str, by: int) -> None:
        """Add `delta` to a domain's count."""
        self[place] += by
        if not self[place]:
            del self[place]
        if self.touched is not None:
            self.touched.add(place)


Places = dict[str, Tally]
"""By topology key."""

K = TypeVar("K")


class PodMatcher:
    """A pod predicate that returns 0 or 1, cached for pods with equal labels."""

    def __init__(self, means: Callable[[Pod], bool]) -> None:
        self._means = means
        self._known: dict[Likeness, bool] = {}

    def __call__(self, pod: PodInfo) -> int:
        found = self._known.get(pod.alike)
        if found is None:
            found = self._known[pod.alike] = self._means(pod.pod)
        return found


@dataclass(slots=True)
class _PodGroup:
    """Pods with the same namespace, labels and termination state, which match the same queries."""

    example: Pod
    nodes: Counter[str] = field(default_factory=Counter)
    """The number of these pods by node."""
    counted: dict[CountQuery, Places] = field(default_factory=dict)
    """The queries that match these pods."""


class _PlacedTerms(Generic[K]):
    """The affinity terms of assigned pods, with the pod count per topology domain."""

    def __init__(self, term_of: Callable[[K], Term]) -> None:
        self._term_of = term_of
        self._places: dict[K, Tally] = {}
        self._room = SAID_MIN
        self._known: OrderedDict[Likeness, list[tuple[K, Tally]]] = OrderedDict()

    def count(self, entry: K, node: NodeInfo, by: int) -> None:
        """Add `delta` pods with this term on a node."""
        places = self._places.get(entry)
        if places is None:
            if len(self._places) >= self._room:
                self._places = {key: each for key, each in self._places.items() if each}
                self._room = max(SAID_MIN, 2 * len(self._places))
            places = self._places[entry] = Tally()
            self._known.clear()
        if (place := value_of(node, self._term_of(entry).topology_key)) is not None:
            places.shift(place, by)

    def about(self, pod: PodInfo, namespace: Mapping[str, str]) -> Iterator[tuple[K, Tally]]:
        """Yield the terms that match a pod, each with its pod count per domain."""
        found = self._known.get(pod.alike)
        if found is None:
            found = self._known[pod.alike] = [
                (entry, places)
                for entry, places in self._places.items()
                if self._term_of(entry).means(pod.pod, namespace)
            ]
            if len(self._known) > QUESTIONS_MAX:
                self._known.popitem(last=False)
        return ((entry, places) for entry, places in found if places)

    def forget_namespaces(self) -> None:
        """Clear the match cache after a namespace's labels changed."""
        self._known.clear()


class PodCounts:
    """Counts of the pods on existing nodes. Owned by Cluster; plugins only read it."""

    def __init__(self) -> None:
        self.revision = 0
        """Incremented on every change of pods, nodes or namespaces."""
        self._labels: dict[str, Mapping[str, str]] = {}  # of namespaces
        self._pods: dict[str, dict[Likeness, _PodGroup]] = {}  # by namespace
        self._nodes: dict[str, NodeInfo] = {}
        self._values: dict[str, Counter[str]] = {}  # number of nodes by label and value
        # by namespace, or `ANY_NAMESPACE`
        self._questions: dict[str, dict[CountQuery, Places]] = {}
        self._apart: _PlacedTerms[Term] = _PlacedTerms(lambda term: term)
        self._wishes: _PlacedTerms[Preference] = _PlacedTerms(lambda wish: wish.term)

    def labels_of(self, namespace: str) -> Mapping[str, str]:
        """Return the labels of a namespace."""
        return self._labels.get(namespace, {})

    def set_namespace(self, name: str, labels: Mapping[str, str]) -> bool:
        """Update a namespace's labels; return whether they changed."""
        if self.labels_of(name) == labels:
            return False
        self._labels[name] = labels
        for question in list(self._questions.get(ANYWHERE, ())):
            self._forget(question)
        self._apart.forget_namespaces()
        self._wishes.forget_namespaces()
        self.revision += 1
        return True

    def remove_namespace(self, name: str) -> None:
        self._labels.pop(name, None)

    def places(self, topology_key: str) -> Collection[str]:
        """Return the values that nodes have for a label."""
        return self._values.get(topology_key, ())

    def add_node(self, node: NodeInfo) -> None:
        """Add a node, and count its pods."""
        self._nodes[node.name] = node
        self._count_node(node, 1)
        for pod in node.pods.values():
            self.add(pod, node)

    def remove_node(self, node: NodeInfo) -> None:
        """Remove a node, and uncount its pods."""
        self._count_node(node, -1)
        for pod in node.pods.values():
            self.remove(pod, node)
        del self._nodes[node.name]

    def add(self, pod: PodInfo, node: NodeInfo) -> None:
        """Count a pod on a node."""
        self._count(pod, node, 1)

    def remove(self, pod: PodInfo, node: NodeInfo) -> None:
        """Uncount a pod; the node must be unchanged since the pod was added."""
        self._count(pod, node, -1)

    def answer(self, question: CountQuery) -> Places:
        """Return a query's pod counts per domain. The result is live: the next event changes it."""
        known = self._questions.setdefault(question.only_namespace, {})
        places = known.pop(question, None)
        if places is None:
            if len(known) >= QUESTIONS_MAX:
                self._forget(next(iter(known)))
            places = self._count_all(question)
        known[question] = places
        return places

    def kept_apart(self, pod: PodInfo) -> list[tuple[Term, Tally]]:
        """Return the existing pods' anti-affinity terms that match `pod`, with their counts."""
        return list(self._apart.about(pod, self.labels_of(pod.alike[0])))

    def wished(self, pod: PodInfo, required_weight: int) -> list[tuple[str, Tally, int]]:
        """Return the existing pods' scoring terms that match `pod`, as (key, counts, weight).

        `required_weight` is the weight of their required affinity terms.
        """
        said = self._wishes.about(pod, self.labels_of(pod.alike[0]))
        return [
            (wish.term.topology_key, places, weight)
            for wish, places in said
            if (weight := required_weight if wish.is_required else wish.weight)
        ]

    def _count_node(self, node: NodeInfo, by: int) -> None:
        self.revision += 1
        for key, value in node.labels.items():
            values = self._values.setdefault(key, Counter())
            values[value] += by
            if not values[value]:
                del values[value]

    def _count(self, pod: PodInfo, node: NodeInfo, by: int) -> None:
        self.revision += 1
        alike = self._alike(pod)
        alike.nodes[node.name] += by
        if not alike.nodes[node.name]:
            del alike.nodes[node.name]
        for places in alike.counted.values():
            _shift(places, node, by)
        if not alike.nodes:
            del self._pods[pod.alike[0]][pod.alike]
        for term in pod.terms.apart:
            self._apart.count(term, node, by)
        for wish in pod.terms.wishes:
            self._wishes.count(wish, node, by)

    def _alike(self, pod: PodInfo) -> _PodGroup:
        """Return a pod's group; a new group is matched against all cached queries."""
        namespace = pod.alike[0]
        there = self._pods.setdefault(namespace, {})
        found = there.get(pod.alike)
        if found is None:
            found = there[pod.alike] = _PodGroup(pod.pod)
            labels = self.labels_of(namespace)
            for about in (namespace, ANYWHERE):
                for question, places in self._questions.get(about, {}).items():
                    if question.means(pod.pod, labels):
                        found.counted[question] = places
        return found

    def _count_all(self, question: CountQuery) -> Places:
        places: Places = {term.topology_key: Tally() for term in question.terms}
        for namespace, alike in self._within(question):
            if question.means(alike.example, self.labels_of(namespace)):
                alike.counted[question] = places
                for name, count in alike.nodes.items():
                    _shift(places, self._nodes[name], count)
        return places

    def _forget(self, question: CountQuery) -> None:
        del self._questions[question.only_namespace][question]
        for _, alike in self._within(question):
            alike.counted.pop(question, None)

    def _within(self, question: CountQuery) -> Iterator[tuple[str, _PodGroup]]:
        """Yield the pod groups that a query may match, with their namespaces."""
        only = question.only_namespace
        for namespace in (only,) if only else self._pods:
            for alike in self._pods.get(namespace, {}).values():
                yield namespace, alike


def value_of(node: NodeInfo, topology_key: str) -> str | None:
    """Return a node's domain for a topology key; None if it lacks the label."""
    return node.name if topology_key == NODE else node.labels.get(topology_key)


def _shift(places: Places, node: NodeInfo, by: int) -> None:
    for key, counts in places.items():
        if (value := value_of(node, key)) is not None:
            counts.shift(value, by)
