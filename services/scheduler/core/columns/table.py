"""The node table: the scheduler's cache as NumPy arrays, for the plugins of large clusters.

Resource amounts are always kept. Any other column is computed when a plugin first asks for it, and
then cached.

`refresh` rereads the nodes that the cluster has marked as changed, and logs their rows. A cached
column remembers its position in that log, so it recomputes only the rows logged since.
"""

from collections import OrderedDict
from collections.abc import Callable, Hashable, ItemsView, Iterable
from functools import partial

import numpy as np
import numpy.typing as npt

from pybernetes.primitives.dataclass import dataclass
from pybernetes.rules.pod_resources import PODS

from ..cluster import Cluster
from ..framework import NodeInfo
from ..pod_counts import domain_of
from ..pod_needs import AMOUNT_MAX

type Ints = npt.NDArray[np.int64]
type Floats = npt.NDArray[np.float64]
type Flags = npt.NDArray[np.bool_]
type Scores = Ints | int
"""A score for each node, or one score for all of them."""

COLUMNS_MAX = 500
"""Maximum cached columns; beyond this, the least recently used is evicted."""

CHANGES_MIN = 1000
"""The minimum number of row changes kept, for updating columns incrementally."""

NO_ROW = -1
"""The row of a node that is not in the table."""

FEW_ROWS = 8
"""Up to this many rows are computed faster one by one than with array operations."""

# The first index of `Table._amounts`.
_ALLOCATABLE = 0
_REQUESTED = 1
_COUNTED = 2  # the requests as scoring counts them, with defaults for missing ones


class Codes:
    """Integer codes for the values of one column; 0 stands for None."""

    def __init__(self) -> None:
        self._by_value: dict[Hashable, int] = {None: 0}

    def __len__(self) -> int:
        return len(self._by_value)

    def assign(self, value: Hashable) -> int:
        """Return a value's code, assigning a new one if needed."""
        return self._by_value.setdefault(value, len(self._by_value))

    def lookup(self, value: Hashable) -> int:
        """Return a value's code; -1 if no node has it."""
        return self._by_value.get(value, -1)

    def items(self) -> ItemsView[Hashable, int]:
        return self._by_value.items()


@dataclass(slots=True)
class _Column:
    values: Ints
    """The value for each row. The array can be longer than the table."""
    position: int
    """The change log position up to which the column is current."""


@dataclass(slots=True)
class _Changes:
    """A bounded log of changed rows."""

    rows: list[int]
    start: int = 0
    """The log position of `rows[0]`; earlier entries have been dropped."""

    @property
    def end(self) -> int:
        return self.start + len(self.rows)

    def add(self, row: int, keep: int) -> None:
        """Log a changed row. Old entries are dropped in batches, leaving at least `keep`."""
        self.rows.append(row)
        if len(self.rows) > 2 * keep:
            del self.rows[:keep]
            self.start += keep


