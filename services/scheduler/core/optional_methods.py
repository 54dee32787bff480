"""Optional methods with which a scheduler plugin avoids being called for each node or victim.

A plugin implements these protocols just by having their methods. Without them it works the same,
only more slowly in large clusters and in preemption.
"""

from collections.abc import Callable, Hashable, Iterable, Sequence
from typing import Protocol

from pybernetes.primitives.dataclass import dataclass

from .framework import Change, NodeInfo, PodInfo, Rejection


class Concerned(Protocol):
    """Optional for a filter: lets the scheduler skip it for a pod that it cannot reject."""

    def concerns(self, pod: PodInfo) -> bool:
        """Whether the plugin may reject any node for this pod."""
        ...


def concerns(plugin: object, pod: PodInfo) -> bool:
    """Whether a filter may reject any node for a pod; true if it has no `concerns` method."""
    method = getattr(plugin, "concerns", None)
    return method is None or method(pod)


class ByKind(Protocol):
    """Optional for a plugin: lets nodes with the same `node_key` (a "kind") share one result.

    In large clusters the result is also cached for later pods, so it must depend only on `pod_key`
    and `node_key`. If the plugin scales its scores with a `normalise` method, that must depend only
    on which scores occur, not on how many nodes have each one.
    """

    wakes_on: frozenset[Change]
    """The plugin's queueing hints.

    If they include pod events, a node's key may change with its pods.
    """

    def pod_key(self, pod: PodInfo) -> Hashable:
        """Return the pod's cache key; None if the result is the same on all nodes."""
        ...

    def node_key(self, node: NodeInfo) -> Hashable:
        """Return the node's cache key: the properties that affect the result."""
        ...


@dataclass(slots=True)
class Excess:
    """By how much a limit of a node would be exceeded with the incoming pod.

    For example, 200 millicores of CPU, or two pods that match an anti-affinity term.
    """

    rejection: Rejection
    amount: int
    """The amount that would have to be freed."""
    held: Callable[[PodInfo], int]
    """Returns the amount that a pod on the node holds."""
    is_reported_with_others: bool = False
    """Whether a rejection lists the reasons of all the plugin's excesses, not only the first.

    For example, a node can be reported as lacking both CPU and memory.
    """


def holds_nothing(pod: PodInfo) -> int:
    """The `held` function for an excess that evicting pods cannot reduce."""
    return 0


class Countable(Protocol):
    """Optional for a filter that depends on a node's pods: reports what they overcommit.

    Selecting preemption victims is then arithmetic. Other plugins are called again for each
    candidate victim.
    """

    def excesses(
        self, pod: PodInfo, node: NodeInfo, lower_priority_pods: Sequence[PodInfo]
    ) -> Iterable[Excess]:
        """Yield every excess that keeps a pod off a node; nothing if the pod fits.

        `lower_priority_pods` may be evicted. Evicting them must not increase any excess.
        """
        ...
