"""The interfaces of vectorised filter and score plugins, which handle all nodes at once."""

from typing import Protocol, TypeAlias

from ..framework import PodInfo
from .table import Ints, Table
from .verdicts import Refusals


class ArrayFilter(Protocol):
    """Says which nodes cannot run a pod."""

    def refuse(self, pod: PodInfo, table: Table, refusals: Refusals) -> bool:
        """Refuse nodes; return whether the plugin has no more to say about the others.

        If it has, it is asked about one after the other.
        """
        ...


class ArrayScore(Protocol):
    """Says which of the nodes that can run a pod suit it better."""

    def scores(self, pod: PodInfo, table: Table, rows: Ints) -> Ints:
        """Return the scores of some nodes, on the common scale."""
        ...


ArrayForm: TypeAlias = ArrayFilter | ArrayScore
"""Plugins that filter and score have one form for both."""
