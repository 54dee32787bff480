"""Maintains this machine's routes, and its VXLAN tunnel, to pods on other machines.

`Machines` watches the Nodes, and has `core/machines.py` plan which machine, or `Peer`, gets the
traffic for each remote pod CIDR. `KernelRoutes` applies the plan, and keeps an nftables table that
admits only the peers to the tunnel. The `Firewall` is told which machines may reach the pods.

A worker also gets the routes that `relays` chooses, to Ingresses and Gateways.

The routes and the tunnel outlive the process. A single-machine cluster needs no changes.
"""

import asyncio
from collections.abc import Collection, Iterable, Iterator, Mapping
from contextlib import ExitStack, suppress
from ipaddress import IPv4Address, IPv4Network
from typing import Final

from pybernetes.api.core_v1 import Node
from pybernetes.api.discovery_v1 import EndpointSlice
from pybernetes.client.events import EventRecorder
from pybernetes.client.informer import Informer, Informers
from pybernetes.client.kinds import key_of
from pybernetes.linux.netlink import Netlink, NextHop
from pybernetes.linux.netlink_events import RTMGRP_IPV4_IFADDR, RTMGRP_IPV4_ROUTE, watching
from pybernetes.logs import get_logger

from ..config import Config
from ..core import firewall
from ..core.machines import Peer, Plan, Site, plan_routes, site_of
from ..core.nodes import NOT_SIMULATED
from ..firewall.client_addresses import ClientAddresses
from ..firewall.interfaces import list_interfaces
from ..firewall.nftables import Nftables
from ..firewall.pod_network import Firewall
from .relays import API_SERVERS, GatewayRelay

RETRY_S: Final = 5.0
RESYNC_S: Final = 30.0
"""A resync finds the changes that cause no notification, such as the underlay's MTU."""
PAUSE_S: Final = 0.05
"""Pause between syncs, to batch changes."""

NO_LINK: Final = 0
"""Linux numbers its network interfaces from 1."""
UNTAGGED: Final = 0
"""The `owner_tag` of a route that has none."""

log = get_logger("machines")


