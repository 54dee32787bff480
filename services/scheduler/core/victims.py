"""Selects a minimal set of preemption victims on one node.

Most plugins can report an excess, and how much of it each pod holds, so selection is arithmetic.
The others are simulated on the cluster cache: pods are removed from the node and added back.

Source: kube-scheduler plugins/defaultpreemption (SelectVictimsOnNode).
"""

from collections.abc import Callable, Iterable, Sequence
from dataclasses import replace
from operator import le, sub

from pybernetes.primitives.dataclass import dataclass

from .cluster import Cluster
from .framework import Change, Filter, NodeInfo, PodInfo, Profile, Rejection
from .nominations import Nominations
from .optional_methods import Excess, concerns

_PODS = frozenset({Change.POD_ADDED, Change.POD_CHANGED, Change.POD_REMOVED})


@dataclass(frozen=True, slots=True)
class _Filter:
    plugin: Filter
    excesses: Callable[[PodInfo, NodeInfo, Sequence[PodInfo]], Iterable[Excess]] | None
    """Set if the plugin is `Countable`."""
    depends_on_pods: bool
    """Whether the plugin's result can change when pods are removed."""


class Victims:
    """Selects victims for one preemptor; the cluster must not change meanwhile."""

    def __init__(
        self, pod: PodInfo, profile: Profile, cluster: Cluster, nominations: Nominations
    ) -> None:
        self._pod = pod
        self._cluster = cluster
        self._nominations = nominations
        self._filters = [
            _Filter(plugin, getattr(plugin, "excesses", None), bool(plugin.wakes_on & _PODS))
            for plugin in profile.filters
            if concerns(plugin, pod)
        ]
        simulated = (
            each for each in self._filters if each.depends_on_pods and each.excesses is None
        )
        self._simulated = replace(profile, filters=tuple(each.plugin for each in simulated))
        """The profile with only the filters that need simulation."""

    @property
    def is_slow(self) -> bool:
        """Whether any filter needs simulation."""
        return bool(self._simulated.filters)

    def find_excesses(self, node: NodeInfo, lower: Sequence[PodInfo]) -> Rejection | list[Excess]:
        """Return the node's excesses, or the rejection if the pod does not fit even without
        `lower`.
        """
        if not (ahead := self._nominations.ahead(self._pod, node)):
            return self._excesses(node, lower)
        with self._cluster.with_pods(ahead, node.name):
            all_excesses = self._excesses(node, lower)
        if isinstance(all_excesses, Rejection):
            return all_excesses
        without_nominated = self._excesses(node, lower)
        return without_nominated if isinstance(without_nominated, Rejection) else all_excesses

    def select(
        self, node: NodeInfo, lower: Sequence[PodInfo], excesses: Sequence[Excess]
    ) -> list[PodInfo]:
        """Return the victims; earlier pods in `lower` are reprieved first."""
        if not self.is_slow:
            return _reprieve(lower, excesses, lambda each: True)
        with self._cluster.without_pods(lower, node.name):

            def can_stay(each: PodInfo) -> bool:
                self._cluster.put(each, node.name)
                if self._nominations.rejection(self._pod, node, self._simulated) is None:
                    return True
                self._cluster.unassign(each.uid)
                return False

            return _reprieve(lower, excesses, can_stay)

    def _excesses(self, node: NodeInfo, lower: Sequence[PodInfo]) -> Rejection | list[Excess]:
        all_excesses: list[Excess] = []
        for each in self._filters:
            plugin = each.plugin
            if each.excesses is not None:
                excesses = list(each.excesses(self._pod, node, lower))
                if unresolvable := [x for x in excesses if sum(map(x.held, lower)) < x.amount]:
                    return _merged_rejection(unresolvable)
                all_excesses += excesses
            elif rejection := plugin.filter(self._pod, node):
                if not each.depends_on_pods:
                    return rejection
                with self._cluster.without_pods(lower, node.name):
                    if rejection := plugin.filter(self._pod, node):
                        return rejection
        return all_excesses


def _merged_rejection(excesses: Sequence[Excess]) -> Rejection:
    """Merge excesses into the rejection that the plugin's filter would return."""
    first = excesses[0].rejection
    if not excesses[0].is_reported_with_others:
        return first
    return replace(
        first, reasons=tuple(text for each in excesses for text in each.rejection.reasons)
    )


def _reprieve(
    pods: Sequence[PodInfo], excesses: Sequence[Excess], can_stay: Callable[[PodInfo], bool]
) -> list[PodInfo]:
    """Reprieve each pod that can stay, in order; return the rest as victims."""
    if len(excesses) == 1:  # fast path for the common case: three times faster
        (excess,) = excesses
        slack = sum(map(excess.held, pods)) - excess.amount
        victims = []
        for pod in pods:
            pod_share = excess.held(pod)
            if pod_share <= slack and can_stay(pod):
                slack -= pod_share
            else:
                victims.append(pod)
        return victims
    slacks = [sum(map(each.held, pods)) - each.amount for each in excesses]
    victims = []
    for pod in pods:
        amounts = [each.held(pod) for each in excesses]
        if all(map(le, amounts, slacks)) and can_stay(pod):
            slacks = [*map(sub, slacks, amounts)]
        else:
            victims.append(pod)
    return victims
