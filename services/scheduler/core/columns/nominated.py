"""The resources reserved for nominated pods, as arrays."""

from collections.abc import Callable

import numpy as np

from pybernetes.machinery.pod_resources import PODS

from ..framework import PodInfo
from ..nominations import Nominations
from .table import Ints, Table


def nominated(pod: PodInfo, table: Table, nominations: Nominations) -> Callable[[str], Ints]:
    """Return what says how much of a resource each node owes to pods that go before one."""
    owed = [
        (row, each)
        for name in nominations.ahead_of(pod)
        if (row := table.row(name)) >= 0
        for each in nominations.ahead(pod, table.nodes[row])
    ]

    def amounts(resource: str) -> Ints:
        found = np.zeros(len(table), np.int64)
        for row, each in owed:
            found[row] += 1 if resource == PODS else each.requests.get(resource, 0)
        return found

    return amounts


def none_nominated(resource: str) -> int:
    """Say that no node owes anything."""
    return 0
