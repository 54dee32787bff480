"""Allocates and releases ClusterIPs and NodePorts in the same transaction as their Service.

An address is claimed by its IPAddress object, a port by an allocation record in the store. The
transaction that writes the Service also creates its new claims, guarded by their absence, and
deletes the released ones. So nothing is allocated twice under concurrent writes, and nothing leaks.

Addresses come from the existing ServiceCIDR objects. Source: KEP-1880.
"""

import random
from collections.abc import Callable, Container
from functools import lru_cache, partial
from ipaddress import ip_network
from typing import Any

import orjson

from pybernetes.component.clock import Clock
from pybernetes.component.ids import Ids
from pybernetes.machinery import errors, timestamps, well_known
from pybernetes.machinery.resource import Json, Resource

from ..core import trees
from ..core.allocators import (
    ClusterIps,
    NodePorts,
    RangeFullError,
    address_problem,
    allocation_error,
)
from ..core.resources import service_rules, services
from ..core.rules import checks, ips
from . import paths
from .etcd import Transaction

IP_ADDRESSES = Resource("networking.k8s.io", "v1", "IPAddress", "ipaddresses", namespaced=False)
SERVICE_CIDRS = Resource("networking.k8s.io", "v1", "ServiceCIDR", "servicecidrs", namespaced=False)

PORTS = paths.CLAIMS + "nodeports/"
"""The prefix of the store keys that claim node ports. Each value is a Service's namespace/name."""
MANAGER = "ipallocator.k8s.io"
_PLACEHOLDER_PORTS_BASE = 32768
"""A dry run gets placeholder node ports, which count up from the one after this."""


def address_key(address: str) -> str:
    """Return the store key of an address's IPAddress object."""
    return paths.key(IP_ADDRESSES, "", _canonical_address(address))


def _canonical_address(address: str) -> str:
    """Return the canonical form of an address, which is its IPAddress object's name."""
    return str(ips.parse(address) or address)


def _port_key(number: object) -> str:
    return f"{PORTS}{number}"


class _ClaimedValues:
    """Answers `address in claimed` or `port in claimed`.

    `key_of` turns the address or port into its store key, which is looked up in each of `claims`.
    """

    def __init__(self, key_of: Callable[[Any], str], *claims: Container[str]) -> None:
        self._key_of = key_of
        self._claims = claims

    def __contains__(self, address_or_port: object) -> bool:
        key = self._key_of(address_or_port)
        return any(key in claimed_keys for claimed_keys in self._claims)


class _PortAllocator:
    """The node ports that one write takes. `rng` is None in a dry run."""

    def __init__(
        self, port_range: NodePorts, used: Container[int], rng: random.Random | None
    ) -> None:
        self._port_range = port_range
        self._claimed = used
        self._rng = rng
        self._is_dry_run = rng is None
        self._taken_by_this_write: set[int] = set()

    def __contains__(self, number: object) -> bool:
        """Whether a port is in use. The methods below pass `self` as the set of ports to avoid."""
        return number in self._taken_by_this_write or number in self._claimed

    def take(self, number: int) -> str:
        """Take a requested port; return why it is not available, or "" if it is."""
        # A dry run accepts a port outside the range, but not one that is in use.
        is_checked = not self._is_dry_run or number in self
        problem = self._port_range.problem(number, self) if is_checked else ""
        self._taken_by_this_write.add(number)
        return problem

    def take_free(self, subject: str) -> int:
        """Take and return any free port. `subject` names it in the error for a full range."""
        try:
            if self._rng:
                number = self._port_range.allocate(self, self._rng)
            else:
                number = max(self._taken_by_this_write, default=_PLACEHOLDER_PORTS_BASE) + 1
        except RangeFullError:
            raise allocation_error(subject) from None
        self._taken_by_this_write.add(number)
        return number


