"""Maintains this machine's routes, and its VXLAN tunnel, to pods on other machines.

`Machines` reduces each Node to a `Site`, its routing-related fields. From these, `core/machines.py`
makes a `Plan`: the next hop (`Path`) for each remote pod CIDR. `KernelRoutes` applies the plan, and
keeps an nftables table that admits only the other machines to the tunnel.

Only control-plane machines serve Ingresses and Gateways. So a worker also gets *relays*: routes
that send the traffic for their IPs to a control-plane machine. `GatewayRelay` chooses these.

The routes and the tunnel outlive the process. A single-machine cluster needs no changes.
"""

import asyncio
from collections.abc import Collection, Iterator, Mapping
from contextlib import ExitStack, suppress
from ipaddress import IPv4Address, IPv4Network
from typing import Final

from pybernetes.api.core_v1 import Node
from pybernetes.client.events import EventRecorder
from pybernetes.client.informer import Informer, Informers
from pybernetes.linux.netlink import Netlink, NextHop
from pybernetes.logs import get_logger
from pybernetes.tasks import TaskGroup

from ..config import Config
from ..core import firewall, machines
from ..core.machines import Path, Plan, Site
from ..core.nodes import MACHINES
from ..firewall.client_addresses import ClientAddresses
from ..firewall.nftables import Nftables
from .relays import GatewayRelay
from .routing_rules import RTMGRP_IPV4_IFADDR, RTMGRP_IPV4_ROUTE, watching

RETRY_S: Final = 5.0
CHECK_S: Final = 30.0
"""Resync interval, for changes that cause no notification, such as the underlay's MTU."""
PAUSE_S: Final = 0.05
"""Pause between syncs, to batch changes."""

log = get_logger("machines")


class Machines:
    """Keeps the kernel's routes in sync with the Nodes and this machine's addresses."""

    def __init__(
        self,
        config: Config,
        informers: Informers,
        events: EventRecorder,
        clients: ClientAddresses | None,
    ) -> None:
        self._clients = clients
        self._events = events
        self._nodes: Informer[Node] = informers.of(Node, label_selector=MACHINES)
        self._cluster_cidr = IPv4Network(config.cluster_cidr)
        self._kernel = KernelRoutes(config)
        self._changed = asyncio.Event()
        self._relay = GatewayRelay(config, informers, self._changed.set)
        self._problems: Mapping[str, str] = {}
        """The reason why a node is not routed, by its name, as last reported."""
        self._error = ""
        """Why the last sync failed; empty if it succeeded."""
        self._nodes.add_handler(self._node_changed)

    def _node_changed(self, old: Node | None, new: Node | None) -> None:
        """Ignore heartbeats: only a node's routing-related fields matter."""
        if old is None or new is None or machines.site_of(old) != machines.site_of(new):
            self._changed.set()

    async def run(self) -> None:
        """Keep the routes up to date until cancelled."""
        await self._nodes.synced.wait()
        await self._relay.synced()
        with ExitStack() as resources:
            is_watching = False
            while True:
                self._changed.clear()
                sites = [machines.site_of(node) for node in self._nodes.list()]
                # `site.machine` is set only in a cluster of several machines. Until one is seen,
                # nothing needs a route, and the kernel is not watched.
                if not is_watching and any(site.machine for site in sites):
                    is_watching = True
                    # Sync whenever an address or route changes, as when the pod bridge appears.
                    groups = RTMGRP_IPV4_IFADDR | RTMGRP_IPV4_ROUTE
                    resources.enter_context(watching(groups, self._changed.set))
                await self._sync(sites if is_watching else [])
                await asyncio.sleep(PAUSE_S)
                if self._error:
                    await self._wait(RETRY_S)
                else:
                    await self._wait(CHECK_S if is_watching else None)

    async def _sync(self, sites: Collection[Site]) -> None:
        try:
            local_ips = self._kernel.addresses() if sites else set()
            plan = machines.plan(sites, self._cluster_cidr, local_ips)
            if self._clients is not None:
                self._clients.set_remote(plan.paths)  # the keys are the remote pod CIDRs
            self._report(plan.problems)
            relays = self._relay.routes(plan.paths.values(), local_ips)
            error = "; ".join(await asyncio.to_thread(self._kernel.apply, plan, relays))
        except OSError as failure:
            error = str(failure)
        if error and error != self._error:
            log.error("pods on other machines cannot be reached", error=error)
        self._error = error

    def _report(self, problems: Mapping[str, str]) -> None:
        for name, reason in problems.items() - self._problems.items():
            log.warning("node is not routed", node=name, reason=reason)
            if (node := self._nodes.get("", name)) is not None:
                self._events.event(node, "Warning", "NotRouted", f"Node is not routed: {reason}")
        self._problems = problems

    async def _wait(self, timeout_s: float | None) -> None:
        """Wait for a change, for the deletion of the tunnel's table, or for the timeout."""
        async with TaskGroup() as tasks:
            watcher = tasks.create_task(self._watch_table())
            with suppress(TimeoutError):
                async with asyncio.timeout(timeout_s):
                    await self._changed.wait()
            watcher.cancel()

    async def _watch_table(self) -> None:
        if await self._kernel.wait_for_table_deletion():
            self._changed.set()


