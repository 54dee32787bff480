"""The ServiceCIDR controller."""

from pybernetes.api.networking_v1 import IPAddress, ServiceCIDR

from ...config import Config
from ...core.networking import servicecidr
from ..parts import ControllerContext, Loop


def service_cidrs(context: ControllerContext, _: Config) -> Loop:
    """Mark ServiceCIDRs ready, and block the deletion of those in use."""
    caches = context.caches

    async def observe(name: str) -> servicecidr.Observed | None:
        cidr = caches.cidrs.get("", name)
        if cidr is None:
            return None
        others = tuple(other for other in caches.cidrs.list() if other.metadata.name != name)
        addresses = tuple(address.metadata.name for address in caches.addresses.list())
        return servicecidr.Observed(cidr, others, addresses, context.clock.now())

    controller = context.controller(
        "service-cidr",
        observe=observe,
        reconcile=servicecidr.reconcile,
        keys=lambda: [cidr.metadata.name for cidr in caches.cidrs.list()],
        needs=(caches.cidrs, caches.addresses),
    )

    def enqueue_terminating() -> None:
        """Recheck the ServiceCIDRs that are being deleted, since they may no longer be needed."""
        for cidr in caches.cidrs.list():
            if cidr.metadata.deletion_timestamp is not None:
                controller.queue.add(cidr.metadata.name)

    def cidr_changed(old: ServiceCIDR | None, new: ServiceCIDR | None) -> None:
        if new is not None:
            controller.queue.add(new.metadata.name)
        enqueue_terminating()

    def address_changed(old: IPAddress | None, new: IPAddress | None) -> None:
        if new is None:
            enqueue_terminating()

    caches.cidrs.add_handler(cidr_changed)
    caches.addresses.add_handler(address_changed)
    return controller