class Machines:
    """Keeps the kernel's routes in sync with the Nodes and this machine's addresses."""

    def __init__(
        self,
        config: Config,
        informers: Informers,
        events: EventRecorder,
        client_addresses: ClientAddresses | None,
        pod_firewall: Firewall,
    ) -> None:
        self._firewall = pod_firewall
        self._may_have_peers = not config.local_bridge
        self._client_addresses = client_addresses
        """Preserves clients' source IPs, for which it must know the remote pod CIDRs."""
        self._events = events
        self._nodes: Informer[Node] = informers.of(Node, label_selector=NOT_SIMULATED)
        self._slices = informers.of(EndpointSlice)
        self._cluster_cidr = IPv4Network(config.cluster_cidr)
        self._kernel_routes = KernelRoutes(config)
        self._changed = asyncio.Event()
        self._gateway_relay = GatewayRelay(config, informers, self._changed.set)
        self._reported_problems: Mapping[str, str] = {}
        """The reason why a node is not routed, by its name."""
        self._last_error = ""
        """Why the last sync failed; empty if it succeeded."""
        self._nodes.add_handler(self._node_changed)
        if self._may_have_peers:
            self._slices.add_handler(self._slice_changed)

    def restore(self) -> None:
        """Admit the machines to which the previous proxy has routes, until the Nodes are known."""
        if not self._may_have_peers:
            return
        try:
            self._admit(self._kernel_routes.routed_peers(), api_server_ips=())
        except OSError as error:
            log.error("cannot admit the cluster's other machines", error=str(error))

    def _slice_changed(self, old: EndpointSlice | None, new: EndpointSlice | None) -> None:
        if any(key_of(changed) == API_SERVERS for changed in (old, new) if changed):
            self._changed.set()

    def _node_changed(self, old: Node | None, new: Node | None) -> None:
        """Ignore heartbeats: only a node's routing-related fields matter."""
        if old is None or new is None or site_of(old) != site_of(new):
            self._changed.set()

    async def run(self) -> None:
        """Keep the routes up to date until cancelled."""
        await self._nodes.synced.wait()
        await self._gateway_relay.synced()
        with ExitStack() as resources:
            if self._may_have_peers:  # the firewall must learn of the pod bridge
                resources.enter_context(watching(RTMGRP_IPV4_IFADDR, self._changed.set))
            is_multi_machine = False
            while True:
                self._changed.clear()
                sites = [site_of(node) for node in self._nodes.list()]
                # Nodes publish a machine IP only in a cluster of several machines. Until one does,
                # nothing needs a route, so the kernel's changes do not matter.
                if not is_multi_machine and any(site.machine_ip for site in sites):
                    is_multi_machine = True
                    # Sync whenever an address or route changes, as when the pod bridge appears.
                    groups = RTMGRP_IPV4_IFADDR | RTMGRP_IPV4_ROUTE
                    resources.enter_context(watching(groups, self._changed.set))
                await self._sync(sites if is_multi_machine else [])
                await asyncio.sleep(PAUSE_S)
                if self._last_error:
                    await self._wait_for_change(RETRY_S)
                else:
                    await self._wait_for_change(RESYNC_S if is_multi_machine else None)

    async def _sync(self, sites: Collection[Site]) -> None:
        try:
            local_ips = self._kernel_routes.addresses() if sites else set()
            plan = plan_routes(sites, self._cluster_cidr, local_ips)
            if self._client_addresses is not None:
                self._client_addresses.set_remote(plan.peers.keys())
            self._report(plan.problems)
            api_server_ips = self._api_server_ips() if sites else set()
            if plan.own_ip is None:
                plan = plan._replace(own_ip=min(api_server_ips & local_ips, default=None))
            if self._may_have_peers:
                self._admit(plan.peers.values(), api_server_ips - local_ips)
            relays = self._gateway_relay.routes(plan.peers.values(), local_ips)
            errors = await asyncio.to_thread(self._kernel_routes.apply, plan, relays)
            error = "; ".join(errors)
        except OSError as failure:
            error = str(failure)
        if error and error != self._last_error:
            log.error("pods on other machines cannot be reached", error=error)
        self._last_error = error

    def _api_server_ips(self) -> set[IPv4Address]:
        """Return the addresses of the control-plane machines, which need not run a node."""
        endpoint_slice = self._slices.get(*API_SERVERS)
        if endpoint_slice is None or endpoint_slice.address_type != "IPv4":
            return set()
        endpoints = endpoint_slice.endpoints
        return {IPv4Address(address) for endpoint in endpoints for address in endpoint.addresses}

    def _admit(self, peers: Collection[Peer], api_server_ips: Iterable[IPv4Address]) -> None:
        with Netlink() as kernel:
            interfaces = list_interfaces(kernel)
        bridges = [link.name for link in interfaces if link.is_pod_bridge(self._cluster_cidr)]
        admitted = firewall.Admitted(
            machine_ips=frozenset((*(peer.ip for peer in peers), *api_server_ips)),
            has_neighbors=any(not peer.is_tunneled for peer in peers),
            bridges=tuple(bridges),
        )
        self._firewall.admit(admitted)

    def _report(self, problems: Mapping[str, str]) -> None:
        for name, reason in problems.items() - self._reported_problems.items():
            log.warning("node is not routed", node=name, reason=reason)
            if (node := self._nodes.get("", name)) is not None:
                self._events.event(node, "Warning", "NotRouted", f"Node is not routed: {reason}")
        self._reported_problems = problems

    async def _wait_for_change(self, timeout_s: float | None) -> None:
        """Wait for a change, for the deletion of the tunnel's table, or for the timeout."""
        async with asyncio.TaskGroup() as tasks:
            watcher = tasks.create_task(self._watch_table())
            with suppress(TimeoutError):
                async with asyncio.timeout(timeout_s):
                    await self._changed.wait()
            watcher.cancel()

    async def _watch_table(self) -> None:
        if await self._kernel_routes.wait_for_table_deletion():
            self._changed.set()


