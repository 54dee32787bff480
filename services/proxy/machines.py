"""Maintains this host's routes to pods on other hosts.

Nothing is touched while all nodes are on one machine.
"""

import asyncio
from ipaddress import IPv4Network
from typing import Final

from pybernetes.api.core_v1 import Node
from pybernetes.client.informer import Informer
from pybernetes.component.logs import get_logger
from pybernetes.component.netlink import Netlink

from .client_addresses import ClientAddresses
from .core import machines
from .core.machines import Routes
from .sockets import is_here

RETRY_S: Final = 5.0

log = get_logger("machines")


class Machines:
    """Follows the nodes."""

    def __init__(
        self, nodes: Informer[Node], cluster_cidr: str, clients: ClientAddresses | None
    ) -> None:
        self._clients = clients
        self._nodes = nodes
        self._pods = IPv4Network(cluster_cidr)
        self._changed = asyncio.Event()
        nodes.add_handler(self._notice)

    def _notice(self, old: Node | None, new: Node | None) -> None:
        """Nodes change with every heartbeat; only where their pods are matters."""
        if old is None or new is None or _place(old) != _place(new):
            self._changed.set()

    async def run(self) -> None:
        """Bring the routes up to date, for ever."""
        await self._nodes.synced.wait()
        while True:
            self._changed.clear()
            nodes = self._nodes.list()
            here = {each for each in map(machines.external_ip, nodes) if each and is_here(each)}
            routes = machines.routes(nodes, here)
            if self._clients is not None:
                self._clients.set_remote(routes)
            try:
                await asyncio.to_thread(apply, routes, self._pods)
            except OSError as error:
                log.error("pods on other machines cannot be reached", error=str(error))
                await asyncio.sleep(RETRY_S)
                continue
            await self._changed.wait()


def apply(wanted: Routes, pods: IPv4Network) -> None:
    """Make the routes, and no others. Blocks. Raises OSError."""
    with Netlink() as links:
        todo = machines.changes(links.routes(), wanted, pods)
        for network, gateway in todo.add.items():
            links.add_route(network, gateway)
            log.info("route", network=str(network), machine=str(gateway))
        for network in todo.remove:
            links.remove_route(network)


def _place(node: Node) -> tuple[str, str]:
    return node.spec.pod_cidr, machines.external_ip(node)
