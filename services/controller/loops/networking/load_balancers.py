"""The load balancer controller."""

from collections import Counter
from ipaddress import IPv4Network

from pybernetes.api.core_v1 import Service
from pybernetes.api.networking_v1 import IPAddress
from pybernetes.client.kinds import Key, key_of

from ...config import Config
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
    services, addresses = context.caches.services, context.caches.addresses
    pool = IPv4Network(config.load_balancer_cidr) if config.load_balancer_cidr else None
    addresses.add_index(INDEX, owner_of)
    services.add_index(INDEX, lambda service: (PENDING,) if _is_pending(service) else ())
    removals: Counter[Key] = Counter()

    async def observe(key: Key) -> load_balancer.Observed:
        return load_balancer.Observed(
            services.get(*key),
            tuple(addresses.by_index(INDEX, "/".join(key))),
            pool,
            lambda address: addresses.get("", address) is not None,
            removals[key] >= REMOVALS_MAX,
        )

    controller = context.controller(
        "service",
        observe=observe,
        reconcile=load_balancer.reconcile,
        keys=lambda: map(key_of, filter(is_managed, services.list())),
        needs=(services, addresses),
    )

    def service_changed(old: Service | None, new: Service | None) -> None:
        either = new or old
        if either is None or not any(is_managed(each) for each in (old, new) if each is not None):
            return
        key = key_of(either)
        if old is None or new is None or old.spec != new.spec:
            del removals[key]
        elif _is_pending(new) and not _is_pending(old):
            removals[key] += 1
        controller.queue.add(key)

    def address_changed(old: IPAddress | None, new: IPAddress | None) -> None:
        for owner in (name for each in (old, new) if each is not None for name in owner_of(each)):
            namespace, _, name = owner.partition("/")
            controller.queue.add((namespace, name))
        if old is not None and new is None and is_in(pool, old.metadata.name):
            for service in services.by_index(INDEX, PENDING):
                controller.queue.add(key_of(service))

    services.add_handler(service_changed)
    addresses.add_handler(address_changed)
    return controller


def _is_pending(service: Service) -> bool:
    return is_managed(service) and not service.status.load_balancer.ingress
