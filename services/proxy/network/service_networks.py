"""Makes additional ServiceCIDRs, and a separate load balancer range, local to this machine.

Each gets a kernel route of type `local`, so that the proxy can listen on all its addresses. The
routes carry a tag that identifies the cluster as their owner, so that a later proxy process finds
them.

The firewall keeps other machines from reaching the additional ServiceCIDRs, as it does for the
first Service network. The load balancer range is public.

A ServiceCIDR that overlaps a network in use gets no route. Its Services are reached through
`port_rules` instead.
"""

import asyncio
from collections.abc import Collection
from ipaddress import IPv4Network
from typing import Final

from pybernetes.api.networking_v1 import ServiceCIDR
from pybernetes.client.events import EventRecorder
from pybernetes.client.informer import Informers
from pybernetes.linux.netlink import Netlink
from pybernetes.logs import get_logger

from ..core.service_routes import SPECIAL, Networks
from ..firewall.pod_network import Firewall
from .port_rules import PortRules

RETRY_S: Final = 5.0

log = get_logger("service-networks")


class ServiceNetworks:
    """The additional local routes of one cluster. All methods except `run` are blocking."""

    def __init__(self, networks: Networks, firewall: Firewall, port_rules: PortRules) -> None:
        self._networks = networks
        self._firewall = firewall
        self._port_rules = port_rules
        self._cluster_tag = int(networks.services.network_address)
        self._public_networks = {networks.load_balancers} if networks.load_balancers else set()

    def restore(self) -> None:
        """Route and isolate the networks that the previous process routed."""
        try:
            with Netlink() as kernel:
                self._apply(kernel, self._owned_networks(kernel) - self._public_networks)
        except OSError as error:
            log.error("cannot restore the routes of Service networks", error=str(error))

    def remove(self) -> None:
        """Delete the routes and the port rules. Raises OSError."""
        self._port_rules.sweep()
        with Netlink() as kernel:
            for network in self._owned_networks(kernel):
                kernel.disown_network(network, self._cluster_tag)

    async def run(self, synced: asyncio.Event, informers: Informers, events: EventRecorder) -> None:
        """Watch the ServiceCIDRs until cancelled, starting once the routing table is `synced`."""
        await synced.wait()
        cidrs = informers.of(ServiceCIDR)
        changed = asyncio.Event()
        cidrs.add_handler(lambda old, new: changed.set())
        await cidrs.synced.wait()
        while True:
            changed.clear()
            try:
                self._sync(cidrs.list(), events)
                self._port_rules.sweep()
            except OSError as error:
                log.error("cannot route Service networks, will retry", error=str(error))
                await asyncio.sleep(RETRY_S)
            else:
                await changed.wait()

    def _sync(self, cidrs: list[ServiceCIDR], events: EventRecorder) -> None:
        """Route the additional IPv4 ServiceCIDRs, except those that overlap a network in use."""
        additional: dict[IPv4Network, ServiceCIDR] = {}
        for cidr in cidrs:
            for text in cidr.spec.cidrs:
                if ":" in text:  # IPv6
                    continue
                network = IPv4Network(text, strict=False)
                if not network.subnet_of(self._networks.services):
                    additional[network] = cidr
        with Netlink() as kernel:
            in_use = self._networks_in_use(kernel) if additional else []
            for network, cidr in list(additional.items()):
                if overlapping := next((used for used in in_use if used.overlaps(network)), None):
                    del additional[network]
                    text = f"{network} overlaps {overlapping}, so only Service ports are routed"
                    events.event(cidr, "Warning", "NotRouted", text)
            self._apply(kernel, additional)

    def _networks_in_use(self, kernel: Netlink) -> list[IPv4Network]:
        """Return the networks in use on the host, which a local route would shadow."""
        others = [
            network for network, owner in kernel.local_networks() if owner != self._cluster_tag
        ]
        others += [route.network for route in kernel.specific_routes()]
        in_use = (*SPECIAL, self._networks.pods, *self._public_networks, *others)
        return [network for network in in_use if network != self._networks.services]

    def _apply(self, kernel: Netlink, isolated: Collection[IPv4Network]) -> None:
        """Route exactly the `isolated` and the public networks.

        The firewall is updated before routes are added, so an isolated network is never exposed.
        """
        owned = self._owned_networks(kernel)
        desired = {*isolated, *self._public_networks}
        for network in owned - desired:
            kernel.disown_network(network, self._cluster_tag)
        self._firewall.protect(isolated)
        for network in desired - owned:
            kernel.own_network(network, self._cluster_tag)

    def _owned_networks(self, kernel: Netlink) -> set[IPv4Network]:
        return {network for network, owner in kernel.local_networks() if owner == self._cluster_tag}
