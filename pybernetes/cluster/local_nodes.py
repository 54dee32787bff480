"""Maps this machine's Nodes to their agents. Simulated nodes have no agents of their own."""

from collections.abc import Collection
from typing import NamedTuple

from .spec import ClusterSpec


class LocalNode(NamedTuple):
    """A Node whose agent runs on this machine."""

    name: str
    number: int
    process: str
    """The name of its agent's process, which can differ from the Node's."""


def local_nodes(spec: ClusterSpec) -> dict[str, LocalNode]:
    """Return the nodes whose agents should run, by name."""
    nodes = (
        LocalNode(name=spec.node_name(number), number=number, process=f"node-{number}")
        for number in spec.node_numbers
    )
    return {node.name: node for node in nodes}


def agents_of(spec: ClusterSpec, names: Collection[str]) -> set[str]:
    """Return the process names of these Nodes' agents."""
    return {node.process for node in local_nodes(spec).values() if node.name in names}
