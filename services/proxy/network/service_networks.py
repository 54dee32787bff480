"""Makes additional ServiceCIDRs, and a separate load balancer range, local to this machine.

The routes carry the cluster's first Service network as their owner, so that a later process finds
them. Additional ServiceCIDRs are isolated like the first; the load balancer range is public.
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
    """The additional local routes of one cluster. Methods that are not async block."""

    def __init__(self, networks: Networks, firewall: Firewall, rules: PortRules) -> None:
        self._networks = networks
        self._firewall = firewall
        self._rules = rules
        self._owner = int(networks.services.network_address)
        self._open = {networks.load_balancers} if networks.load_balancers else set()

    def restore(self) -> None:
        """Keep the networks of the last process until the API server responds."""
        try:
            with Netlink() as kernel:
                self._apply(kernel, self._owned(kernel) - self._open)
        except OSError as error:
            log.error("cannot restore the routes of Service networks", error=str(error))

    def remove(self) -> None:
        """Delete the routes and the port rules. Raises OSError."""
        self._rules.sweep()
        with Netlink() as kernel:
            for network in self._owned(kernel):
                kernel.disown_network(network, self._owner)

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
                self._rules.sweep()
            except OSError as error:
                log.error("cannot route Service networks, will retry", error=str(error))
                await asyncio.sleep(RETRY_S)
            else:
                await changed.wait()

    def _sync(self, cidrs: list[ServiceCIDR], events: EventRecorder) -> None:
        services = self._networks.services
        additional = {
            network: cidr
            for cidr in cidrs
            for text in cidr.spec.cidrs
            if ":" not in text
            and not (network := IPv4Network(text, strict=False)).subnet_of(services)
        }
        with Netlink() as kernel:
            in_use = self._taken(kernel) if additional else []
            for network, cidr in list(additional.items()):
                if other := next((each for each in in_use if each.overlaps(network)), None):
                    del additional[network]
                    text = f"{network} overlaps {other}, so only Service ports are routed"
                    events.event(cidr, "Warning", "NotRouted", text)
            self._apply(kernel, additional)

    def _taken(self, kernel: Netlink) -> list[IPv4Network]:
        """Return the networks in use on the host, which a local route would shadow."""
        others = [network for network, owner in kernel.local_networks() if owner != self._owner]
        others += [each.network for each in kernel.specific_routes()]
        in_use = (*SPECIAL, self._networks.pods, *self._open, *others)
        return [each for each in in_use if each != self._networks.services]

    def _apply(self, kernel: Netlink, isolated: Collection[IPv4Network]) -> None:
        owned = self._owned(kernel)
        desired = {*isolated, *self._open}
        for network in owned - desired:
            kernel.disown_network(network, self._owner)
        self._firewall.protect(isolated)
        for network in desired - owned:
            kernel.own_network(network, self._owner)

    def _owned(self, kernel: Netlink) -> set[IPv4Network]:
        return {network for network, owner in kernel.local_networks() if owner == self._owner}
