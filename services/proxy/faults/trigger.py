"""Starts the enforcement of node faults, and imports its code, once there is a fault."""

import asyncio
from collections.abc import Mapping
from contextlib import suppress
from ipaddress import IPv4Network
from typing import TYPE_CHECKING, Final

from pybernetes.component import fault_directory
from pybernetes.contracts.node_faults import NodeFaults
from pybernetes.linux.bridge_filter import lacks_bridge_filter
from pybernetes.machinery.host_restrictions import NO_BRIDGE_FILTER
from pybernetes.primitives.phrases import format_names

from ..config import Config, has_host_bridge
from ..core import nft
from ..core.firewall import fault_table
from ..core.table import Front, Route
from ..firewall.nftables import Nftables
from .parts import Parts

if TYPE_CHECKING:
    from .enforcer import Enforcer

POLL_S: Final = 1.0


class Faults:
    """The proxy's `fault_enforcer.Enforcer`."""

    def __init__(self, parts: Parts) -> None:
        self._parts = parts
        self._nftables = parts.engine.network.nftables
        self._table = fault_table(IPv4Network(parts.config.cluster_cidr))
        self._enforcer: Enforcer | None = None
        self._has_enforcer = asyncio.Event()
        self._is_retired = asyncio.Event()

    def apply_routes(self, changes: Mapping[Front, Route | None]) -> None:
        """Serve changes of the routing table, except to the nodes that cannot learn of them."""
        if self._enforcer is None:
            self._parts.listeners.apply(changes)
        else:
            self._enforcer.apply_routes(changes)

    async def refusal(self, faults: NodeFaults) -> str:
        """Return why the packets of these faults would not vanish; else ""."""
        if not faults.networks:
            return ""
        if self._nftables is None:
            return (
                f"the pods of {format_names(faults.networks)} share the host's network, so their"
                " packets cannot be dropped; run the cluster as root, or with"
                " `--rootless-network isolated` on a host that allows user namespaces"
            )
        if lacks_bridge_filter(has_node_networks=self._parts.config.node_networks is not None):
            return (
                f"{NO_BRIDGE_FILTER.cause}, so the packets between pods cannot be dropped; run"
                f" `{NO_BRIDGE_FILTER.fix}` and restart the cluster"
            )
        return self._load_enforcer(self._nftables).refusal(faults)

    async def enforce(self, faults: NodeFaults) -> None:
        """Drop the packets of these faults, and no others. Raises OSError."""
        nftables = self._nftables
        if nftables is None:
            return
        if self._is_retired.is_set():
            raise OSError("the proxy is being upgraded; try again")
        if faults.networks or self._enforcer is not None or self._has_table(nftables):
            self._load_enforcer(nftables).enforce(faults)
        if self._has_table(nftables, nft.BRIDGE):  # from 0.6.0, if it was upgraded during a fault
            nftables.remove(self._table, nft.BRIDGE)

    async def run(self) -> None:
        """Keep the faults in force. Cancelling this leaves them to the next proxy."""
        try:
            await self._has_enforcer.wait()
            assert self._enforcer is not None
            await self._enforcer.run()
        finally:
            self._is_retired.set()

    async def follow_record(self) -> None:
        """Once `run` is cancelled, keep the faults in force for the connections that drain.

        The requests go to the next proxy then, so this polls the record.

        Differs: a proxy that has never had a fault leaves its connections to the table. It cannot
        import the enforcer any more, as an upgrade has replaced the package.
        """
        await self._is_retired.wait()
        while self._enforcer is not None:
            # The next proxy reports a damaged record, and may not have written its table yet.
            with suppress(OSError, ValueError):
                faults = fault_directory.read(self._parts.config.node_faults)
                self._enforcer.enforce_in_relay(faults)
            await asyncio.sleep(POLL_S)

    def _load_enforcer(self, nftables: Nftables) -> "Enforcer":
        if self._enforcer is None:
            from .enforcer import Enforcer

            self._enforcer = Enforcer(self._parts, nftables, self._table)
            self._has_enforcer.set()
        return self._enforcer

    def _has_table(self, nftables: Nftables, family: int = nft.IPV4) -> bool:
        with suppress(OSError):  # without nftables, or permission to use it, no table was created
            return nftables.has_table(self._table, family)
        return False


def remove(config: Config) -> None:
    """Delete the faults' nftables table on the host. Raises OSError."""
    if has_host_bridge(config):
        table = fault_table(IPv4Network(config.cluster_cidr))
        nftables = Nftables()
        nftables.remove(table)
        if nftables.has_table(table, nft.BRIDGE):  # from 0.6.0
            nftables.remove(table, nft.BRIDGE)
