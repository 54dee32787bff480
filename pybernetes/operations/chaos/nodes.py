"""The node faults of a chaos run: which nodes they may hit, and how they begin."""

from collections.abc import Iterable, Sequence

from pybernetes.api.core_v1 import Node
from pybernetes.client.objects import ObjectsClient
from pybernetes.cluster.spec import ClusterError, ClusterSpec
from pybernetes.contracts.node_faults import Kind, NodeFaults, format_names
from pybernetes.machinery.conditions import is_ready

from .. import node_faults
from .schedule import ISOLATE, ISOLATE_FROM, PAUSE, STOP, Fault

_KINDS = {STOP: Kind.STOP, PAUSE: Kind.PAUSE, ISOLATE: Kind.ISOLATE, ISOLATE_FROM: Kind.ISOLATE}


def candidates(
    nodes: Sequence[Node], active: NodeFaults, *, named: Sequence[str], at_once: int | None
) -> tuple[str, ...]:
    """Return the sorted names of the nodes that may fail. Pure. Raises ClusterError.

    `named` and `at_once` are the values of --nodes and --nodes-at-once.
    """
    existing = {node.metadata.name for node in nodes}
    healthy = {node.metadata.name for node in nodes if is_ready(node)} - active.sides()
    if unknown := set(named) - existing:
        raise ClusterError(f"--nodes: the cluster has no node {format_names(unknown)}")
    if unhealthy := set(named) - healthy:
        raise ClusterError(
            f"--nodes: not Ready, or part of a fault already: {format_names(unhealthy)};"
            " see `pybernetes status`"
        )
    names = tuple(sorted(set(named) or healthy))
    if not names:
        raise ClusterError("no node is Ready and without a fault; see `pybernetes status`")
    if at_once is None and len(healthy) == 1:
        raise ClusterError(
            f"{names[0]} is the only healthy node, so its faults would take all nodes down; add"
            " nodes with `pybernetes up --nodes 3`, or allow that with --nodes-at-once 1"
        )
    if at_once is not None and not 1 <= at_once <= len(names):
        raise ClusterError(f"--nodes-at-once: Invalid value: {at_once}: must be 1 to {len(names)}")
    return names


def check(spec: ClusterSpec, faults: Iterable[Fault]) -> None:
    """Raise ClusterError if the cluster would refuse one of these node faults."""
    distinct = dict.fromkeys((fault.kind, fault.nodes, fault.peers) for fault in faults)
    for kind, nodes, peers in distinct:
        node_faults.check(spec, _KINDS[kind], nodes, peers)


def cause(spec: ClusterSpec, fault: Fault) -> None:
    """Return once a node fault holds. Raises ClusterError."""
    node_faults.inject(spec, _KINDS[fault.kind], fault.nodes, peers=fault.peers)


async def are_ready(client: ObjectsClient, names: Sequence[str]) -> bool:
    """Return whether none of these nodes is NotReady. The node autoscaler may have deleted one."""
    nodes = await client.list(Node)
    return all(is_ready(node) for node in nodes.items if node.metadata.name in names)
