"""Selects a minimal set of preemption victims on one node.

All pods of lower priority start out as victims. Each is then reprieved, in order, if the
incoming pod still fits beside it.

Most plugins can report an `Excess`. For them the check is arithmetic. The others are simulated on
the cluster cache: pods are removed from the node and added back.

For example, a node lacks 2 CPUs, and the lower pods A, B and C hold 1, 2 and 1. Evicting all would
free 4, so the *slack* is 2. A is reprieved, which leaves 1. B does not fit into that, and is the
victim. C is reprieved.

Source: kube-scheduler plugins/defaultpreemption (SelectVictimsOnNode).
"""

import operator
from collections.abc import Callable, Iterable, Sequence
from dataclasses import replace

from pybernetes.primitives.dataclass import dataclass

from .cluster import Cluster
from .framework import Change, Filter, NodeInfo, PodInfo, Profile, Rejection
from .nominations import Nominations
from .optional_methods import Excess, concerns

_POD_CHANGES = frozenset({Change.POD_ADDED, Change.POD_CHANGED, Change.POD_REMOVED})


@dataclass(frozen=True, slots=True)
class _Filter:
    """A filter plugin, and what preemption needs to know about it."""

    plugin: Filter
    excesses: Callable[[PodInfo, NodeInfo, Sequence[PodInfo]], Iterable[Excess]] | None
    """The plugin's `excesses` method, if it has one."""
    depends_on_pods: bool
    """Whether the plugin's result can change when pods are removed."""


class VictimSelector:
    """Selects victims for one preemptor; the cluster must not change meanwhile."""

    def __init__(
        self, pod: PodInfo, profile: Profile, cluster: Cluster, nominations: Nominations
    ) -> None:
        self._pod = pod
        self._cluster = cluster
        self._nominations = nominations
        self._filters = [
            _Filter(
                plugin,
                excesses=getattr(plugin, "excesses", None),
                depends_on_pods=bool(plugin.wakes_on & _POD_CHANGES),
            )
            for plugin in profile.filters
            if concerns(plugin, pod)
        ]
        simulated = (
            entry for entry in self._filters if entry.depends_on_pods and entry.excesses is None
        )
        self._simulated_profile = replace(
            profile, filters=tuple(entry.plugin for entry in simulated)
        )
        """The profile with only the filters that need simulation."""

    @property
    def needs_simulation(self) -> bool:
        """Whether any filter needs simulation."""
        return bool(self._simulated_profile.filters)

    def find_excesses(
        self, node: NodeInfo, lower_priority_pods: Sequence[PodInfo]
    ) -> Rejection | list[Excess]:
        """Return the node's excesses, or the rejection if evicting all these pods would not help.

        Pods that are nominated for the node ahead of the preemptor count as running there. As in
        Kubernetes, the filters must also pass without them, since they may never arrive.
        """
        if not (ahead := self._nominations.pods_ahead(self._pod, node)):
            return self._current_excesses(node, lower_priority_pods)
        with self._cluster.with_pods(ahead, node.name):
            with_nominated = self._current_excesses(node, lower_priority_pods)
        if isinstance(with_nominated, Rejection):
            return with_nominated
        without_nominated = self._current_excesses(node, lower_priority_pods)
        return without_nominated if isinstance(without_nominated, Rejection) else with_nominated

    def select(
        self, node: NodeInfo, lower_priority_pods: Sequence[PodInfo], excesses: Sequence[Excess]
    ) -> list[PodInfo]:
        """Return the victims; earlier pods in `lower_priority_pods` are reprieved first.

        Kubernetes: `SelectVictimsOnNode`.
        """
        if not self.needs_simulation:
            return _reprieve(lower_priority_pods, excesses, try_to_keep=lambda other: True)
        with self._cluster.without_pods(lower_priority_pods, node.name):

            def try_to_keep(other: PodInfo) -> bool:
                """Put a pod back, and leave it on the node if the preemptor still fits."""
                self._cluster.put(other, node.name)
                if self._nominations.rejection(self._pod, node, self._simulated_profile) is None:
                    return True
                self._cluster.unassign(other.uid)
                return False

            return _reprieve(lower_priority_pods, excesses, try_to_keep)

    def _current_excesses(
        self, node: NodeInfo, lower_priority_pods: Sequence[PodInfo]
    ) -> Rejection | list[Excess]:
        """Like `find_excesses`, for the pods that the cache has on the node at this moment."""
        all_excesses: list[Excess] = []
        for entry in self._filters:
            plugin = entry.plugin
            if entry.excesses is not None:
                excesses = list(entry.excesses(self._pod, node, lower_priority_pods))
                # An excess is unresolvable if all lower pods together hold less than must be freed.
                if unresolvable := [
                    excess
                    for excess in excesses
                    if sum(map(excess.held, lower_priority_pods)) < excess.amount
                ]:
                    return _merged_rejection(unresolvable)
                all_excesses += excesses
            elif rejection := plugin.filter(self._pod, node):
                if not entry.depends_on_pods:
                    return rejection
                with self._cluster.without_pods(lower_priority_pods, node.name):
                    if rejection := plugin.filter(self._pod, node):
                        return rejection
        return all_excesses


def _merged_rejection(excesses: Sequence[Excess]) -> Rejection:
    """Merge excesses into the rejection that the plugin's filter would return."""
    first = excesses[0].rejection
    if not excesses[0].is_reported_with_others:
        return first
    return replace(
        first, reasons=tuple(text for excess in excesses for text in excess.rejection.reasons)
    )


def _reprieve(
    pods: Sequence[PodInfo], excesses: Sequence[Excess], try_to_keep: Callable[[PodInfo], bool]
) -> list[PodInfo]:
    """Reprieve each pod that can stay, in order; return the rest as victims."""
    if len(excesses) == 1:  # fast path for the common case: three times faster
        (excess,) = excesses
        slack = sum(map(excess.held, pods)) - excess.amount
        victims = []
        for pod in pods:
            pod_share = excess.held(pod)
            if pod_share <= slack and try_to_keep(pod):
                slack -= pod_share
            else:
                victims.append(pod)
        return victims
    # A slack is how much the reprieved pods may still hold together.
    slacks = [sum(map(excess.held, pods)) - excess.amount for excess in excesses]
    victims = []
    for pod in pods:
        amounts = [excess.held(pod) for excess in excesses]
        # The pod must fit into the slack of every excess, and then uses up its share of each.
        if all(map(operator.le, amounts, slacks)) and try_to_keep(pod):
            slacks = [*map(operator.sub, slacks, amounts)]
        else:
            victims.append(pod)
    return victims
