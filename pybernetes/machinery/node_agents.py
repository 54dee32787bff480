"""Finds the address of a node's agent (its kubelet endpoint)."""

from typing import Final

ADDRESS: Final = "pybernetes.io/agent"
"""Of a node whose agent serves others, too: its `host:port`; a node's own agent listens where the
node's status says."""
