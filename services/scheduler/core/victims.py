"""Selects a minimal set of preemption victims on one node.

Most plugins can report an excess, and how much of it each pod holds, so selection is arithmetic.
The others are simulated on the cluster cache: pods are removed from the node and added back.

Source: kube-scheduler plugins/defaultpreemption (SelectVictimsOnNode). Differs: terminating pods
are the first victims.
"""

from collections.abc import Callable, Iterable, Sequence
from dataclasses import replace
from operator import le, sub

from pybernetes.machinery.dataclass import dataclass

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
    minds_pods: bool
    """Whether the plugin's result can change when pods are removed."""


class Victims:
    """Selects victims for one preemptor; the cluster must not change meanwhile."""

    def __init__(
        self, pod: PodInfo, profile: Profile, cluster: Cluster, nominations: Nominations
    ) -> None:
        self._pod, self._cluster, self._nominations = pod, cluster, nominations
        self._filters = [
            _Filter(plugin, getattr(plugin, "excesses", None), bool(plugin.wakes_on & _PODS))
            for plugin in profile.filters
            if concerns(plugin, pod)
        ]
        tried = (each for each in self._filters if each.minds_pods and each.excesses is None)
        self._tried = replace(profile, filters=tuple(each.plugin for each in tried))
        """The profile with only the filters that need simulation."""

    @property
    def is_slow(self) -> bool:
        """Whether any filter needs simulation."""
        return bool(self._tried.filters)

    def refusal(self, node: NodeInfo, lower: Sequence[PodInfo]) -> Rejection | list[Excess]:
        """Return the node's excesses, or the rejection if the pod does not fit even without
        `lower`.
        """
        if not (ahead := self._nominations.ahead(self._pod, node)):
            return self._excesses(node, lower)
        with self._cluster.with_pods(ahead, node.name):
            found = self._excesses(node, lower)
        if isinstance(found, Rejection):
            return found
        alone = self._excesses(node, lower)
        return alone if isinstance(alone, Rejection) else found

    def among(
        self, node: NodeInfo, lower: Sequence[PodInfo], excesses: Sequence[Excess]
    ) -> list[PodInfo]:
        """Return the victims; earlier pods in `lower` are reprieved first."""
        if not self.is_slow:
            return _spare(lower, excesses, lambda each: True)
        with self._cluster.without_pods(lower, node.name):

            def stays(each: PodInfo) -> bool:
                self._cluster.put(each, node.name)
                if self._nominations.rejection(self._pod, node, self._tried) is None:
                    return True
                self._cluster.unassign(each.uid)
                return False

            return _spare(lower, excesses, stays)

    def _excesses(self, node: NodeInfo, lower: Sequence[PodInfo]) -> Rejection | list[Excess]:
        found: list[Excess] = []
        for each in self._filters:
            plugin = each.plugin
            if each.excesses is not None:
                excesses = list(each.excesses(self._pod, node, lower))
                if lasting := [x for x in excesses if sum(map(x.held, lower)) < x.amount]:
                    return _together(lasting)
                found += excesses
            elif why := plugin.filter(self._pod, node):
                if not each.minds_pods:
                    return why
                with self._cluster.without_pods(lower, node.name):
                    if why := plugin.filter(self._pod, node):
                        return why
        return found


def _together(excesses: Sequence[Excess]) -> Rejection:
    """Merge excesses into the rejection that the plugin's filter would return."""
    first = excesses[0].why
    if not excesses[0].is_told_with_others:
        return first
    return replace(first, reasons=tuple(text for each in excesses for text in each.why.reasons))


def _spare(
    pods: Sequence[PodInfo], excesses: Sequence[Excess], stays: Callable[[PodInfo], bool]
) -> list[PodInfo]:
    """Reprieve each pod that can stay, in order; return the rest as victims."""
    if len(excesses) == 1:  # the usual case, in a third of the time
        (excess,) = excesses
        left, victims = sum(map(excess.held, pods)) - excess.amount, []
        for pod in pods:
            held = excess.held(pod)
            if held <= left and stays(pod):
                left -= held
            else:
                victims.append(pod)
        return victims
    room = [sum(map(each.held, pods)) - each.amount for each in excesses]
    victims = []
    for pod in pods:
        holds = [each.held(pod) for each in excesses]
        if all(map(le, holds, room)) and stays(pod):
            room = [*map(sub, room, holds)]
        else:
            victims.append(pod)
    return victims
