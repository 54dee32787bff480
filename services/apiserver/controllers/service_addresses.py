"""Creates the default ServiceCIDR, and reads the ranges from which ClusterIPs are allocated.

Source: KEP-1880; Kubernetes pkg/controlplane/controller/defaultservicecidr.
"""

from collections.abc import Sequence
from contextlib import suppress

from pybernetes.component.clock import Clock
from pybernetes.logs import get_logger
from pybernetes.machinery import conditions, timestamps
from pybernetes.machinery.errors import AlreadyExists, Conflict
from pybernetes.machinery.resource import Json

from ..core import trees
from ..core.served_resources import ServedResources
from ..core.watching.selection import Selection
from ..storage import paths
from ..storage.allocation import SERVICE_CIDRS
from ..storage.cache import Caches
from ..writing.registry import Options, Registry

DEFAULT_CIDR = "kubernetes"
"""The name of the ServiceCIDR for --service-cidr."""

log = get_logger("addresses")


def ready_cidrs(caches: Caches) -> tuple[str, ...]:
    """Return the ranges from which ClusterIPs can currently be allocated."""
    prefix = paths.prefix(SERVICE_CIDRS)
    cidrs: list[str] = []
    for entry in caches.of(SERVICE_CIDRS).select(prefix, Selection()):
        tree = entry.tree()
        is_ready = conditions.is_true(trees.list_at(tree, "status.conditions"), "Ready")
        if is_ready and not trees.text_at(tree, "metadata.deletionTimestamp"):
            cidrs += trees.list_at(tree, "spec.cidrs")
    return tuple(cidrs)


async def ensure_default_cidr(
    resources: ServedResources,
    registry: Registry,
    caches: Caches,
    clock: Clock,
    cidrs: Sequence[str],
) -> None:
    """Create the default ServiceCIDR if it is missing, and mark it Ready.

    Other API servers may do the same concurrently, so conflicts are ignored.
    """
    resource_type = resources.stored.by_plural(SERVICE_CIDRS.group, "v1", SERVICE_CIDRS.plural)
    assert resource_type is not None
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
        await caches.catch_up()
    existing = caches.of(SERVICE_CIDRS).get(key)
    service_cidr = existing.tree() if existing else None
    if service_cidr and len(cidrs) > 1 and service_cidr["spec"]["cidrs"] == [cidrs[0]]:
        service_cidr["spec"]["cidrs"] = list(cidrs)  # the cluster becomes dual-stack
        with suppress(Conflict):
            await registry.update(resource_type, "", DEFAULT_CIDR, service_cidr, Options())
        await caches.catch_up()
    if service_cidr is None or trees.list_at(service_cidr, "status.conditions"):
        return
    # Whoever finds it without conditions marks it Ready, because its creator may have crashed.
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
    await caches.catch_up()
    log.info("allocating Service IPs", cidr=",".join(cidrs))
