"""The resources reserved for nominated pods, as arrays."""

from collections.abc import Callable

import numpy as np

from pybernetes.rules.pod_resources import PODS

from ..framework import PodInfo
from ..nominations import Nominations
from .table import Ints, Table


def nominated(pod: PodInfo, table: Table, nominations: Nominations) -> Callable[[str], Ints]:
    """Return a function from a resource to each node's amount nominated ahead of the pod."""
    nominees = [
        (row, each)
        for name in nominations.ahead_of(pod)
        if (row := table.row(name)) >= 0
        for each in nominations.ahead(pod, table.nodes[row])
    ]

    def amounts(resource: str) -> Ints:
        totals = np.zeros(len(table), np.int64)
        for row, each in nominees:
            totals[row] += 1 if resource == PODS else each.requests.get(resource, 0)
        return totals

    return amounts


def none_nominated(resource: str) -> int:
    """Return 0: nothing is reserved on any node."""
    return 0
