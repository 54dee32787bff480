"""Allocates and releases ClusterIPs and NodePorts in the same transaction as their Service.

An address is claimed by its IPAddress object, a port by an allocation record in the store. The
transaction that writes the Service also creates its new claims, guarded by their absence, and
deletes the released ones. So nothing is allocated twice under concurrent writes, and nothing leaks.

Addresses come from the existing ServiceCIDR objects. Source: KEP-1880.
"""

import random
from collections.abc import Callable, Container, Iterator, Sequence
from functools import lru_cache
from ipaddress import ip_network

import orjson

from pybernetes.component.clock import Clock
from pybernetes.component.ids import Ids
from pybernetes.machinery import errors, timestamps, well_known
from pybernetes.machinery.resource import Json, Resource

from ..core import trees
from ..core.allocators import ClusterIps, NodePorts, RangeFullError, exhausted
from ..core.resources import service_rules, services
from ..core.rules import checks, ips
from . import paths
from .etcd import Transaction

IP_ADDRESSES = Resource("networking.k8s.io", "v1", "IPAddress", "ipaddresses", namespaced=False)
SERVICE_CIDRS = Resource("networking.k8s.io", "v1", "ServiceCIDR", "servicecidrs", namespaced=False)

_PORTS = paths.CLAIMS + "nodeports/"


def address_key(address: str) -> str:
    """Return the store key of an address's IPAddress object."""
    return paths.key(IP_ADDRESSES, "", _canonical(address))


def _canonical(address: str) -> str:
    """Return the canonical form of an address, which is its IPAddress object's name."""
    return str(ips.parse(address) or address)


def _port_key(number: object) -> str:
    return f"{_PORTS}{number}"


