"""Orders the nodes of a large cluster for preemption, those with the least important victims first.

A node's *shortfall* is how much of each resource it lacks for the pod. Starting at the lowest
priority, the requests of that priority's pods are counted as freed, and a node is yielded as soon
as they cover its shortfall.
"""

import random
from collections.abc import Iterator, Mapping
from functools import partial

import numpy as np

from pybernetes.rules.pod_resources import PODS

from ..cluster import Cluster
from ..framework import NodeInfo, PodInfo, Profile
from ..nominations import Nominations
from ..plugins.node_resources import NodeResourcesFit
from ..schedule import Unschedulable
from .nominated import reserved_amounts
from .results import Rejections
from .table import NO_ROW, Ints, Table

Amounts = Mapping[str, Ints]
"""Per resource that the pod requests, one amount per node."""


def potential_nodes(
    pod: PodInfo,
    unschedulable: Unschedulable,
    profile: Profile,
    cluster: Cluster,
    nominations: Nominations,
    rng: random.Random,
) -> Iterator[tuple[NodeInfo, int]]:
    """Yield (node, count) preemption candidates, the best first and ties in random order.

    The count is 1 for a node on which evictions would free enough. The hopeless nodes come last. Of
    those that fail for the same reason only one is yielded, with their number as the count.
    """
    table = cluster.view(Table)
    table.refresh()
    rows = _resolvable_rows(unschedulable, table)
    if not len(rows):
        return
    # Start at a random node, to break ties. The arrays below are parallel to `rows`.
    rows = np.roll(rows, rng.randrange(len(rows)))
    shortfall_of_all_nodes = _shortfall(_checked_requests(pod, profile), pod, table, nominations)
    shortfall = {name: amounts[rows] for name, amounts in shortfall_of_all_nodes.items()}
    freed = {name: np.zeros(len(rows), np.int64) for name in (PODS, *shortfall)}
    is_still_short = np.ones(len(rows), np.bool_)
    for priority in sorted(level for level in cluster.priorities if level < pod.priority):
        requested = {name: _requested_at(table, priority, name)[rows] for name in freed}
        for name, amounts in requested.items():
            freed[name] += amounts
        newly_fitting = is_still_short & (requested[PODS] > 0)
        for name, amounts in shortfall.items():
            newly_fitting &= amounts <= freed[name]
        is_still_short &= ~newly_fitting
        indexes = np.flatnonzero(newly_fitting)
        order = np.argsort(_estimate_victims(shortfall, freed, requested)[indexes], kind="stable")
        for index in indexes[order].tolist():
            yield table.nodes[rows[index]], 1
    hopeless_rows = rows[is_still_short]
    # Group these by a bit mask: whether a node has victims, and which resources stay short.
    failure_masks = (freed[PODS] > 0).astype(np.int64)
    for name, amounts in shortfall.items():
        failure_masks = 2 * failure_masks + (amounts > freed[name])  # appends one bit
    _, first_indexes, counts = np.unique(
        failure_masks[is_still_short], return_index=True, return_counts=True
    )
    for index, count in zip(first_indexes.tolist(), counts.tolist(), strict=True):
        yield table.nodes[hopeless_rows[index]], count


def _resolvable_rows(unschedulable: Unschedulable, table: Table) -> Ints:
    """Return the rows of nodes whose rejection preemption might resolve."""
    rejections = unschedulable.rejections
    # Rejections that are arrays over this table's list of nodes can be filtered directly. Otherwise
    # each node is looked up.
    if isinstance(rejections, Rejections) and rejections.names is table.names:
        return rejections.rows(lambda reason: not reason.is_final)
    rows = map(table.row, unschedulable.resolvable_nodes())
    return np.array([row for row in rows if row != NO_ROW], np.int64)


def _checked_requests(pod: PodInfo, profile: Profile) -> dict[str, int]:
    """Return the requests that NodeResourcesFit checks."""
    for plugin in profile.filters:
        if isinstance(plugin, NodeResourcesFit):
            return {
                name: amount
                for name, amount in {PODS: 1, **pod.requests}.items()
                if name not in plugin.devices and not plugin.ignores(name)
            }
    return {}


def _shortfall(
    requests: Mapping[str, int], pod: PodInfo, table: Table, nominations: Nominations
) -> dict[str, Ints]:
    """Return each node's shortfall per resource, including nominated pods."""
    reserved = reserved_amounts(pod, table, nominations)
    return {
        name: amount + reserved(name) + table.requested(name) - table.allocatable(name)
        for name, amount in requests.items()
        if amount
    }


def _requested_at(table: Table, priority: int, resource: str) -> Ints:
    """Return each node's requests by the pods of one priority."""
    return table.column(
        ("held", priority, resource), partial(_requested_on, priority, resource), with_pods=True
    )


def _requested_on(priority: int, resource: str, node: NodeInfo) -> int:
    return node.priorities.get(priority, {}).get(resource, 0)


def _estimate_victims(shortfall: Amounts, freed: Amounts, requested: Amounts) -> Ints:
    """Estimate how many pods of one priority each node must evict, if they are equally large.

    `requested` is what the pods of that priority request. `freed` is the same for that priority and
    all lower ones together.
    """
    estimate = np.zeros(len(freed[PODS]), np.int64)
    for name, amounts in shortfall.items():
        # Divide what the lower priorities leave short by the average request of one pod.
        still_short = np.maximum(amounts - freed[name] + requested[name], 0)
        needed = -(-still_short * requested[PODS] // np.maximum(requested[name], 1))  # rounds up
        estimate = np.maximum(estimate, needed)
    return estimate