class KernelRoutes:
    """The routes and the tunnel of one cluster. The synchronous methods do blocking I/O."""

    def __init__(self, config: Config) -> None:
        self._cluster_cidr = IPv4Network(config.cluster_cidr)
        self._port = config.vxlan_port
        self._device_name = firewall.tunnel_device(self._cluster_cidr)
        self._tunnel_table = firewall.tunnel_table(self._cluster_cidr)
        self._nftables = Nftables()
        self._admitted_ips: frozenset[IPv4Address] = frozenset()
        """The peers allowed by the tunnel's nftables table, if this process has written it."""

    def addresses(self) -> set[IPv4Address]:
        """Return the machine's IPs. Raises OSError.

        The VXLAN device is skipped, because its IP only duplicates that of another interface.
        """
        with Netlink() as links:
            tunnel_index = links.index(self._device_name)
            return {address.ip for index, address in links.all_addresses() if index != tunnel_index}

    def routed_peers(self) -> list[Peer]:
        """Return the machines to whose pods the kernel has routes. Raises OSError."""
        with Netlink() as links:
            routes = links.routes(UNTAGGED)
        return [
            Peer(hop.gateway, is_tunneled=hop.link != NO_LINK)
            for network, hop in routes.items()
            if network.subnet_of(self._cluster_cidr)
        ]

    def apply(self, plan: Plan, relays: Mapping[IPv4Network, Peer]) -> list[str]:
        """Reconcile the routes with the plan; return the errors. Raises OSError."""
        with Netlink() as links:
            errors = []
            tunnel_index = NO_LINK
            try:
                tunnel_index = self._set_tunnel(links, plan)
            except OSError as error:  # directly reachable peers are still routed
                errors.append(f"VXLAN device {self._device_name} on UDP port {self._port}: {error}")
            # Several clusters may share a machine, and each may delete only its own routes. A route
            # to pods is recognized by its destination in the cluster CIDR. A relay leads elsewhere,
            # so it needs a tag that identifies this cluster.
            cluster_tag = int(self._cluster_cidr.network_address)
            errors += self._set_routes(links, plan.peers, tunnel_index, plan.own_ip, UNTAGGED)
            errors += self._set_routes(links, relays, tunnel_index, plan.own_ip, cluster_tag)
        return errors

    def remove(self) -> None:
        """Delete everything that `apply` has created. Raises OSError."""
        if errors := self.apply(Plan(peers={}, tunnel_end=None, problems={}), relays={}):
            raise OSError("; ".join(errors))
        self._nftables.remove(self._tunnel_table)

    async def wait_for_table_deletion(self) -> bool:
        """Wait until the tunnel's table is deleted; return False at once if there is none."""
        if not self._admitted_ips:
            return False
        try:
            await self._nftables.wait_until_missing(self._tunnel_table)
        except OSError as error:  # the next sync checks it too
            log.warning(
                "cannot watch the nftables table", table=self._tunnel_table, error=str(error)
            )
            return False
        return True

    def _set_tunnel(self, links: Netlink, plan: Plan) -> int:
        """Create, update or delete the VXLAN device; return its index, or NO_LINK."""
        if plan.tunnel_end is None:
            index = links.index(self._device_name)
            if index is not None:
                links.remove_link(index)
            if index is not None or self._admitted_ips:
                self._nftables.remove(self._tunnel_table)
                self._admitted_ips = frozenset()
            return NO_LINK
        from . import vxlan  # most clusters have no tunnel

        peer_ips = frozenset(peer.ip for peer in plan.peers.values() if peer.is_tunneled)
        if peer_ips != self._admitted_ips or not self._nftables.has_table(self._tunnel_table):
            self._admitted_ips = frozenset()  # stays empty if the commit fails
            self._nftables.commit(firewall.tunnel(self._cluster_cidr, self._port, peer_ips))
            self._admitted_ips = peer_ips
        index = vxlan.ensure_device(links, self._cluster_cidr, self._port, plan.tunnel_end)
        vxlan.set_peers(links, index, peer_ips)
        return index

    def _set_routes(
        self,
        links: Netlink,
        desired: Mapping[IPv4Network, Peer],
        tunnel_index: int,
        own_ip: IPv4Address | None,
        owner_tag: int,
    ) -> Iterator[str]:
        """Set the routes, and yield the errors, so that one failure does not block the others."""
        existing = links.routes(owner_tag)
        for network in existing.keys() - desired.keys():
            is_ours = owner_tag != UNTAGGED or network.subnet_of(self._cluster_cidr)
            if is_ours:
                links.remove_route(network, owner_tag)
        for network, peer in desired.items():
            if peer.is_tunneled and tunnel_index == NO_LINK:
                continue
            if peer.is_tunneled:
                hop = NextHop(gateway=peer.ip, link=tunnel_index)
            else:  # the peer's firewall admits only one of this machine's addresses
                hop = NextHop(gateway=peer.ip, source=own_ip)
            if existing.get(network) != hop:
                try:
                    links.add_route(network, hop, owner_tag)
                except OSError as error:
                    yield f"route to {network} via {peer.ip}: {error}"
                else:
                    path_type = "vxlan" if peer.is_tunneled else "direct"
                    log.info("route", network=str(network), machine=str(peer.ip), path=path_type)