class Allocation:
    """Allocates ClusterIPs and NodePorts for Services."""

    def __init__(
        self,
        cidrs: Callable[[], tuple[str, ...]],
        node_ports: NodePorts,
        avoided: str = "",
        *,
        clock: Clock,
        ids: Ids,
    ) -> None:
        """`cidrs` returns the ready ServiceCIDRs. Addresses in `avoided` are chosen last."""
        self._last_resort_range = ip_network(avoided) if avoided else ()
        self._ready_cidrs = cidrs
        self.node_ports = node_ports
        self._clock = clock
        self._ids = ids

    def extend(
        self,
        transaction: Transaction,
        old: Json | None,
        new: Json | None,
        *claims: Container[str],
        dry_run: bool = False,
    ) -> None:
        """Allocate what the new Service needs; add the claims and releases to the transaction.

        `old` is None on a create, and `new` is None on a delete. Each of `claims` is a collection
        of the store keys that are known to be allocated.
        """
        if new is not None:
            self.allocate(old, new, *claims, dry_run=dry_run)
        old_claims = self.claims_of(old)
        new_claims = self.claims_of(new)
        for key in sorted(new_claims.keys() - old_claims.keys()):
            transaction.guards[key] = 0  # the key must not exist
            transaction.puts[key] = new_claims[key]()
        transaction.deletes.extend(sorted(old_claims.keys() - new_claims.keys()))

    def allocate(
        self, old: Json | None, new: Json, *claims: Container[str], dry_run: bool = False
    ) -> None:
        """Set the addresses and ports that the new Service lacks, in place.

        `claims` are the keys known to be allocated. Repeated for the same write, it chooses the
        same values while they are free. Raises ApiError if a requested value is not available.
        As in Kubernetes, a dry run gets placeholders, and its requests are checked only in part.
        """
        old_version = trees.text_at(old, "metadata.resourceVersion")
        seed = f"{trees.text_at(new, 'metadata.uid')}/{old_version}"
        rng = None if dry_run else random.Random(seed)
        if services.needs_cluster_ip(new):
            claimed_addresses = () if dry_run else _ClaimedValues(address_key, *claims)
            self._allocate_addresses(new, old, claimed_addresses, rng)
        port_allocator = _PortAllocator(self.node_ports, _ClaimedValues(_port_key, *claims), rng)
        if service_rules.type_of(new) in service_rules.WITH_NODE_PORTS:
            _allocate_ports(new, old, port_allocator)
        if not service_rules.has_health_port(new):
            return
        health_port = services.health_port(new)
        if not health_port:
            new["spec"]["healthCheckNodePort"] = port_allocator.take_free(
                "a HealthCheck NodePort 0"
            )
        elif not services.health_port(old) and (problem := port_allocator.take(health_port)):
            raise allocation_error(f"requested HealthCheck NodePort {health_port}", problem)

    def _allocate_addresses(
        self, new: Json, old: Json | None, used: Container[str], rng: random.Random | None
    ) -> None:
        """Check the newly requested cluster IPs, and choose one for each family that has none."""
        addresses = trees.list_at(new, "spec.clusterIPs")
        families = trees.list_at(new, "spec.ipFamilies")
        old_count = len(trees.list_at(old, "spec.clusterIPs"))
        for address in addresses[old_count:]:
            ranges = _address_ranges(self._ready_cidrs(), ips.family(address))
            if problem := address_problem(address, ranges, used):
                reason = f"failed to allocate IP {address}: {problem}"
                raise _invalid(new, "spec.clusterIPs", addresses, reason)
        # Earlier releases stored Services with two families and one address. Such a Service gets no
        # second address from an update that leaves its families unchanged.
        if not addresses or families != trees.list_at(old, "spec.ipFamilies"):
            for family in families[len(addresses) :]:
                addresses = [*addresses, self._free_address(new, family, used, rng)]
                services.set_cluster_ip(new, *addresses)

    def _free_address(
        self, new: Json, family: str, used: Container[str], rng: random.Random | None
    ) -> str:
        """Choose a free cluster IP. A dry run (no `rng`) gets the network address instead."""
        for ip_range in _address_ranges(self._ready_cidrs(), family):
            if rng is None:
                return str(ip_range.network.network_address)
            try:
                return ip_range.allocate(used, rng, self._last_resort_range)
            except RangeFullError:
                continue
        raise allocation_error(f'a serviceIP for Service "{trees.name_of(new)}"')

    def claims_of(self, service: Json | None) -> dict[str, Callable[[], bytes]]:
        """Return the key of each claim, with a function that builds its value."""
        if service is None:
            return {}
        owner = f"{trees.namespace_of(service)}/{trees.name_of(service)}"
        has_ports = service_rules.type_of(service) in service_rules.WITH_NODE_PORTS
        ports = [*services.node_ports(service), services.health_port(service)] if has_ports else []
        has_addresses = services.needs_cluster_ip(service)
        addresses = trees.list_at(service, "spec.clusterIPs") if has_addresses else []
        address_claims = {
            address_key(ip): partial(self._ip_address_json, ip, service) for ip in addresses
        }
        port_claims = {_port_key(number): owner.encode for number in ports if number}
        return {**address_claims, **port_claims}

    def _ip_address_json(self, address: str, service: Json) -> bytes:
        """Return the JSON of the IPAddress object that claims an address for a Service."""
        labels = {well_known.IP_FAMILY: ips.family(address), well_known.IP_MANAGED_BY: MANAGER}
        parent = {"namespace": trees.namespace_of(service), "name": trees.name_of(service)}
        tree = {
            "kind": IP_ADDRESSES.kind,
            "apiVersion": IP_ADDRESSES.api_version,
            "metadata": {
                "name": _canonical_address(address),
                "labels": labels,
                "uid": self._ids.uid(),
                "generation": 1,
                "creationTimestamp": timestamps.format(self._clock.now()),
            },
            "spec": {"parentRef": {"resource": "services", **parent}},
        }
        return orjson.dumps(tree)


