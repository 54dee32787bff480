"""The load balancer controller."""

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
from ...core.networking.load_balancer import is_in, is_managed, owner_of
from ..parts import ControllerContext, Loop

INDEX = "load-balancer"
PENDING = "pending"
REMOVALS_MAX = 3
"""How often another client may remove a Service's address before the controller stops restoring it,
until the spec changes.
"""


def load_balancers(context: ControllerContext, config: Config) -> Loop:
    """Give Services of type LoadBalancer their addresses."""
    services = context.caches.services
    addresses = context.caches.addresses
    pool = IPv4Network(config.load_balancer_cidr) if config.load_balancer_cidr else None
    addresses.add_index(INDEX, owner_of)
    services.add_index(INDEX, lambda service: (PENDING,) if _is_pending(service) else ())
    removals: Counter[Key] = Counter()
    has_objects = config.release.serves("networking.k8s.io", "ipaddresses")
    in_status = None if has_objects else _StatusReservations(services)

    def is_taken(address: str, key: Key) -> bool:
        if in_status is not None:
            return in_status.is_taken(address, key)
        return addresses.get("", address) is not None

    async def observe(key: Key) -> load_balancer.Observed:
        return load_balancer.Observed(
            services.get(*key),
            tuple(addresses.by_index(INDEX, "/".join(key))),
            pool,
            lambda address: is_taken(address, key),
            removals[key] >= REMOVALS_MAX,
            has_objects,
        )

    controller = context.controller(
        "service",
        observe=observe,
        reconcile=in_status.reconcile if in_status else load_balancer.reconcile,
        keys=lambda: map(key_of, filter(_is_relevant, services.list())),
        needs=(services, addresses),
    )

    def service_changed(old: Service | None, new: Service | None) -> None:
        either = new or old
        if either is None or not any(_is_relevant(each) for each in (old, new) if each):
            return
        key = key_of(either)
        if old is None or new is None or old.spec != new.spec:
            del removals[key]
        elif _is_pending(new) and not _is_pending(old):
            removals[key] += 1
        controller.queue.add(key)
        if in_status and old and not _published(old) <= _published(new):
            retry_pending()

    def retry_pending() -> None:
        for service in services.by_index(INDEX, PENDING):
            controller.queue.add(key_of(service))

    def address_changed(old: IPAddress | None, new: IPAddress | None) -> None:
        for owner in (name for each in (old, new) if each is not None for name in owner_of(each)):
            namespace, _, name = owner.partition("/")
            controller.queue.add((namespace, name))
        if old is not None and new is None and is_in(pool, old.metadata.name):
            retry_pending()

    services.add_handler(service_changed)
    addresses.add_handler(address_changed)
    return controller


class _StatusReservations:
    """Reserves addresses through the Services' status, in a release without IPAddress objects."""

    def __init__(self, services: Informer[Service]) -> None:
        self._services = services
        self._chosen: dict[str, Service] = {}
        """Holds an address until the cache has a newer version of its Service."""
        services.add_index("address", lambda each: {*each.spec.cluster_ips, *_published(each)})

    def is_taken(self, address: str, key: Key) -> bool:
        holders = self._services.by_index("address", address)
        if (chosen := self._chosen.get(address)) and self._services.get(*key_of(chosen)) is chosen:
            holders.append(chosen)
        return any(key_of(each) != key or address in each.spec.cluster_ips for each in holders)

    def reconcile(self, observed: load_balancer.Observed) -> Iterator[Action]:
        for action in load_balancer.reconcile(observed):
            if isinstance(action, Create) and observed.service is not None:
                self._chosen[action.tree["metadata"]["name"]] = observed.service
            else:
                yield action


def _published(service: Service | None) -> set[str]:
    return {each.ip for each in service.status.load_balancer.ingress} if service else set()


def _is_relevant(service: Service) -> bool:
    return is_managed(service) or load_balancer.FINALIZER in service.metadata.finalizers


def _is_pending(service: Service) -> bool:
    return is_managed(service) and not service.status.load_balancer.ingress
