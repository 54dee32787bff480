"""The resources reserved for nominated pods, as arrays with one entry per node.

A nominated pod is "ahead" of pods of equal or lower priority, which must leave room for it.
"""

from collections.abc import Callable

import numpy as np

from pybernetes.rules.pod_resources import PODS

from ..framework import PodInfo
from ..nominations import Nominations
from .table import NO_ROW, Ints, Table


def reserved_amounts(pod: PodInfo, table: Table, nominations: Nominations) -> Callable[[str], Ints]:
    """Return a function that tells how much of a resource, such as "cpu", is reserved on each node.

    Only nominated pods that are ahead of `pod` count. The function's array is indexed by the nodes'
    rows in `table`.
    """
    nominees = [
        (row, nominee)
        for node_name in nominations.nodes_with_pods_ahead(pod)
        if (row := table.row(node_name)) != NO_ROW
        for nominee in nominations.pods_ahead(pod, table.nodes[row])
    ]

    def amounts(resource: str) -> Ints:
        totals = np.zeros(len(table), np.int64)
        for row, nominee in nominees:
            totals[row] += 1 if resource == PODS else nominee.requests.get(resource, 0)
        return totals

    return amounts


def nothing_reserved(resource: str) -> int:
    """Return 0: nothing is reserved on any node."""
    return 0
