"""Reads the status of Nodes. Pure."""

from pybernetes.api.core_v1 import Node


def is_ready(node: Node) -> bool:
    """Return whether a Node's Ready condition is True."""
    return any((each.type, each.status) == ("Ready", "True") for each in node.status.conditions)