class _Claimed:
    """The allocated addresses or ports of one range, as a container for the allocators."""

    def __init__(self, key_of: Callable[[object], str], *claims: Container[str]) -> None:
        self._key_of = key_of
        self._claims = claims

    def __contains__(self, number: object) -> bool:
        key = self._key_of(number)
        return any(key in claims for claims in self._claims)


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
        rng: random.Random,
    ) -> None:
        """`cidrs` returns the ready ServiceCIDR ranges. Addresses in `avoided` come last."""
        self._avoided = ip_network(avoided) if avoided else ()
        self._cidrs = cidrs
        self._node_ports = node_ports
        self._clock = clock
        self._ids = ids
        self._rng = rng

    def extend(
        self,
        transaction: Transaction,
        old: Json | None,
        new: Json | None,
        resource: Resource,
        *claims: Container[str],
    ) -> None:
        """Allocate what the new Service needs; add the claims and releases to the transaction.

        `claims` are the keys known to be allocated. Raises Invalid if the Service requests an
        address or port that is allocated to another.
        """
        allocated = dict(self._claims_of(old)) if old is not None else {}
        if new is None:
            transaction.deletes.extend(sorted(allocated))
            return
        if services.needs_cluster_ip(new):
            self._allocate_addresses(new, old, allocated, resource, claims)
        self._allocate_ports(new, allocated, resource, claims)
        self._allocate_health_port(new, allocated, resource, claims)
        needed = dict(self._claims_of(new))
        for key in sorted(needed.keys() - allocated.keys()):
            transaction.guards[key] = 0
            transaction.puts[key] = needed[key]()
        transaction.deletes.extend(sorted(allocated.keys() - needed.keys()))

    def _allocate_addresses(
        self,
        new: Json,
        old: Json | None,
        allocated: Container[str],
        resource: Resource,
        claims: tuple[Container[str], ...],
    ) -> None:
        used = _Claimed(lambda address: address_key(str(address)), *claims)
        addresses, families = (trees.items(new, f"spec.{x}") for x in ("clusterIPs", "ipFamilies"))
        for address in (each for each in addresses if address_key(each) not in allocated):
            if reason := _problem(address, _ranges(self._cidrs(), ips.family(address)), used):
                cause = checks.invalid("spec.clusterIPs", addresses, reason)
                raise errors.invalid(resource, trees.name_of(new), [cause])
        # Earlier releases stored Services with two families and one address.
        if not addresses or families != trees.items(old, "spec.ipFamilies"):
            for family in families[len(addresses) :]:
                addresses = [*addresses, self._free_address(_ranges(self._cidrs(), family), used)]
                services.set_cluster_ip(new, *addresses)

    def _free_address(self, ranges: Sequence[ClusterIps], used: Container[str]) -> str:
        for each in ranges:
            try:
                return each.allocate(used, self._rng, self._avoided)
            except RangeFullError:
                continue
        raise exhausted("a serviceIP")

    def _allocate_ports(
        self,
        new: Json,
        allocated: Container[str],
        resource: Resource,
        claims: tuple[Container[str], ...],
    ) -> None:
        if not services.needs_node_ports(new):
            return
        own_ports: set[str] = set()
        used = _Claimed(_port_key, *claims, own_ports)
        causes = []
        for path, port in trees.indexed(new, "spec.ports"):
            number = port.get("nodePort")
            if not number:
                continue
            key = _port_key(number)
            reason = self._node_ports.problem(number, used)
            if reason and key not in allocated and key not in own_ports:
                causes.append(checks.invalid(f"{path}.nodePort", number, reason))
            own_ports.add(key)
        if causes:
            raise errors.invalid(resource, trees.name_of(new), causes)
        for port in services.ports_without_node_port(new):
            port["nodePort"] = self._free_port(used, "a nodePort")
            own_ports.add(_port_key(port["nodePort"]))

    def _free_port(self, used: Container[int], subject: str) -> int:
        try:
            return self._node_ports.allocate(used, self._rng)
        except RangeFullError:
            raise exhausted(subject) from None

    def _allocate_health_port(
        self,
        new: Json,
        allocated: Container[str],
        resource: Resource,
        claims: tuple[Container[str], ...],
    ) -> None:
        if not service_rules.has_health_port(new):
            return
        own_ports = {_port_key(number) for number in services.node_ports(new)}
        used = _Claimed(_port_key, *claims, own_ports)
        number = services.health_port(new)
        if not number:
            new["spec"]["healthCheckNodePort"] = self._free_port(used, "a healthCheckNodePort")
        elif _port_key(number) not in allocated and (
            reason := self._node_ports.problem(number, used)
        ):
            cause = checks.invalid("spec.healthCheckNodePort", number, reason)
            raise errors.invalid(resource, trees.name_of(new), [cause])

    def _claims_of(self, service: Json) -> Iterator[tuple[str, Callable[[], bytes]]]:
        """Yield the key of each claim, and a function that builds its value."""
        if services.needs_cluster_ip(service):
            for address in trees.items(service, "spec.clusterIPs"):
                yield address_key(address), lambda address=address: self._record(address, service)  # type: ignore[misc]
        ports = services.node_ports(service) if services.needs_node_ports(service) else []
        if service_rules.has_health_port(service) and (number := services.health_port(service)):
            ports.append(number)
        owner = f"{trees.namespace_of(service)}/{trees.name_of(service)}"
        for number in ports:
            yield _port_key(number), owner.encode

    def _record(self, address: str, service: Json) -> bytes:
        tree = {
            "kind": IP_ADDRESSES.kind,
            "apiVersion": IP_ADDRESSES.api_version,
            "metadata": {
                **address_metadata(address),
                "uid": self._ids.uid(),
                "generation": 1,
                "creationTimestamp": timestamps.format(self._clock.now()),
            },
            "spec": {"parentRef": parent_of(service)},
        }
        return orjson.dumps(tree)


def address_metadata(address: str) -> Json:
    """Return the name and labels of the IPAddress for a ClusterIP."""
    return {
        "name": _canonical(address),
        "labels": {
            well_known.IP_FAMILY: "IPv6" if ":" in address else "IPv4",
            well_known.IP_MANAGED_BY: "ipallocator.k8s.io",
        },
    }


def parent_of(service: Json) -> Json:
    """Return an IPAddress's parentRef to its Service."""
    return {
        "resource": "services",
        "namespace": trees.namespace_of(service),
        "name": trees.name_of(service),
    }


@lru_cache(maxsize=16)
def _ranges(cidrs: tuple[str, ...], family: str) -> tuple[ClusterIps, ...]:
    return tuple(ClusterIps(cidr) for cidr in cidrs if (":" in cidr) == (family == "IPv6"))


def _problem(address: str, ranges: Sequence[ClusterIps], used: Container[str]) -> str:
    """Return why an address cannot be allocated; "" if it can."""
    reason = f"failed to allocate IP {address}: no ServiceCIDR is ready"
    for each in ranges:
        reason = each.problem(address, used)
        if not reason or each.contains(address):
            return reason
    return reason
