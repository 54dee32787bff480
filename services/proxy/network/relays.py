"""Finds the Ingress and Gateway addresses that a worker routes to a control-plane machine.

The proxy on a worker machine may not read Secrets, so it cannot serve Ingresses and Gateways. It
gets *relays*: routes that send their packets on unchanged, which keeps the client's address. The
EndpointSlice of the API servers names the live control-plane machines.
"""

from collections.abc import Callable, Collection, Iterable
from ipaddress import IPv4Address, IPv4Network
from typing import Final

from pybernetes.api.core_v1 import Service
from pybernetes.api.discovery_v1 import EndpointSlice
from pybernetes.client.informer import Informers
from pybernetes.client.kinds import key_of
from pybernetes.contracts.ingress_ports import CONTROLLER_NAME
from pybernetes.machinery import well_known

from ..config import Config, cluster_networks, serves_ingress
from ..core import machines
from ..core.endpoints import is_ready
from ..core.machines import Peer

API_SERVERS: Final = ("default", "kubernetes")
"""The namespace and name of the API servers' EndpointSlice."""


class GatewayRelay:
    """Tracks the gateways' addresses, unless this proxy serves Ingresses and Gateways itself."""

    def __init__(self, config: Config, informers: Informers, changed: Callable[[], None]) -> None:
        self._networks = cluster_networks(config)
        self._changed = changed
        self._services = informers.of(Service)
        self._slices = informers.of(EndpointSlice)
        self._addresses: dict[tuple[str, str], list[IPv4Address]] = {}
        """The addresses of each Service that stands for a gateway, by namespace and name."""
        if not serves_ingress(config):
            self._services.add_handler(self._service_changed)
            self._slices.add_handler(self._slice_changed)

    async def synced(self) -> None:
        """Wait until the caches that `routes` reads have synced."""
        await self._services.synced.wait()
        await self._slices.synced.wait()

    def routes(
        self, peers: Iterable[Peer], local_addresses: Collection[IPv4Address]
    ) -> dict[IPv4Network, Peer]:
        """Return, for each gateway address, the live control-plane machine to send it to."""
        endpoint_slice = self._slices.get(*API_SERVERS)
        if not self._addresses or endpoint_slice is None or endpoint_slice.address_type != "IPv4":
            return {}
        ready = (endpoint for endpoint in endpoint_slice.endpoints if is_ready(endpoint.conditions))
        servers = {IPv4Address(address) for endpoint in ready for address in endpoint.addresses}
        addresses = (address for service_ips in self._addresses.values() for address in service_ips)
        return dict(machines.relays(addresses, servers, peers, local_addresses))

    def _service_changed(self, old: Service | None, new: Service | None) -> None:
        if old is not None and self._addresses.pop(key_of(old), None) is not None:
            self._changed()
        if new is not None and new.metadata.labels.get(well_known.PROXY_NAME) == CONTROLLER_NAME:
            self._addresses[key_of(new)] = self._gateway_addresses(new)
            self._changed()

    def _gateway_addresses(self, service: Service) -> list[IPv4Address]:
        """Return a Service's cluster and load balancer IPs that are in the cluster's ranges."""
        load_balancer_ips = (entry.ip for entry in service.status.load_balancer.ingress)
        texts = (service.spec.cluster_ip, *load_balancer_ips)
        # Skip IPv6 addresses, empty values, and the "None" of a headless Service.
        ipv4_addresses = (IPv4Address(text) for text in texts if "." in text and ":" not in text)
        service_range = self._networks.services
        load_balancer_range = self._networks.load_balancers or ()
        return [ip for ip in ipv4_addresses if ip in service_range or ip in load_balancer_range]

    def _slice_changed(self, old: EndpointSlice | None, new: EndpointSlice | None) -> None:
        keys = (key_of(endpoint_slice) for endpoint_slice in (old, new) if endpoint_slice)
        if self._addresses and API_SERVERS in keys:
            self._changed()