class KernelRoutes:
    """The routes and the tunnel of one cluster. Methods that are not async block."""

    def __init__(self, config: Config) -> None:
        self._cluster_cidr = IPv4Network(config.cluster_cidr)
        self._port = config.vxlan_port
        self._device = firewall.tunnel_device(self._cluster_cidr)
        self._table = firewall.tunnel_table(self._cluster_cidr)
        self._nftables = Nftables()
        self._admitted_peers: frozenset[IPv4Address] = frozenset()
        """The peers allowed by the tunnel's nftables table, if this process has written it."""

    def addresses(self) -> set[IPv4Address]:
        """Return the machine's IPs. Raises OSError.

        The VXLAN device is skipped, because its IP only duplicates that of another interface.
        """
        with Netlink() as links:
            tunnel = links.index(self._device)
            return {address.ip for index, address in links.all_addresses() if index != tunnel}

    def apply(self, plan: Plan, relays: Mapping[IPv4Network, Path]) -> list[str]:
        """Reconcile the routes with the plan; return the errors. Raises OSError."""
        with Netlink() as links:
            errors = []
            tunnel = 0
            try:
                tunnel = self._set_tunnel(links, plan)
            except OSError as error:  # directly reachable peers are still routed
                errors.append(f"VXLAN device {self._device} on UDP port {self._port}: {error}")
            errors += self._set_routes(links, plan.paths, tunnel, owner=0)
            errors += self._set_routes(
                links, relays, tunnel, owner=int(self._cluster_cidr.network_address)
            )
        return errors

    def remove(self) -> None:
        """Delete everything that `apply` has created. Raises OSError."""
        if errors := self.apply(Plan(paths={}, tunnel=None, problems={}), relays={}):
            raise OSError("; ".join(errors))
        self._nftables.remove(self._table)

    async def wait_for_table_deletion(self) -> bool:
        """Wait until the tunnel's table is deleted; return False at once if there is none."""
        if not self._admitted_peers:
            return False
        try:
            await self._nftables.wait_until_missing(self._table)
        except OSError as error:  # the next sync checks it too
            log.warning("cannot watch the nftables table", table=self._table, error=str(error))
            return False
        return True

    def _set_tunnel(self, links: Netlink, plan: Plan) -> int:
        """Create, update or delete the VXLAN device; return its index, or 0 if none is needed."""
        if plan.tunnel is None:
            index = links.index(self._device)
            if index is not None:
                links.remove_link(index)
            if index is not None or self._admitted_peers:
                self._nftables.remove(self._table)
                self._admitted_peers = frozenset()
            return 0
        from . import vxlan  # most clusters have no tunnel

        peers = frozenset(path.machine for path in plan.paths.values() if path.is_tunneled)
        if peers != self._admitted_peers or not self._nftables.has_table(self._table):
            self._admitted_peers = frozenset()  # stays empty if the commit fails
            self._nftables.commit(firewall.tunnel(self._cluster_cidr, self._port, peers))
            self._admitted_peers = peers
        index = vxlan.ensure_device(links, self._cluster_cidr, self._port, plan.tunnel)
        vxlan.set_peers(links, index, peers)
        return index

    def _set_routes(
        self, links: Netlink, paths: Mapping[IPv4Network, Path], tunnel: int, owner: int
    ) -> Iterator[str]:
        """Set the routes, and yield the errors, so that one failure does not block the others.

        `tunnel` is the index of the VXLAN device, or 0 if there is none.

        Several clusters may share a machine, and each may delete only its own routes. A route to
        pods is recognized by its destination in the cluster CIDR, and its `owner` is 0. A relay
        leads elsewhere, so it is tagged with `owner`, a number that identifies this cluster.
        """
        existing = links.routes(owner)
        for network in existing.keys() - paths.keys():
            is_ours = owner != 0 or network.subnet_of(self._cluster_cidr)
            if is_ours:
                links.remove_route(network, owner)
        for network, path in paths.items():
            if path.is_tunneled and not tunnel:
                continue
            hop = NextHop(path.machine, tunnel if path.is_tunneled else 0)
            if existing.get(network) != hop:
                try:
                    links.add_route(network, hop, owner)
                except OSError as error:
                    yield f"route to {network} via {path.machine}: {error}"
                else:
                    path_type = "vxlan" if path.is_tunneled else "direct"
                    log.info(
                        "route", network=str(network), machine=str(path.machine), path=path_type
                    )
