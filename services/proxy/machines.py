"""Maintains this host's routes to pods on other hosts, and enables IP forwarding.

Nothing is touched while all nodes are on one machine.
"""

import asyncio
import shutil
import subprocess
from ipaddress import IPv4Network
from pathlib import Path
from typing import Final

from pybernetes.api.core_v1 import Node
from pybernetes.client.informer import Informer
from pybernetes.component.logs import get_logger
from pybernetes.component.netlink import Netlink

from .core import machines
from .core.machines import Routes
from .sockets import is_here

FORWARDING: Final = Path("/proc/sys/net/ipv4/ip_forward")
RETRY_S: Final = 5.0

log = get_logger("machines")


class Machines:
    """Follows the nodes."""

    def __init__(self, nodes: Informer[Node], cluster_cidr: str) -> None:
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
            try:
                await asyncio.to_thread(apply, machines.routes(nodes, here), self._pods)
            except OSError as error:
                log.error("pods on other machines cannot be reached", error=str(error))
                await asyncio.sleep(RETRY_S)
                continue
            await self._changed.wait()


def apply(wanted: Routes, pods: IPv4Network) -> None:
    """Make the routes, and no others. Blocks. Raises OSError."""
    with Netlink() as links:
        todo = machines.changes(links.routes(), wanted, pods)
        if todo.add:
            _forward(pods)
        for network, gateway in todo.add.items():
            links.add_route(network, gateway)
            log.info("route", network=str(network), machine=str(gateway))
        if todo.remove and not wanted:
            _forward_no_more(pods)
        for network in todo.remove:
            links.remove_route(network)


def _forward(pods: IPv4Network) -> None:
    """Let this machine pass on what comes from pods, or is for them."""
    if FORWARDING.read_text().strip() != "1":
        FORWARDING.write_text("1")
    if iptables := shutil.which("iptables"):
        for rule in _rules(pods):
            command = [iptables, "--wait"]
            there = subprocess.run([*command, "-C", *rule], capture_output=True, check=False)
            if there.returncode != 0:
                subprocess.run([*command, "-I", *rule], capture_output=True, check=True)


def _forward_no_more(pods: IPv4Network) -> None:
    if iptables := shutil.which("iptables"):
        for rule in _rules(pods):
            command = [iptables, "--wait", "-D", *rule]
            subprocess.run(command, capture_output=True, check=False)


def _rules(pods: IPv4Network) -> list[list[str]]:
    return [["FORWARD", side, str(pods), "-j", "ACCEPT"] for side in ("-s", "-d")]


def _place(node: Node) -> tuple[str, str]:
    return node.spec.pod_cidr, machines.external_ip(node)
