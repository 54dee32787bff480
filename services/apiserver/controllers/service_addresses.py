"""ServiceCIDR and IPAddress objects: the ClusterIP ranges and their allocations.

Source: KEP-1880; Kubernetes pkg/controlplane/controller/defaultservicecidr.
"""

from collections.abc import Sequence
from contextlib import suppress

from pybernetes.component.clock import Clock
from pybernetes.logs import get_logger
from pybernetes.machinery import conditions, timestamps
from pybernetes.machinery.errors import AlreadyExists, Conflict, StorageReadError
from pybernetes.machinery.resource import Json, Resource
from pybernetes.schema.scheme import ResourceType

from ..core import trees
from ..core.resources import services
from ..core.served_resources import ServedResources
from ..core.watching.selection import Selection
from ..storage import paths
from ..storage.allocation import (
    IP_ADDRESSES,
    SERVICE_CIDRS,
    address_key,
    address_metadata,
    parent_of,
)
from ..storage.cache import Caches
from ..writing.registry import Options, Registry
from .housekeeping import skipped_on_error

DEFAULT_CIDR = "kubernetes"
"""The name of the ServiceCIDR for --service-cidr."""

log = get_logger("addresses")


def ready_cidrs(caches: Caches) -> tuple[str, ...]:
    """Return the ranges from which ClusterIPs can currently be allocated."""
    prefix = paths.prefix(SERVICE_CIDRS)
    cidrs: list[str] = []
    for entry in caches.of(SERVICE_CIDRS).select(prefix, Selection()):
        tree = entry.tree()
        is_ready = conditions.is_true(trees.items(tree, "status.conditions"), "Ready")
        if is_ready and not trees.text(tree, "metadata.deletionTimestamp"):
            cidrs += trees.items(tree, "spec.cidrs")
    return tuple(cidrs)


async def ensure_addresses(
    resources: ServedResources,
    registry: Registry,
    caches: Caches,
    clock: Clock,
    cidrs: Sequence[str],
) -> None:
    """Ensure the default ServiceCIDR, and an IPAddress for each allocated ClusterIP."""
    with skipped_on_error("default ServiceCIDR"):
        await _ensure_default_cidr(resources, registry, caches, clock, cidrs)
    with skipped_on_error("IPAddresses of Services"):
        await _record_missing(resources, registry, caches)


def _stored(resources: ServedResources, resource: Resource) -> ResourceType:
    found = resources.stored.by_plural(resource.group, resource.version, resource.plural)
    assert found is not None
    return found


async def _ensure_default_cidr(
    resources: ServedResources,
    registry: Registry,
    caches: Caches,
    clock: Clock,
    cidrs: Sequence[str],
) -> None:
    """Create the default ServiceCIDR if it is missing, and wait until it is Ready."""
    resource_type = _stored(resources, SERVICE_CIDRS)
    key = paths.key(SERVICE_CIDRS, "", DEFAULT_CIDR)
    if key not in caches.of(SERVICE_CIDRS):
        tree: Json = {
            "apiVersion": SERVICE_CIDRS.api_version,
            "kind": SERVICE_CIDRS.kind,
            "metadata": {"name": DEFAULT_CIDR},
            "spec": {"cidrs": list(cidrs)},
        }
        with suppress(AlreadyExists):
            await registry.create(resource_type, "", tree, Options())
        await caches.fresh()
    existing = caches.of(SERVICE_CIDRS).get(key)
    service_cidr = existing.tree() if existing else None
    if service_cidr and len(cidrs) > 1 and service_cidr["spec"]["cidrs"] == [cidrs[0]]:
        service_cidr["spec"]["cidrs"] = list(cidrs)  # the cluster becomes dual-stack
        with suppress(Conflict):
            await registry.update(resource_type, "", DEFAULT_CIDR, service_cidr, Options())
        await caches.fresh()
    if service_cidr is None or trees.items(service_cidr, "status.conditions"):
        return  # without conditions, its creator may have crashed or be starting concurrently
    service_cidr["status"] = {
        "conditions": [
            {
                "type": "Ready",
                "status": "True",
                "reason": "",
                "message": "Kubernetes default Service CIDR is ready",
                "lastTransitionTime": timestamps.format(clock.now()),
            }
        ]
    }
    with suppress(Conflict):
        await registry.update(
            resource_type, "", DEFAULT_CIDR, service_cidr, Options(), subresource="status"
        )
    await caches.fresh()
    log.info("allocating Service IPs", cidr=",".join(cidrs))


async def _record_missing(resources: ServedResources, registry: Registry, caches: Caches) -> None:
    """Create the missing IPAddress of any Service's ClusterIP."""
    resource_type = _stored(resources, IP_ADDRESSES)
    resource = resources.find("", "v1", "services").resource
    recorded = caches.of(IP_ADDRESSES)
    for entry in list(caches.of(resource).select(paths.prefix(resource), Selection())):
        service = entry.tree()
        if not services.needs_cluster_ip(service):
            continue
        for address in trees.items(service, "spec.clusterIPs"):
            if address_key(address) in recorded:
                continue
            tree = {
                "apiVersion": IP_ADDRESSES.api_version,
                "kind": IP_ADDRESSES.kind,
                "metadata": address_metadata(address),
                "spec": {"parentRef": parent_of(service)},
            }
            try:
                await registry.create(resource_type, "", tree, Options())
            except (AlreadyExists, StorageReadError):
                continue
            log.warning("address was not recorded", address=address, service=entry.key)
