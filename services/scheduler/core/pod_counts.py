"""Pod counts by topology domain, updated incrementally so that no decision scans all pods.

Pods with the same labels are alike: a question about others is asked about one of them, and
counted for all of them at first, from then on with each pod that comes, changes or goes.
What pods that have their place ask about those to come is kept once for all that ask the same.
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
"""Questions that are kept counted in each namespace; beyond, the one not asked longest goes."""

SAID_MIN = 100
"""Terms of pods with a node that are kept at least, even if no such pod is left."""

NODE = ""
"""Stands for a topology key that every node has: its own name."""

ANYWHERE = ""
"""Stands for the namespaces of a term that is not about one alone."""


@dataclass(frozen=True, slots=True)
class CountQuery:
    """How many pods are meant by all of some terms?"""

    terms: tuple[Term, ...]
    with_leaving: bool = True
    """Whether pods count that are being deleted."""

    def means(self, pod: Pod, namespace: Mapping[str, str]) -> bool:
        """Whether a pod counts; `namespace` are the labels of its namespace."""
        if not self.with_leaving and pod.metadata.deletion_timestamp is not None:
            return False
        return all(term.means(pod, namespace) for term in self.terms)

    @property
    def only_namespace(self) -> str:
        """The one namespace that all terms are about; `ANYWHERE` if there may be several."""
        about = {term.only_namespace for term in self.terms}
        return next(iter(about)) if len(about) == 1 else ANYWHERE


class Tally(Counter[str]):
    """Number of pods by place; places without any are absent."""

    touched: set[str] | None = None
    """Places whose number changed since somebody who copies them looked; None if nobody does."""
    copy_of: object = None
    """What that somebody keeps."""

    def shift(self, place: str, by: int) -> None:
        """Count pods that came, or went."""
        self[place] += by
        if not self[place]:
            del self[place]
        if self.touched is not None:
            self.touched.add(place)


Places = dict[str, Tally]
"""By topology key."""

K = TypeVar("K")


class PodMatcher:
    """Says whether a pod is meant, 0 or 1; pods that are alike are asked about once."""

    def __init__(self, means: Callable[[Pod], bool]) -> None:
        self._means = means
        self._known: dict[Likeness, bool] = {}

    def __call__(self, pod: PodInfo) -> int:
        """Ask about a pod."""
        found = self._known.get(pod.alike)
        if found is None:
            found = self._known[pod.alike] = self._means(pod.pod)
        return found


@dataclass(slots=True)
class _PodGroup:
    """Pods to which each question has one answer."""

    example: Pod
    nodes: Counter[str] = field(default_factory=Counter)
    """Number of them by node."""
    counted: dict[CountQuery, Places] = field(default_factory=dict)
    """Questions that mean them."""


class _PlacedTerms(Generic[K]):
    """What pods that have their place say about others, and where they are."""

    def __init__(self, term_of: Callable[[K], Term]) -> None:
        self._term_of = term_of
        self._places: dict[K, Tally] = {}
        self._room = SAID_MIN
        self._known: OrderedDict[Likeness, list[tuple[K, Tally]]] = OrderedDict()

    def count(self, entry: K, node: NodeInfo, by: int) -> None:
        """Count a pod that says so, on a node."""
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
        """Yield what is said about a pod, and by how many in which places."""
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
        """Ask again whom terms mean: labels of a namespace changed."""
        self._known.clear()


class PodCounts:
    """Pods on nodes that exist, counted. Owned by Cluster; plugins only read it."""

    def __init__(self) -> None:
        self.revision = 0
        """Grows with every change of pods, nodes or namespaces."""
        self._labels: dict[str, Mapping[str, str]] = {}  # of namespaces
        self._pods: dict[str, dict[Likeness, _PodGroup]] = {}  # by namespace
        self._nodes: dict[str, NodeInfo] = {}
        self._values: dict[str, Counter[str]] = {}  # number of nodes by label and value
        self._questions: dict[str, dict[CountQuery, Places]] = {}  # by namespace, or `ANYWHERE`
        self._apart: _PlacedTerms[Term] = _PlacedTerms(lambda term: term)
        self._wishes: _PlacedTerms[Preference] = _PlacedTerms(lambda wish: wish.term)

    def labels_of(self, namespace: str) -> Mapping[str, str]:
        """Return the labels of a namespace."""
        return self._labels.get(namespace, {})

    def set_namespace(self, name: str, labels: Mapping[str, str]) -> bool:
        """Take a namespace's labels; return whether they changed."""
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
        """Take a namespace away."""
        self._labels.pop(name, None)

    def places(self, topology_key: str) -> Collection[str]:
        """Return the values that nodes have for a label."""
        return self._values.get(topology_key, ())

    def add_node(self, node: NodeInfo) -> None:
        """Take a node, and count the pods on it."""
        self._nodes[node.name] = node
        self._count_node(node, 1)
        for pod in node.pods.values():
            self.add(pod, node)

    def remove_node(self, node: NodeInfo) -> None:
        """Take a node away, and count the pods on it no more."""
        self._count_node(node, -1)
        for pod in node.pods.values():
            self.remove(pod, node)
        del self._nodes[node.name]

    def add(self, pod: PodInfo, node: NodeInfo) -> None:
        """Count a pod on a node."""
        self._count(pod, node, 1)

    def remove(self, pod: PodInfo, node: NodeInfo) -> None:
        """Count a pod no more; the node must be as it was when the pod was added."""
        self._count(pod, node, -1)

    def answer(self, question: CountQuery) -> Places:
        """Return where the pods are that a question means. It changes with the next event."""
        known = self._questions.setdefault(question.only_namespace, {})
        places = known.pop(question, None)
        if places is None:
            if len(known) >= QUESTIONS_MAX:
                self._forget(next(iter(known)))
            places = self._count_all(question)
        known[question] = places
        return places

    def kept_apart(self, pod: PodInfo) -> list[tuple[Term, Tally]]:
        """Return where pods are that want none like `pod` near them, and how they say it."""
        return list(self._apart.about(pod, self.labels_of(pod.alike[0])))

    def wished(self, pod: PodInfo, required_weight: int) -> list[tuple[str, Tally, int]]:
        """Return where pods are that wish pods like `pod` near them, and how much each does.

        `required_weight` is how much those do that had to be near such pods themselves.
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
        """Return the pods to which a pod belongs; if it is the first, ask who means it."""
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
        """Yield all pods that a question may mean, and their namespaces."""
        only = question.only_namespace
        for namespace in (only,) if only else self._pods:
            for alike in self._pods.get(namespace, {}).values():
                yield namespace, alike


def value_of(node: NodeInfo, topology_key: str) -> str | None:
    """Return in which place of a topology a node is; None if in none."""
    return node.name if topology_key == NODE else node.labels.get(topology_key)


def _shift(places: Places, node: NodeInfo, by: int) -> None:
    for key, counts in places.items():
        if (value := value_of(node, key)) is not None:
            counts.shift(value, by)
