"""Matches node selectors against NodeInfo."""

from pybernetes.api.core_v1 import NodeSelectorTerm
from pybernetes.rules import node_selectors

from .framework import NodeInfo


def matches(term: NodeSelectorTerm, node: NodeInfo) -> bool:
    """Whether all requirements of a term hold; an empty term matches nothing."""
    return node_selectors.matches(term, node.name, node.labels)
