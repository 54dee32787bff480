"""Wires up the controller that gives Services of type LoadBalancer an address from a range.

The decisions are in `core/networking/load_balancer.py`.

A Service is "managed" if it has type LoadBalancer and no `loadBalancerClass`. A managed Service is
"pending" while it has no address.
"""

from collections import Counter
from collections.abc import Iterator
from ipaddress import IPv4Network

from pybernetes.api.core_v1 import Service
from pybernetes.api.networking_v1 import IPAddress
from pybernetes.client.informer import Informer
from pybernetes.client.kinds import Key, key_of

from ...config import Config
from ...core.actions import Action, Create
from ...core.networking import load_balancer
from ...core.networking.load_balancer import is_in_pool, is_managed, owner_of
from ..parts import ControllerContext, Loop

OWNER_INDEX = "load-balancer"
"""Finds IPAddresses by the "namespace/name" of the Service that they are reserved for."""
PENDING_INDEX = "load-balancer"
"""Lists all pending Services, under the single key PENDING."""
PENDING = "pending"
REMOVALS_MAX = 3
"""How often another client may remove a Service's address before the controller gives up.

A change of the Service's spec resets the count.
"""


def load_balancers(context: ControllerContext, config: Config) -> Loop:
    """Give Services of type LoadBalancer their addresses."""
    services = context.caches.services
    addresses = context.caches.addresses
    pool = IPv4Network(config.load_balancer_cidr) if config.load_balancer_cidr else None
    addresses.add_index(OWNER_INDEX, _owner_index_keys)
    services.add_index(PENDING_INDEX, lambda service: (PENDING,) if _is_pending(service) else ())
    removal_counts: Counter[Key] = Counter()
    # Older Kubernetes releases have no IPAddress objects.
    has_ip_addresses = config.release.serves("networking.k8s.io", "ipaddresses")
    status_reservations = None if has_ip_addresses else _StatusReservations(services)

    def is_taken(address: str, key: Key) -> bool:
        if status_reservations is not None:
            return status_reservations.is_taken(address, key)
        return addresses.get("", address) is not None

    async def observe(key: Key) -> load_balancer.Observed:
        return load_balancer.Observed(
            service=services.get(*key),
            reserved=tuple(addresses.by_index(OWNER_INDEX, "/".join(key))),
            pool=pool,
            is_taken=lambda address: is_taken(address, key),
            is_contested=removal_counts[key] >= REMOVALS_MAX,
            release_has_ip_address_api=has_ip_addresses,
        )

    controller = context.controller(
        "service",
        observe=observe,
        reconcile=status_reservations.reconcile if status_reservations else load_balancer.reconcile,
        keys=lambda: map(key_of, filter(_is_relevant, services.list())),
        needs=(services, addresses),
    )

    def service_changed(old: Service | None, new: Service | None) -> None:
        service = new or old
        if service is None or not any(_is_relevant(version) for version in (old, new) if version):
            return
        key = key_of(service)
        if old is None or new is None or old.spec != new.spec:
            del removal_counts[key]
        elif _is_pending(new) and not _is_pending(old):
            removal_counts[key] += 1  # the spec is the same, so another client removed the address
        controller.queue.add(key)
        # Without IPAddress objects, only a Service's status shows that an address became free.
        if status_reservations and _published_addresses(old) - _published_addresses(new):
            retry_pending()

    def retry_pending() -> None:
        for service in services.by_index(PENDING_INDEX, PENDING):
            controller.queue.add(key_of(service))

    def address_changed(old: IPAddress | None, new: IPAddress | None) -> None:
        for address in filter(None, (old, new)):
            if owner := owner_of(address):
                controller.queue.add(owner)
        if old is not None and new is None and is_in_pool(pool, old.metadata.name):
            retry_pending()

    services.add_handler(service_changed)
    addresses.add_handler(address_changed)
    return controller


class _StatusReservations:
    """Reserves addresses through the Services' status, in a release without IPAddress objects."""

    def __init__(self, services: Informer[Service]) -> None:
        self._services = services
        self._service_by_chosen_address: dict[str, Service] = {}
        """The Service that each address was given to; valid until the cache has a newer version."""
        services.add_index(
            "address", lambda service: {*service.spec.cluster_ips, *_published_addresses(service)}
        )

    def is_taken(self, address: str, key: Key) -> bool:
        """Whether an address is a ClusterIP, or belongs to a Service other than `key`."""
        holders = self._services.by_index("address", address)
        chosen_for = self._service_by_chosen_address.get(address)
        # While the cache holds the very object that the address was chosen for, it has not seen the
        # status write yet, and so the index lacks this holder.
        if chosen_for is not None and self._services.get(*key_of(chosen_for)) is chosen_for:
            holders.append(chosen_for)
        return any(
            key_of(holder) != key or address in holder.spec.cluster_ips for holder in holders
        )

    def reconcile(self, observed: load_balancer.Observed) -> Iterator[Action]:
        """Reconcile, but remember an address instead of creating its IPAddress."""
        for action in load_balancer.reconcile(observed):
            if isinstance(action, Create) and observed.service is not None:
                self._service_by_chosen_address[action.tree["metadata"]["name"]] = observed.service
            else:
                yield action


def _owner_index_keys(address: IPAddress) -> tuple[str, ...]:
    owner = owner_of(address)
    return ("/".join(owner),) if owner else ()


def _published_addresses(service: Service | None) -> set[str]:
    return {ingress.ip for ingress in service.status.load_balancer.ingress} if service else set()


def _is_relevant(service: Service) -> bool:
    return is_managed(service) or load_balancer.FINALIZER in service.metadata.finalizers


def _is_pending(service: Service) -> bool:
    return is_managed(service) and not service.status.load_balancer.ingress
