"""The filter results and scores of one pod in a large cluster, as arrays with a row per node.

`Rejections` and `Totals` present them as mappings by node name, without building a dictionary.
"""

from collections import Counter
from collections.abc import Callable, Iterator, Sequence

import numpy as np

from ..framework import Rejection
from ..schedule import ByNode
from .table import Flags, Ints

FEASIBLE = 0
"""The rejection code of a node that no filter has rejected."""


class FilterResults:
    """The rejection of each node while filters run in order; the first rejection wins."""

    def __init__(self, size: int) -> None:
        self.codes: Ints = np.zeros(size, np.int64)
        """Rejection codes by row: 0 if feasible, else an index into `reasons`.

        Later filters have larger codes. For example, with the codes [0, 2, 1, 0], rows 0 and 3 are
        feasible, and row 1 has `reasons[2]`.
        """
        self.reasons: list[Rejection | None] = [None]

    def reject(self, is_rejected: Flags, rejection: Rejection) -> None:
        """Reject the flagged nodes with one reason."""
        if is_rejected.any():
            self.reasons.append(rejection)
            self.codes[is_rejected & (self.codes == FEASIBLE)] = len(self.reasons) - 1

    def reject_each(self, codes: Ints, reasons: Sequence[Rejection | None]) -> None:
        """Reject nodes with a non-zero code, each with the reason at that index.

        `codes` and `reasons` are one filter's own, and `reasons[0]` is unused. The codes are
        shifted to follow those of the earlier filters.
        """
        if len(reasons) > 1 and codes.any():
            is_newly_rejected = (codes > 0) & (self.codes == FEASIBLE)
            self.codes[is_newly_rejected] = codes[is_newly_rejected] + (len(self.reasons) - 1)
            self.reasons.extend(reasons[1:])

    def reject_one(self, row: int, rejection: Rejection) -> None:
        """Reject one node, overriding any earlier reason."""
        if self.reasons[-1] != rejection:
            self.reasons.append(rejection)
        self.codes[row] = len(self.reasons) - 1

    def by_name(self, names: Sequence[str]) -> dict[str, Rejection]:
        """Return the rejections by node name."""
        node_codes = zip(names, self.codes.tolist(), strict=True)
        return {
            name: rejection
            for name, code in node_codes
            if (rejection := self.reasons[code]) is not None
        }

    @property
    def feasible(self) -> Ints:
        """The rows of the nodes that are not rejected."""
        return np.flatnonzero(self.codes == FEASIBLE)


class Rejections(ByNode[Rejection]):
    """Each node's rejection, as a mapping by node name. Every node must have been rejected."""

    def __init__(self, names: Sequence[str], filtered: FilterResults) -> None:
        super().__init__(names)
        self._codes = filtered.codes
        self._reasons = filtered.reasons

    def value_at(self, index: int) -> Rejection:
        rejection = self._reasons[int(self._codes[index])]
        assert rejection is not None
        return rejection

    def counts(self) -> Counter[Rejection]:
        """Return the number of nodes for each rejection."""
        total: Counter[Rejection] = Counter()
        for code, count in enumerate(np.bincount(self._codes).tolist()):
            if count and (rejection := self._reasons[code]) is not None:
                total[rejection] += count
        return total

    def where(self, predicate: Callable[[Rejection], bool]) -> Iterator[str]:
        """Yield the names of the nodes whose rejection satisfies the predicate."""
        return (self.names[row] for row in self.rows(predicate).tolist())

    def rows(self, predicate: Callable[[Rejection], bool]) -> Ints:
        """Return the rows of the nodes whose rejection satisfies the predicate."""
        is_match = np.array(
            [rejection is not None and predicate(rejection) for rejection in self._reasons]
        )
        return np.flatnonzero(is_match[self._codes])


class Totals(ByNode[int]):
    """The total score of each feasible node, as a mapping by node name."""

    def __init__(self, names: Sequence[str], rows: Ints, totals: Ints) -> None:
        """`names` lists all nodes. `rows` are the feasible ones, and `totals` their scores."""
        super().__init__(names)
        self._rows = rows
        self._totals = totals
        self._feasible_names: list[str] | None = None

    @property
    def names(self) -> Sequence[str]:
        """The names of the feasible nodes."""
        if self._feasible_names is None:
            self._feasible_names = [self._names[row] for row in self._rows.tolist()]
        return self._feasible_names

    def value_at(self, index: int) -> int:
        return int(self._totals[index])