class Table:
    """All existing nodes: allocatable and requested resources, and cached plugin columns."""

    def __init__(self, cluster: Cluster) -> None:
        self._cluster = cluster
        # The cluster adds the name of each node that changes to this set; `refresh` empties it.
        self._changed_nodes = cluster.track_changed_nodes()
        self.names: list[str] = []
        """Node names by row index.

        The list is replaced, never mutated, when nodes are added or removed.
        """
        self.nodes: list[NodeInfo] = []
        """Nodes by row index."""
        self._row_by_name: dict[str, int] = {}
        self._node_objects: list[object] = []  # the Node object from which each row was read
        self._resource_indexes: dict[str, int] = {}  # each resource's second index in `_amounts`
        # Indexed by kind of amount, resource and row. The last two axes double when they are full.
        self._amounts: Ints = np.zeros((3, 8, 128), np.int64)
        self._node_changes = _Changes([])
        self._node_or_pod_changes = _Changes([])
        self._columns: OrderedDict[Hashable, _Column] = OrderedDict()
        self._codes: dict[Hashable, Codes] = {}

    def __len__(self) -> int:
        return len(self.names)

    def row(self, name: str) -> int:
        """Return the row of a node, or `NO_ROW`."""
        return self._row_by_name.get(name, NO_ROW)

    def other_than(self, names: Iterable[str]) -> Flags:
        """Return which nodes have none of these names."""
        others = np.ones(len(self), np.bool_)
        others[[self._row_by_name[name] for name in names if name in self._row_by_name]] = False
        return others

    def allocatable(self, resource: str) -> Ints:
        """Return each node's allocatable amount."""
        return self._amount(_ALLOCATABLE, resource)

    def requested(self, resource: str) -> Ints:
        """Return each node's requested amount; for `pods`, the pod count."""
        return self._amount(_REQUESTED, resource)

    def counted(self, resource: str) -> Ints:
        """Return each node's requested amount for scoring, with default requests applied."""
        return self._amount(_COUNTED, resource)

    def is_backed_by_dra(self, resource: str) -> bool:
        """Whether DRA devices also provide a resource. The table does not count those."""
        return resource in self._cluster.devices.extended

    def column(
        self, key: Hashable, compute: Callable[[NodeInfo], int], *, with_pods: bool = False
    ) -> Ints:
        """Return a cached number per node, recomputed only for changed nodes.

        `key` identifies the column in the cache. `with_pods` means that the number also depends on
        the node's pods.
        """
        return self.vectorised_column(
            key, partial(self.compute_per_node, compute), compute, with_pods=with_pods
        )

    def compute_per_node(self, compute: Callable[[NodeInfo], int], rows: Ints) -> Ints:
        """Return a number for each of the rows, computed node by node."""
        nodes = (self.nodes[row] for row in rows.tolist())
        return np.fromiter(map(compute, nodes), np.int64, len(rows))

    def vectorised_column(
        self,
        key: Hashable,
        compute: Callable[[Ints], Ints],
        compute_one: Callable[[NodeInfo], int] | None = None,
        *,
        with_pods: bool = True,
    ) -> Ints:
        """Like `column`, but vectorised: `compute` takes an array of rows.

        `compute_one`, which must give the same results, is used if only a few rows have changed.
        """
        changes = self._node_or_pod_changes if with_pods else self._node_changes
        column = self._columns.get(key)
        if column is None or column.position < changes.start:
            # The column is new, or the log no longer reaches back to it: compute every row.
            column = self._columns[key] = _Column(compute(np.arange(len(self))), changes.end)
            if len(self._columns) > COLUMNS_MAX:
                evicted_key, _ = self._columns.popitem(last=False)
                self._codes.pop(evicted_key, None)
        elif column.position < changes.end:
            if len(column.values) < len(self):
                column.values = _grow(column.values, len(self))
            size = len(self)
            changed = set(changes.rows[column.position - changes.start :])
            rows = [row for row in changed if row < size]  # the others have been removed
            if compute_one is not None and len(rows) <= FEW_ROWS:
                for row in rows:
                    column.values[row] = compute_one(self.nodes[row])
            else:
                column.values[rows] = compute(np.array(rows, np.int64))
            column.position = changes.end
        self._columns.move_to_end(key)
        return column.values[: len(self)]

    def coded_column(
        self, key: Hashable, compute: Callable[[NodeInfo], Hashable], *, with_pods: bool = False
    ) -> tuple[Ints, Codes]:
        """Like `column`, for values that are not numbers.

        Returns each node's value as an integer code, and the `Codes` that map values to codes.
        """
        codes = self._codes.get(key)
        # Codes are never freed, so start again when most of them must be unused.
        if codes is None or len(codes) > 2 * len(self) + CHANGES_MIN:
            codes = self._codes[key] = Codes()
            self._columns.pop(key, None)
        column = self.column(key, lambda node: codes.assign(compute(node)), with_pods=with_pods)
        return column, codes

    def domains(self, topology_key: str) -> tuple[Ints, Codes]:
        """Return each node's topology domain as a code, which is 0 if the node lacks the label."""
        return self.coded_column(
            ("place", topology_key), lambda node: domain_of(node, topology_key)
        )

    def refresh(self) -> None:
        """Apply the node and pod changes since the last refresh."""
        are_names_copied = False
        for name in self._changed_nodes:
            node = self._cluster.node(name)
            row = self._row_by_name.get(name)
            exists = node is not None and node.node is not None
            has_row = row is not None
            is_added_or_removed = exists != has_row
            if is_added_or_removed and not are_names_copied:
                self.names = self.names.copy()  # earlier results still refer to the old list
                are_names_copied = True
            if node is not None and exists:
                self._update_row(node)
            elif row is not None:
                self._remove_row(name, row)
        self._changed_nodes.clear()

    def _remove_row(self, name: str, row: int) -> None:
        """Remove a row by moving the last row into its position."""
        del self._row_by_name[name]
        last = self.nodes.pop()
        self._node_objects[row] = None  # makes `_update_row` log the row as a changed Node
        self.names.pop()
        self._node_objects.pop()
        if last.name != name:
            self._row_by_name[last.name] = row
            self.names[row] = last.name
            self.nodes[row] = last
            self._update_row(last)

    def _update_row(self, node: NodeInfo) -> None:
        """Copy a node's amounts into its row, which is added if needed, and log the change."""
        row = self._row_by_name.setdefault(node.name, len(self.nodes))
        if row == len(self.nodes):
            self.names.append(node.name)
            self.nodes.append(node)
            self._node_objects.append(None)
            if row == self._amounts.shape[2]:
                self._amounts = np.concatenate(
                    (self._amounts, np.zeros_like(self._amounts)), axis=2
                )
        keep = max(len(self), CHANGES_MIN)
        if self._node_objects[row] is not node.node or self.nodes[row] is not node:
            self._node_objects[row] = node.node
            self.nodes[row] = node
            self._node_changes.add(row, keep)
        self._node_or_pod_changes.add(row, keep)
        self._amounts[:, :, row] = 0
        requested = {**node.requested, PODS: len(node.pods)}
        # The order is that of _ALLOCATABLE, _REQUESTED and _COUNTED.
        for kind, amounts in enumerate((node.allocatable, requested, node.counted)):
            for name, amount in amounts.items():
                index = self._resource_index(name)
                self._amounts[kind, index, row] = min(amount, AMOUNT_MAX)

    def _resource_index(self, name: str) -> int:
        index = self._resource_indexes.setdefault(name, len(self._resource_indexes))
        if index == self._amounts.shape[1]:
            self._amounts = np.concatenate((self._amounts, np.zeros_like(self._amounts)), axis=1)
        return index

    def _amount(self, kind: int, resource: str) -> Ints:
        index = self._resource_indexes.get(resource)
        if index is None:
            return np.zeros(len(self), np.int64)
        amounts: Ints = self._amounts[kind, index, : len(self)]
        return amounts


def _grow(column: Ints, size: int) -> Ints:
    """Return a copy of a column with capacity for more rows."""
    grown = np.zeros(max(size, 2 * len(column)), np.int64)
    grown[: len(column)] = column
    return grown
