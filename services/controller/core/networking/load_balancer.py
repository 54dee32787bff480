"""The load balancer reconciler: gives each Service of type LoadBalancer an address from a pool.

An address is first *reserved*, by creating an IPAddress object of that name, and then *published*
in the Service's status. The API server reserves ClusterIPs in the same way, so the pool may lie
within the Service network. The IPAddress also marks the address as ours. Any other address in a
status is *foreign*: another controller has put it there.
"""

import zlib
from collections.abc import Callable, Iterator
from ipaddress import IPv4Address, IPv4Network

from pybernetes.api.core_v1 import Service
from pybernetes.api.networking_v1 import IPAddress
from pybernetes.machinery import well_known
from pybernetes.machinery.resource import Json
from pybernetes.primitives.dataclass import dataclass

from ..actions import Action, Create, Delete, Patch, RecordEvent, WriteEvents

MANAGER = "load-balancer.pybernetes.io"
FINALIZER = "service.kubernetes.io/load-balancer-cleanup"
FAILED = "SyncLoadBalancerFailed"


@dataclass(frozen=True, slots=True)
class Observed:
    """The inputs of one reconcile."""

    service: Service | None
    reserved: tuple[IPAddress, ...]
    """The IPAddresses that this controller reserved for a Service of this name."""
    pool: IPv4Network | None
    """The address pool; None if the load balancer is disabled."""
    is_taken: Callable[[str], bool]
    """Whether an address has an IPAddress object."""
    is_contested: bool = False
    """Whether another controller keeps removing our address from the status."""
    release_has_ip_address_api: bool = True
    """False for older Kubernetes releases, in which `reserved` is always empty."""


class _NoAddress(Exception):
    """No address can be assigned; the message gives the reason."""


def reconcile(observed: Observed) -> Iterator[Action]:
    """Reserve an address, publish it in the status, and release all others, in this order.

    Kubernetes: `syncLoadBalancerIfNeeded`.
    """
    service = observed.service
    if service is None:
        yield from map(Delete, observed.reserved)
        return
    reserved = {reservation.metadata.name for reservation in observed.reserved}
    our_addresses = reserved | _addresses_with_lost_reservation(observed, service)
    has_foreign_address = not our_addresses.issuperset(_published_addresses(service))
    is_being_deleted = service.metadata.deletion_timestamp is not None
    needs_address = is_managed(service) and not has_foreign_address and not is_being_deleted

    address: str | None = None
    if needs_address and observed.pool is not None:
        try:
            address = _choose_address(observed, service, observed.pool, our_addresses)
        except _NoAddress as error:
            yield RecordEvent(service, "Warning", FAILED, str(error))

    if address is not None:
        if address not in reserved:
            yield _reserve(service, address)
        yield from _publish(service, address)
    elif our_addresses or _may_have_leftover_finalizer(observed, service):
        yield from _withdraw(service, keep_status=has_foreign_address)

    for reservation in observed.reserved:
        if reservation.metadata.name != address:
            yield Delete(reservation)


def _may_have_leftover_finalizer(observed: Observed, service: Service) -> bool:
    """Return whether FINALIZER may be ours, on a Service that has none of our addresses.

    Other load balancers use the same finalizer, so it must stay on Services that we never managed.
    """
    is_disabled = observed.pool is None
    has_foreign_address = bool(service.status.load_balancer.ingress)
    if is_disabled or has_foreign_address:
        return False
    if is_managed(service):
        return service.metadata.deletion_timestamp is not None
    if observed.release_has_ip_address_api:
        return False  # a Service that we managed before would still have its reservation
    # Nothing records whether the Service was ours before its type changed, so assume that it was.
    return service.spec.type != "LoadBalancer"


def is_managed(service: Service) -> bool:
    """Whether a Service uses the default load balancer. Kubernetes: `wantsLoadBalancer`."""
    return service.spec.type == "LoadBalancer" and not service.spec.load_balancer_class


def owner_of(address: IPAddress) -> tuple[str, str] | None:
    """Return the namespace and name of an address's Service; None unless we reserved it."""
    parent = address.spec.parent_ref
    if parent is None or address.metadata.labels.get(well_known.IP_MANAGED_BY) != MANAGER:
        return None
    return parent.namespace, parent.name


