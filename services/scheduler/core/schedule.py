"""The scheduling algorithm: the best node for one pod, or the reasons why there is none.

Source: kube-scheduler schedule_one.go, framework/types.go (FitError).
"""

import random
from abc import abstractmethod
from collections import Counter
from collections.abc import Callable, Iterator, Mapping, Sequence

from pybernetes.primitives.dataclass import dataclass

from .framework import NodeInfo, PodInfo, Profile, Rejection
from .plugins.node_affinity import NOT_NAMED, named_nodes


class ByNode[V](Mapping[str, V]):
    """A read-only mapping by node name, whose values are stored by position.

    It lets a decision over thousands of nodes return its results without building a dictionary.
    """

    def __init__(self, names: Sequence[str]) -> None:
        self._names = names
        self._indexes: dict[str, int] | None = None

    @property
    def names(self) -> Sequence[str]:
        """The node names, in order. Do not change the sequence: its positions are cached."""
        return self._names

    @abstractmethod
    def value_at(self, index: int) -> V:
        """Return the value of the node at an index."""

    def counts(self) -> Counter[V]:
        """Return how many nodes have each value."""
        return Counter(map(self.value_at, range(len(self))))

    def where(self, predicate: Callable[[V], bool]) -> Iterator[str]:
        """Yield the names of the nodes whose value satisfies the predicate."""
        return (name for index, name in enumerate(self.names) if predicate(self.value_at(index)))

    def __getitem__(self, name: str) -> V:
        if self._indexes is None:
            self._indexes = {node: index for index, node in enumerate(self.names)}
        return self.value_at(self._indexes[name])

    def __iter__(self) -> Iterator[str]:
        return iter(self.names)

    def __len__(self) -> int:
        return len(self.names)


class SameForAll[V](ByNode[V]):
    """The same value for every node."""

    def __init__(self, names: Sequence[str], value: V) -> None:
        super().__init__(names)
        self._value = value

    def value_at(self, index: int) -> V:
        return self._value

    def counts(self) -> Counter[V]:
        return Counter({self._value: len(self)})


@dataclass(frozen=True, slots=True)
class Assigned:
    """The chosen node; `totals` are the scores of all feasible nodes."""

    node: str
    totals: Mapping[str, int]


@dataclass(frozen=True, slots=True)
class Unschedulable:
    """No node can run the pod now."""

    rejections: Mapping[str, Rejection]
    """The filter rejections by node name."""
    is_from_prefilter: bool = False
    """Whether a PreFilter rejected the pod, regardless of the node."""

    @property
    def counts(self) -> Counter[Rejection]:
        """The number of nodes for each rejection."""
        if isinstance(self.rejections, ByNode):
            return self.rejections.counts()
        return Counter(self.rejections.values())

    @property
    def plugins(self) -> frozenset[str]:
        """The plugins that rejected the pod."""
        return frozenset(rejection.plugin for rejection in self.counts)

    @property
    def message(self) -> str:
        """The FitError message, as Kubernetes words it."""
        return format_fit_error(self.counts, is_from_prefilter=self.is_from_prefilter)

    def resolvable_nodes(self) -> Iterator[str]:
        """Yield the nodes whose rejection preemption might resolve."""
        if isinstance(self.rejections, ByNode):
            return self.rejections.where(lambda rejection: not rejection.is_final)
        return (name for name, rejection in self.rejections.items() if not rejection.is_final)


def format_fit_error(counts: Counter[Rejection], *, is_from_prefilter: bool = False) -> str:
    """Format Kubernetes' FitError message: each reason with its number of nodes."""
    total = counts.total()
    if not total:
        return "no nodes available to schedule pods"
    if is_from_prefilter:
        only_rejection = next(iter(counts))
        return f"0/{total} nodes are available: {', '.join(only_rejection.reasons)}."
    by_reason: Counter[str] = Counter()
    for rejection, count in counts.items():
        if not count:
            continue
        for reason in rejection.reasons:
            by_reason[reason] += count
    reasons = ", ".join(sorted(f"{count} {reason}" for reason, count in by_reason.items()))
    return f"0/{total} nodes are available: {reasons}."


def schedule(
    pod: PodInfo,
    nodes: Sequence[NodeInfo],
    profile: Profile,
    rng: random.Random,
    run_filters: Callable[[PodInfo, NodeInfo, Profile], Rejection | None] | None = None,
) -> Assigned | Unschedulable:
    """Pick the best feasible node; `rng` breaks ties, so that equal nodes fill evenly.

    `run_filters` checks one node; the default is `first_rejection`.

    Kubernetes: `schedulePod`, `findNodesThatFitPod`, `findNodesThatPassFilters`,
    `RunPreFilterPlugins`.
    """
    run_filters = run_filters or first_rejection
    for prefilter in profile.prefilters:
        if rejection := prefilter.prefilter(pod):
            return Unschedulable({node.name: rejection for node in nodes}, is_from_prefilter=True)
    # A pod's node affinity may list nodes by name, as a DaemonSet's does. Only those can fit.
    pinned_node_names = named_nodes(pod, profile)
    rejections = {}
    for node in nodes:
        if pinned_node_names and node.name not in pinned_node_names:
            rejections[node.name] = NOT_NAMED
        elif rejection := run_filters(pod, node, profile):
            rejections[node.name] = rejection
    feasible = [node for node in nodes if node.name not in rejections]
    if not feasible:
        return Unschedulable(rejections)
    totals = total_scores(pod, feasible, profile)
    return Assigned(_select_node(totals, rng), totals)


def _select_node(totals: Mapping[str, int], rng: random.Random) -> str:
    """Return the node with the highest total score; `rng` breaks ties.

    Kubernetes: `selectHost`.
    """
    highest = max(totals.values())
    return rng.choice([name for name, score in totals.items() if score == highest])


def first_rejection(pod: PodInfo, node: NodeInfo, profile: Profile) -> Rejection | None:
    """Return the first filter's rejection; None if the node is feasible.

    Kubernetes: `RunFilterPlugins`.
    """
    for plugin in profile.filters:
        if rejection := plugin.filter(pod, node):
            return rejection
    return None


def total_scores(pod: PodInfo, nodes: Sequence[NodeInfo], profile: Profile) -> dict[str, int]:
    """Return the weighted sum of all plugins' scores, by node.

    Kubernetes: `prioritizeNodes`, `RunPreScorePlugins`, `RunScorePlugins`.
    """
    totals = dict.fromkeys((node.name for node in nodes), 0)
    for prescore in profile.prescores:
        prescore.prescore(pod, nodes)
    for plugin, weight in profile.scores:
        scores = plugin.normalise({node.name: plugin.score(pod, node) for node in nodes})
        for name, score in scores.items():
            totals[name] += weight * score
    return totals
