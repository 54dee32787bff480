"""The proxy in a cluster whose nodes have their own networks (`pybernetes.linux.node_networks`).

A frontend at a node's IP listens inside that node's namespace. Its packets so pass the node's port
of the bridge, and its port conflicts with those of the node's hostNetwork pods. Connections to
backends still start in the bridge's namespace.

Node agents create and remove the namespaces. `NodeSockets` follows them, and moves the listeners.
"""

import asyncio
import socket
from collections import Counter
from collections.abc import Callable
from contextlib import closing, suppress
from functools import partial
from ipaddress import IPv4Address
from pathlib import Path
from typing import Final

from pybernetes.linux.descriptors import EXHAUSTION_ERRNOS
from pybernetes.linux.directory_watcher import DirectoryWatcher
from pybernetes.linux.node_networks import NodeNetworks
from pybernetes.linux.rootless_network import SOCKETS_MAX, RootlessNetwork
from pybernetes.logs import get_logger

from ..core import firewall, nft
from ..firewall.nftables import NETLINK_NETFILTER, Nftables
from .node_wires import NodeWires
from .wire import CreateAnySocket, CreateSocket

TABLE: Final = "pybernetes-relay"
RETRY_S: Final = 1.0

log = get_logger("node-networks")


class _Batches:
    """Creates one node's sockets in growing batches, since entering its network is slow.

    Spare sockets last only until the event loop's next turn.
    """

    def __init__(self, networks: NodeNetworks, node_ip: str) -> None:
        self._networks = networks
        self._node_ip = node_ip
        self._spares: dict[int, list[socket.socket]] = {}
        self._taken_counts: Counter[int] = Counter()
        """How many sockets of each kind were taken in this turn."""

    def take(self, kind: int) -> socket.socket:
        """Return a non-blocking socket. Blocks. Raises OSError."""
        if not self._spares.get(kind):
            count = min(self._taken_counts[kind] + 1, SOCKETS_MAX)
            self._spares[kind] = self._networks.sockets(self._node_ip, kind, count)
        if not self._taken_counts:
            asyncio.get_running_loop().call_soon(self._close_spares)
        self._taken_counts[kind] += 1
        return self._spares[kind].pop()

    def _close_spares(self) -> None:
        for sockets in self._spares.values():
            for sock in sockets:
                sock.close()
        self._spares.clear()
        self._taken_counts.clear()


class NodeSockets:
    """Creates sockets in the node networks that exist."""

    def __init__(
        self, directory: Path, gateway: IPv4Address, holder: RootlessNetwork | None
    ) -> None:
        self.networks = NodeNetworks(directory, gateway, holder)
        self._wire: NodeWires | None = None
        self._ids: dict[str, str] = {}
        """The ID of each network at the last `refresh`, by node IP, unless it must be retried."""
        self._creators: dict[str, CreateSocket] = {}
        self._errors: set[str] = set()
        """What has failed in the last `refresh`."""

    def open_wire(self, create: CreateAnySocket) -> NodeWires:
        """Return a wire that covers the networks which `refresh` finds. Raises OSError."""
        self._wire = NodeWires(create)
        return self._wire

    def creator(self, address: str) -> CreateSocket | None:
        """Return the source of sockets in the network of the node with this IP, if it has one."""
        return self._creators.get(address)

    def addresses(self) -> list[str]:
        """Return the IPs of the nodes that have a network."""
        return list(self._creators)

    def nftables_of(self, node_ip: str) -> Nftables:
        """Return the ruleset of a node's network."""
        create = partial(self.networks.socket, node_ip)
        return Nftables(partial(create, socket.SOCK_RAW, NETLINK_NETFILTER, socket.AF_NETLINK))

    def id_of(self, node_ip: str) -> str:
        """Return the ID of a network that has a `creator`."""
        return self._ids[node_ip]

    async def run(self, on_change: Callable[[set[str]], None]) -> None:
        """Until cancelled, call `on_change` with the IPs of networks that have come or gone."""
        with closing(DirectoryWatcher(self.networks.directory)) as watcher:
            while True:
                with suppress(TimeoutError):
                    async with asyncio.timeout(RETRY_S if self._errors else None):
                        await watcher.wait()
                if changed := self.refresh():
                    on_change(changed)

    def refresh(self) -> set[str]:
        """Read which networks exist, and return the IPs of those that have changed."""
        try:
            ids = self.networks.ids()
        except OSError as error:
            self._record_errors({str(error)})
            return set()
        changed = {node_ip for node_ip, _ in self._ids.items() - ids.items()}
        for node_ip in changed:
            self._close(node_ip)
            del self._ids[node_ip]
        errors = set()
        for node_ip in ids.keys() - self._ids.keys():
            try:
                self._open(node_ip)
            except OSError as error:  # if the network has just gone, the retry finds that out
                self._close(node_ip)
                errors.add(f"{node_ip}: {error}")
            else:
                self._ids[node_ip] = ids[node_ip]
                changed.add(node_ip)
        self._record_errors(errors)
        return changed

    def _record_errors(self, errors: set[str]) -> None:
        for error in sorted(errors - self._errors):
            log.warning("cannot enter a node's network, will retry", error=error)
        self._errors = errors

    def _open(self, node_ip: str) -> None:
        """Prepare a node's network for listeners. Raises OSError."""
        if not self.networks.is_mounted(node_ip):
            return
        self._creators[node_ip] = _Batches(self.networks, node_ip).take
        if self._wire is None:
            return
        self._wire.add_node(node_ip, partial(self.networks.socket, node_ip))
        nftables = self.nftables_of(node_ip)
        try:
            nftables.commit([*nft.empty_table(TABLE), *firewall.relay_chain(TABLE)])
        except OSError as error:
            if error.errno in EXHAUSTION_ERRNOS:
                raise
            # Without nftables, the host's table is missing too.
            log.warning("node ports hide silent peers", node_ip=node_ip, error=str(error))
        self._track_connections(node_ip, nftables)

    def _track_connections(self, node_ip: str, nftables: Nftables) -> None:
        """Turn conntrack on, with kube-proxy's timeout, if the kernel allows it. Raises OSError."""
        try:
            nftables.commit(firewall.conntrack_chain(TABLE))
            self.networks.extend_close_wait(node_ip)
        except OSError as error:
            if error.errno in EXHAUSTION_ERRNOS:
                raise
            log.warning("cannot set up a node's conntrack", node_ip=node_ip, error=str(error))

    def _close(self, node_ip: str) -> None:
        self._creators.pop(node_ip, None)
        if self._wire is not None:
            self._wire.remove_node(node_ip)
