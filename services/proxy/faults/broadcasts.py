"""Keeps broadcasts and multicasts from passing between node networks that a fault cuts.

The bridge copies them to every node, and the gateway does not route them. So each receiving node
gets a table of its own.
"""

from pybernetes.contracts.node_faults import NodeFaults
from pybernetes.linux.node_networks import GONE_ERRNOS

from ..core.faults import ruleset
from ..core.faults.cuts import Cuts
from ..relay.node_networks import NodeSockets


class BroadcastFilters:
    """The tables in the node networks."""

    def __init__(self, nodes: NodeSockets, table: str) -> None:
        self._nodes = nodes
        self._table = table
        self._enforced: dict[str, NodeFaults | None] = {}
        """The faults that each network's table is for, by the network's ID."""

    def apply(self, cuts: Cuts | None) -> None:
        """Update the tables that are outdated; for None, remove them. Blocks. Raises OSError."""
        faults = None if cuts is None else cuts.faults
        enforced = {}
        for node_ip in self._nodes.addresses():
            network_id = self._nodes.id_of(node_ip)
            is_current = network_id in self._enforced and self._enforced[network_id] == faults
            if not is_current:
                self._enforced.pop(network_id, None)  # in case a later node's update fails
                self._update(node_ip, cuts)
            enforced[network_id] = faults
        self._enforced = enforced

    def _update(self, node_ip: str, cuts: Cuts | None) -> None:
        nftables = self._nodes.nftables_of(node_ip)
        messages = [] if cuts is None else ruleset.broadcast_filter(self._table, cuts, node_ip)
        try:
            if messages:
                nftables.commit(messages)
            elif nftables.has_table(self._table):
                nftables.remove(self._table)
        except OSError as error:
            if error.errno not in GONE_ERRNOS:  # otherwise the node has just been removed
                raise
