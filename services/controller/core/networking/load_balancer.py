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
    has_reservations: bool = True
    """Whether the Kubernetes release has IPAddress objects, which mark an address as ours."""


class _NoAddress(Exception):
    """No address can be assigned; the message gives the reason."""


def reconcile(observed: Observed) -> Iterator[Action]:
    """Reserve an address, publish it in the status, and release all others, in this order.

    Kubernetes: `syncLoadBalancerIfNeeded`.
    """
    service = observed.service
    address = ""  # stays empty if the Service should have no address from us
    if service is not None:
        reserved = {reservation.metadata.name for reservation in observed.reserved}
        published = [ingress.ip for ingress in service.status.load_balancer.ingress]
        our_addresses = reserved | _addresses_with_lost_reservation(observed, service, published)
        is_foreign = not our_addresses.issuperset(published)
        is_deleted = service.metadata.deletion_timestamp is not None
        if is_managed(service) and not is_foreign and not is_deleted:
            try:
                address = _choose_address(observed, service, our_addresses)
            except _NoAddress as error:
                yield RecordEvent(service, "Warning", FAILED, str(error))
        if address and address not in reserved:
            yield _reserve(service, address)
        if address or our_addresses or _may_have_our_finalizer(observed, service):
            yield from _sync_status_and_finalizer(service, address, is_foreign=is_foreign)
    for reservation in observed.reserved:
        if reservation.metadata.name != address:
            yield Delete(reservation)


def _may_have_our_finalizer(observed: Observed, service: Service) -> bool:
    """Return whether a Service without an address may still carry a finalizer that we added.

    Other load balancers use the same finalizer, so it must stay on Services that we never managed.
    """
    if observed.pool is None or service.status.load_balancer.ingress:
        return False
    if service.metadata.deletion_timestamp is not None and is_managed(service):
        return True
    # The Service may have been ours until its type changed. In a release without IPAddress objects,
    # no reservation is left to show that, so assume it.
    return not observed.has_reservations and service.spec.type != "LoadBalancer"


def is_managed(service: Service) -> bool:
    """Whether a Service uses the default load balancer. Kubernetes: `wantsLoadBalancer`."""
    return service.spec.type == "LoadBalancer" and not service.spec.load_balancer_class


def owner_of(address: IPAddress) -> tuple[str, ...]:
    """Return `("namespace/name",)` of the Service for which we reserved an address, or `()`."""
    parent = address.spec.parent_ref
    if parent is None or address.metadata.labels.get(well_known.IP_MANAGED_BY) != MANAGER:
        return ()
    return (f"{parent.namespace}/{parent.name}",)


def is_in_pool(pool: IPv4Network | None, address_text: str) -> bool:
    """Return whether a pool may hand out an address."""
    try:
        return pool is not None and int(IPv4Address(address_text)) in _host_range(pool)
    except ValueError:
        return False


def _addresses_with_lost_reservation(
    observed: Observed, service: Service, published: list[str]
) -> set[str]:
    """Return the address in the status if it is ours and only its IPAddress is missing."""
    looks_like_ours = is_managed(service) and FINALIZER in service.metadata.finalizers
    if len(published) != 1 or not looks_like_ours:
        return set()
    return {
        address
        for address in published
        if is_in_pool(observed.pool, address) and not observed.is_taken(address)
    }


def _choose_address(observed: Observed, service: Service, our_addresses: set[str]) -> str:
    """Return the requested address, else the current one, else a free one.

    Return "" if the load balancer is disabled. Raises _NoAddress.
    """
    pool = observed.pool
    if pool is None:
        return ""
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
    published = (ingress.ip for ingress in service.status.load_balancer.ingress)
    for address in (*published, *sorted(our_addresses)):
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


def _sync_status_and_finalizer(
    service: Service, address: str, *, is_foreign: bool
) -> Iterator[Patch]:
    """Set the address and the finalizer, or remove both; another controller's address stays."""
    tree: Json = {}
    event = None
    finalizers = service.metadata.finalizers
    needs_finalizer = bool(address)
    has_finalizer = FINALIZER in finalizers
    if needs_finalizer != has_finalizer:
        others = [name for name in finalizers if name != FINALIZER]
        tree["metadata"] = {"finalizers": [*others, FINALIZER] if needs_finalizer else others}
    published = [ingress.ip for ingress in service.status.load_balancer.ingress]
    if address and published != [address]:
        tree["status"] = {"loadBalancer": {"ingress": [{"ip": address, "ipMode": "VIP"}]}}
        event = WriteEvents(service, "EnsuredLoadBalancer", f"Assigned the address {address}")
    elif published and not address and not is_foreign:
        tree["status"] = {"loadBalancer": {"ingress": None}}
        event = WriteEvents(service, "DeletedLoadBalancer", "Released the address")
    if tree:
        yield Patch(service, tree, subresource="status", events=event)