def is_in_pool(pool: IPv4Network | None, address_text: str) -> bool:
    """Return whether a pool may hand out an address."""
    try:
        return pool is not None and int(IPv4Address(address_text)) in _host_range(pool)
    except ValueError:
        return False


def _published_addresses(service: Service) -> list[str]:
    return [ingress.ip for ingress in service.status.load_balancer.ingress]


def _addresses_with_lost_reservation(observed: Observed, service: Service) -> set[str]:
    """Return the address in the status if it is ours and only its IPAddress is missing."""
    published = _published_addresses(service)
    looks_like_ours = is_managed(service) and FINALIZER in service.metadata.finalizers
    if len(published) != 1 or not looks_like_ours:
        return set()
    return {
        address
        for address in published
        if is_in_pool(observed.pool, address) and not observed.is_taken(address)
    }


def _choose_address(
    observed: Observed, service: Service, pool: IPv4Network, our_addresses: set[str]
) -> str:
    """Return the requested address, else the current one, else a free one. Raises _NoAddress."""
    if service.spec.ip_families == ("IPv6",):
        raise _NoAddress("the load balancer has only IPv4 addresses, and the Service is IPv6 only")
    if observed.is_contested:
        raise _NoAddress("another controller keeps removing the address; leaving the Service to it")
    if requested := service.spec.load_balancer_ip:
        if not is_in_pool(pool, requested):
            raise _NoAddress(f"loadBalancerIP {requested} is not in the load balancer range {pool}")
        if requested not in our_addresses and observed.is_taken(requested):
            raise _NoAddress(f"loadBalancerIP {requested} is already in use")
        return requested
    for address in (*_published_addresses(service), *sorted(our_addresses)):
        if is_in_pool(pool, address):
            return address
    # Start at a hash of the name: the search is short, and a recreated Service usually gets its old
    # address.
    host_numbers = _host_range(pool)
    start = zlib.crc32(f"{service.metadata.namespace}/{service.metadata.name}".encode())
    for step in range(len(host_numbers)):
        address = str(IPv4Address(host_numbers[(start + step) % len(host_numbers)]))
        if not observed.is_taken(address):
            return address
    raise _NoAddress(f"no address is free in the load balancer range {pool}")


def _host_range(pool: IPv4Network) -> range:
    """Return a pool's addresses, without network and broadcast address unless it has no others."""
    host_numbers = range(int(pool.network_address), int(pool.broadcast_address) + 1)
    return host_numbers[1:-1] or host_numbers


def _reserve(service: Service, address: str) -> Create:
    labels = {well_known.IP_FAMILY: "IPv4", well_known.IP_MANAGED_BY: MANAGER}
    meta = service.metadata
    parent = {"resource": "services", "namespace": meta.namespace, "name": meta.name}
    tree = {"metadata": {"name": address, "labels": labels}, "spec": {"parentRef": parent}}
    return Create(IPAddress, tree)


def _publish(service: Service, address: str) -> Iterator[Patch]:
    """Add the finalizer, and put the address into the status."""
    tree: Json = {}
    event = None
    finalizers = service.metadata.finalizers
    if FINALIZER not in finalizers:
        tree["metadata"] = {"finalizers": [*finalizers, FINALIZER]}
    if _published_addresses(service) != [address]:
        tree["status"] = {"loadBalancer": {"ingress": [{"ip": address, "ipMode": "VIP"}]}}
        event = WriteEvents(service, "EnsuredLoadBalancer", f"Assigned the address {address}")
    if tree:
        yield _patch_status_and_finalizers(service, tree, event)


def _withdraw(service: Service, *, keep_status: bool) -> Iterator[Patch]:
    """Remove the finalizer and, unless `keep_status`, the address in the status."""
    tree: Json = {}
    event = None
    finalizers = service.metadata.finalizers
    if FINALIZER in finalizers:
        tree["metadata"] = {"finalizers": [name for name in finalizers if name != FINALIZER]}
    if _published_addresses(service) and not keep_status:
        tree["status"] = {"loadBalancer": {"ingress": None}}
        event = WriteEvents(service, "DeletedLoadBalancer", "Released the address")
    if tree:
        yield _patch_status_and_finalizers(service, tree, event)


def _patch_status_and_finalizers(service: Service, tree: Json, event: WriteEvents | None) -> Patch:
    # A Service's status subresource also accepts metadata, so one atomic write changes both.
    return Patch(service, tree, subresource="status", events=event)
