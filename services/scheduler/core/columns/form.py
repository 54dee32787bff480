"""The interfaces of vectorised filter and score plugins, which handle all nodes at once."""

from typing import Protocol, TypeAlias

from ..framework import PodInfo
from .results import FilterResults
from .table import Ints, Table


class ArrayFilter(Protocol):
    """A filter that handles all nodes at once."""

    def reject(self, pod: PodInfo, table: Table, filtered: FilterResults) -> bool:
        """Reject nodes; return False if the plugin must still be called for each remaining node."""
        ...


class ArrayScore(Protocol):
    """A score plugin that handles all feasible nodes at once."""

    def scores(self, pod: PodInfo, table: Table, rows: Ints) -> Ints:
        """Return the normalised scores of the given rows."""
        ...


ArrayForm: TypeAlias = ArrayFilter | ArrayScore
"""A plugin that both filters and scores has one form for both."""
