"""Optional plugin methods that avoid one call for each of thousands of nodes."""

from collections.abc import Callable, Hashable, Iterable, Sequence
from typing import TYPE_CHECKING, Protocol

from pybernetes.machinery.dataclass import dataclass

from .framework import Change, NodeInfo, PodInfo, Rejection

if TYPE_CHECKING:
    from .columns.form import ArrayForm


class Concerned(Protocol):
    """Optional, for a filter: says at once that it has nothing against any node."""

    def concerns(self, pod: PodInfo) -> bool:
        """Whether the plugin may refuse this pod a node."""
        ...


def concerns(plugin: object, pod: PodInfo) -> bool:
    """Whether a filter may refuse a pod a node, if it can say so."""
    asked = getattr(plugin, "concerns", None)
    return asked is None or asked(pod)


class ByKind(Protocol):
    """Optional: nodes of one kind get one answer, which large clusters keep for later pods.

    Answers depend on the question and the kind alone; `normalise` on which scores there are, not on
    how many nodes have each.
    """

    wakes_on: frozenset[Change]
    """If pods are among it, a node may become of another kind with each pod on it."""

    def question(self, pod: PodInfo) -> Hashable:
        """Return what of the pod matters; None if all nodes are the same to it."""
        ...

    def kind(self, node: NodeInfo) -> Hashable:
        """Return what of the node matters."""
        ...


@dataclass(slots=True)
class Excess:
    """Of what there is too much at a node for another pod."""

    why: Rejection
    amount: int
    """How much of it would have to go."""
    held: Callable[[PodInfo], int]
    """Returns how much of it a pod there holds."""
    is_told_with_others: bool = False
    """Whether all such reasons of the plugin are told, not only the first."""


def nothing(pod: PodInfo) -> int:
    """What a pod holds if it does not matter whether it goes."""
    return 0


class Countable(Protocol):
    """Optional, for a filter that pods on a node matter to: says what they hold too much of.

    Whom to evict is arithmetic then. Other plugins are asked again for each pod that is tried.
    """

    def excesses(self, pod: PodInfo, node: NodeInfo, lower: Sequence[PodInfo]) -> Iterable[Excess]:
        """Yield all that keeps a pod from a node; nothing if it may run there.

        `lower` are the pods that may go. Without them less must be left of everything.
        """
        ...


class Columnar(Protocol):
    """Optional: judges all nodes of a large cluster at once, as arithmetic over columns.

    A plugin that is neither this nor `ByKind` is asked about node after node, until enough fit.
    """

    def columnar(self) -> "ArrayForm":
        """Return the form that does; whoever asks needs NumPy."""
        ...