def _allocate_ports(new: Json, old: Json | None, allocator: _PortAllocator) -> None:
    """Take the node ports that a Service requests, and choose the missing ones, in place.

    On a create, entries with the same `port` (for TCP and UDP, say) share a node port, and other
    entries must not. On an update, any entries may request the same node port.
    """
    ports = trees.list_at(new, "spec.ports")
    is_create = old is None
    # Reversed, so that the first entry of each `port` wins.
    node_port_by_port = {
        port.get("port"): port["nodePort"] for port in reversed(ports) if port.get("nodePort")
    }
    if is_create:
        for port in services.ports_without_node_port(new):
            if port.get("port") in node_port_by_port:
                port["nodePort"] = node_port_by_port[port.get("port")]

    _take_requested_ports(new, old, allocator)

    for port in services.ports_without_node_port(new):
        if not is_create or port.get("port") not in node_port_by_port:
            node_port_by_port[port.get("port")] = allocator.take_free("a nodePort")
        port["nodePort"] = node_port_by_port[port.get("port")]


def _take_requested_ports(new: Json, old: Json | None, allocator: _PortAllocator) -> None:
    """Take each node port that a Service names and does not have yet. Raises Invalid.

    A node port may be repeated only within one "holder". On a create, each `port` number is a
    holder: 53/TCP and 53/UDP may both request 30053, but port 80 may not request it too. On an
    update, the whole Service is a single holder.
    """
    whole_service = 0  # a holder that is not a valid port number
    held = {(whole_service, node_port) for node_port in services.node_ports(old or {})}
    for index, port in enumerate(trees.list_at(new, "spec.ports")):
        node_port = port.get("nodePort")
        holder = port.get("port") if old is None else whole_service
        if node_port and (holder, node_port) not in held:
            if problem := allocator.take(node_port):
                raise _invalid(new, f"spec.ports[{index}].nodePort", node_port, problem)
            held.add((holder, node_port))


def _invalid(service: Json, field: str, value: object, reason: str) -> errors.ApiError:
    cause = checks.invalid(field, value, reason)
    return errors.invalid(services.SERVICES, trees.name_of(service), [cause])


@lru_cache(maxsize=16)
def _address_ranges(cidrs: tuple[str, ...], family: str) -> tuple[ClusterIps, ...]:
    """Return an allocator for each of the CIDRs that belong to an IP family."""
    return tuple(ClusterIps(cidr) for cidr in cidrs if (":" in cidr) == (family == "IPv6"))
