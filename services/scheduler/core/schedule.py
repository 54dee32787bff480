"""The scheduling algorithm: the best node for one pod, or the reasons why there is none.

Source: kube-scheduler schedule_one.go, framework/types.go (FitError).
"""

import random
from abc import abstractmethod
from collections import Counter
from collections.abc import Callable, Iterator, Mapping, Sequence
from typing import TypeVar

from pybernetes.machinery.dataclass import dataclass

from .framework import NodeInfo, PodInfo, Profile, Rejection

V = TypeVar("V")


class ByNode(Mapping[str, V]):
    """Something about each of some nodes, kept in order, not by name: found when it is read."""

    def __init__(self, names: Sequence[str]) -> None:
        self._names = names
        self._places: dict[str, int] | None = None

    @property
    def names(self) -> Sequence[str]:
        """The nodes, in order. They must not change any more."""
        return self._names

    @abstractmethod
    def at(self, place: int) -> V:
        """Return what there is about the node at a place."""

    def counts(self) -> Counter[V]:
        """Return how many nodes have each value."""
        return Counter(map(self.at, range(len(self))))

    def where(self, holds: Callable[[V], bool]) -> Iterator[str]:
        """Yield the nodes with a value for which something holds."""
        return (name for place, name in enumerate(self.names) if holds(self.at(place)))

    def __getitem__(self, name: str) -> V:
        if self._places is None:
            self._places = {each: place for place, each in enumerate(self.names)}
        return self.at(self._places[name])

    def __iter__(self) -> Iterator[str]:
        return iter(self.names)

    def __len__(self) -> int:
        return len(self.names)


class SameForAll(ByNode[V]):
    """One thing about all of them."""

    def __init__(self, names: Sequence[str], value: V) -> None:
        super().__init__(names)
        self._value = value

    def at(self, place: int) -> V:
        """Return it."""
        return self._value

    def counts(self) -> Counter[V]:
        """Return how many there are."""
        return Counter({self._value: len(self)})


@dataclass(frozen=True, slots=True)
class Assigned:
    """The pod goes to `node`; `totals` are the scores of all that could have run it."""

    node: str
    totals: Mapping[str, int]


@dataclass(frozen=True, slots=True)
class Unschedulable:
    """No node can run the pod now."""

    rejections: Mapping[str, Rejection]
    """By node."""
    is_for_all: bool = False
    """Whether the reason is the pod's own, whatever the node."""

    @property
    def counts(self) -> Counter[Rejection]:
        """How many nodes there are for each reason."""
        if isinstance(self.rejections, ByNode):
            return self.rejections.counts()
        return Counter(self.rejections.values())

    @property
    def plugins(self) -> frozenset[str]:
        """Which plugins would have to change their mind."""
        return frozenset(rejection.plugin for rejection in self.counts)

    @property
    def message(self) -> str:
        """What happened, in Kubernetes' words."""
        return told(self.counts, is_for_all=self.is_for_all)

    def not_final(self) -> Iterator[str]:
        """Yield the nodes that could run the pod if others left them."""
        if isinstance(self.rejections, ByNode):
            return self.rejections.where(lambda why: not why.is_final)
        return (name for name, why in self.rejections.items() if not why.is_final)


def told(counts: Counter[Rejection], *, is_for_all: bool = False) -> str:
    """Return why no node can run a pod, in Kubernetes' words; each reason with its nodes."""
    total = counts.total()
    if not total:
        return "no nodes available to schedule pods"
    if is_for_all:
        return f"0/{total} nodes are available: {', '.join(next(iter(counts)).reasons)}."
    by_reason: Counter[str] = Counter()
    for why, count in counts.items():
        for reason in why.reasons if count else ():
            by_reason[reason] += count
    reasons = ", ".join(sorted(f"{count} {reason}" for reason, count in by_reason.items()))
    return f"0/{total} nodes are available: {reasons}."


def schedule(
    pod: PodInfo,
    nodes: Sequence[NodeInfo],
    profile: Profile,
    rng: random.Random,
    rejection: Callable[[PodInfo, NodeInfo, Profile], Rejection | None] | None = None,
) -> Assigned | Unschedulable:
    """Pick the best feasible node; ties go to `rng`, so that equal nodes fill evenly.

    `rejection` says why a node is not: the first plugin's objection, unless told otherwise.
    """
    judge = rejection or first_rejection
    for prefilter in profile.prefilters:
        if why := prefilter.prefilter(pod):
            return Unschedulable({node.name: why for node in nodes}, is_for_all=True)
    rejections = {node.name: why for node in nodes if (why := judge(pod, node, profile))}
    feasible = [node for node in nodes if node.name not in rejections]
    if not feasible:
        return Unschedulable(rejections)
    totals = total_scores(pod, feasible, profile)
    best = max(totals.values())
    return Assigned(rng.choice([name for name, score in totals.items() if score == best]), totals)


def first_rejection(pod: PodInfo, node: NodeInfo, profile: Profile) -> Rejection | None:
    """Return the first plugin's objection; None if the node can run the pod."""
    for plugin in profile.filters:
        if why := plugin.filter(pod, node):
            return why
    return None


def total_scores(pod: PodInfo, nodes: Sequence[NodeInfo], profile: Profile) -> dict[str, int]:
    """Return the weighted sum of all plugins' scores, by node."""
    totals = dict.fromkeys((node.name for node in nodes), 0)
    for prescore in profile.prescores:
        prescore.prescore(pod, nodes)
    for plugin, weight in profile.scores:
        scores = plugin.normalise({node.name: plugin.score(pod, node) for node in nodes})
        for name, score in scores.items():
            totals[name] += weight * score
    return totals
