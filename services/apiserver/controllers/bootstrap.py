"""Creates the objects that every cluster needs at startup, and recreates the essential ones.

Source: Kubernetes pkg/controlplane/controller/systemnamespaces, .../kubernetesservice.
"""

import asyncio
import ipaddress
from collections.abc import Mapping, Sequence
from contextlib import suppress

import orjson

from pybernetes.component.clock import Clock
from pybernetes.contracts import local_volumes
from pybernetes.logs import get_logger
from pybernetes.machinery import well_known
from pybernetes.machinery.errors import AlreadyExists
from pybernetes.machinery.resource import Json
from pybernetes.rules import volumes
from pybernetes.schema.scheme import ResourceType

from ..auth.token_uses import TRACKING as TRACKING_CONFIG_MAP
from ..core import trees
from ..core.resources.priorityclasses import SYSTEM_PRIORITIES
from ..core.served_resources import ServedResources
from ..core.service_endpoints import SERVICE as KUBERNETES_SERVICE
from ..core.service_endpoints import (
    Endpoint,
    is_extra_slice,
    kubernetes_endpoints,
    kubernetes_slices,
)
from ..core.watching.selection import Selection
from ..core.watching.watch_cache import WatchCache
from ..storage import paths
from ..storage.cache import Caches
from ..wire.decode import FieldValidation, normalised
from ..writing.registry import Options, Registry
from .housekeeping import reconcile_on_wake, skip_on_error

NAMESPACES = ("default", "kube-system", "kube-public", "kube-node-lease")

STORAGE_CLASS: Json = {
    "metadata": {
        "name": "standard",
        "annotations": {well_known.DEFAULT_STORAGE_CLASS: "true"},
    },
    "provisioner": local_volumes.PROVISIONER,
    "reclaimPolicy": "Delete",
    "volumeBindingMode": volumes.WAIT_FOR_FIRST_CONSUMER,
    "allowVolumeExpansion": True,
}
"""The default StorageClass: a directory on the node where the PVC's first pod runs."""

_ENDPOINT_SLICES = ("discovery.k8s.io", "v1", "endpointslices")
_STRICT_OPTIONS = Options(validation=FieldValidation.STRICT)

PRIORITY_CLASSES: Mapping[str, str] = {
    "system-node-critical": "must not be moved from their current node",
    "system-cluster-critical": (
        "must run in the cluster, but can be moved to another node if necessary"
    ),
}
"""The system PriorityClasses, with the end of their descriptions."""


log = get_logger("bootstrap")


def complete_object(resource_type: ResourceType, tree: Json) -> Json:
    """Return a built-in object normalised as if a client had sent it."""
    resource = resource_type.resource
    typed = {"apiVersion": resource.api_version, "kind": resource.kind, **tree}
    parsed: Json = orjson.loads(orjson.dumps(typed))
    return normalised(parsed, resource_type.type, FieldValidation.STRICT).tree


async def make_namespace(resources: ServedResources, registry: Registry, name: str) -> None:
    """Create a namespace, ignoring AlreadyExists."""
    resource_type = resources.find("", "v1", "namespaces")
    try:
        await registry.create(
            resource_type,
            "",
            complete_object(resource_type, {"metadata": {"name": name}}),
            _STRICT_OPTIONS,
        )
    except AlreadyExists:
        return


class Bootstrap:
    """Creates missing system objects; user changes to them are preserved.

    Its registry skips admission: otherwise a webhook that denies requests or is not running yet
    would keep the server from starting.
    """

    def __init__(
        self,
        resources: ServedResources,
        registry: Registry,
        caches: Caches,
        clock: Clock,
        *,
        service_cidr: str,
        advertise_address: str,
        advertise_port: int,
        has_default_class: bool,
    ) -> None:
        self._resources = resources
        self._registry = registry
        self._caches = caches
        self._clock = clock
        self.service_range = ipaddress.ip_network(service_cidr)
        """The primary range of cluster IPs."""
        self._advertise_address = advertise_address
        self._advertise_port = advertise_port
        self._wants_default_class = has_default_class

    async def run(self) -> None:
        """Create the missing objects and update this server's endpoint."""
        config_maps = self._resources.find("", "v1", "configmaps")
        # Users may delete the default StorageClass, so it is created at the first start only. That
        # start is recognised by the absence of the ConfigMap that is created below.
        if self._wants_default_class:
            is_first_start = not self._find_cached(config_maps, "kube-system", TRACKING_CONFIG_MAP)
            if is_first_start:
                await self._create_default_class()
        for name in NAMESPACES:
            await self.create("", "v1", "namespaces", "", {"metadata": {"name": name}})
        for name, description_end in PRIORITY_CLASSES.items():
            priority_class = {"value": SYSTEM_PRIORITIES[name], "metadata": {"name": name}}
            priority_class["description"] = f"Used for system critical pods that {description_end}."
            await self.create("scheduling.k8s.io", "v1", "priorityclasses", "", priority_class)
        await self.create("", "v1", "services", "default", self._kubernetes_service())
        # This ConfigMap records since when the uses of legacy ServiceAccount tokens are tracked.
        tracking = {
            "metadata": {"name": TRACKING_CONFIG_MAP},
            "data": {"since": str(self._clock.now().date())},
        }
        await self.create("", "v1", "configmaps", "kube-system", tracking)
        if self._advertise_address:
            await self.put_endpoints([(self._advertise_address, self._advertise_port)])

    async def put_endpoints(self, servers: Sequence[Endpoint]) -> None:
        """Make these servers the endpoints of the `kubernetes` Service."""
        await self.put("", "v1", "endpoints", "default", kubernetes_endpoints(servers))
        slices = kubernetes_slices(servers)
        for endpoint_slice in slices:
            await self.put(*_ENDPOINT_SLICES, "default", endpoint_slice)
        # Delete the additional slices, named `kubernetes-ipv...`, that are no longer needed.
        resource_type = self._resources.find(*_ENDPOINT_SLICES)
        prefix = paths.key(resource_type.resource, "default", KUBERNETES_SERVICE)
        cached_slices = self._caches.of(resource_type.resource).select(prefix, Selection())
        unwanted = {entry.name for entry in cached_slices} - set(map(trees.name_of, slices))
        for name in sorted(unwanted):
            if is_extra_slice(name):
                await self.delete(*_ENDPOINT_SLICES, "default", name)

    async def _create_default_class(self) -> None:
        """Create the default StorageClass, unless users already created one."""
        classes = self._resources.find("storage.k8s.io", "v1", "storageclasses").resource
        entries = self._caches.of(classes).select(paths.prefix(classes), Selection())
        if not any(volumes.is_default(trees.annotations_of(entry.tree())) for entry in entries):
            await self.create("storage.k8s.io", "v1", "storageclasses", "", STORAGE_CLASS)

    def find(self, group: str, version: str, plural: str, namespace: str, name: str) -> Json | None:
        """Return an object from the cache."""
        return self._find_cached(self._resources.find(group, version, plural), namespace, name)

    def _find_cached(self, resource_type: ResourceType, namespace: str, name: str) -> Json | None:
        """Return an object from the cache, or None. Looking here first saves most writes."""
        resource = resource_type.resource
        entry = self._caches.of(resource).get(paths.key(resource, namespace, name))
        return None if entry is None else entry.tree()

    async def create(
        self, group: str, version: str, plural: str, namespace: str, tree: Json
    ) -> None:
        """Create an object unless it exists.

        As in `put` and `delete`, `skip_on_error` only logs a failure, unless the store is
        unavailable or times out. "" is the core API group, or no namespace.
        """
        resource_type = self._resources.find(group, version, plural)
        if self._find_cached(resource_type, namespace, trees.name_of(tree)):
            return
        with skip_on_error(f"{plural}/{trees.name_of(tree)}"), suppress(AlreadyExists):
            await self._registry.create(
                resource_type, namespace, complete_object(resource_type, tree), _STRICT_OPTIONS
            )
            log.info("created", resource=plural, name=trees.name_of(tree))

    async def put(self, group: str, version: str, plural: str, namespace: str, tree: Json) -> None:
        """Create or update an object, unless the existing one differs only in its metadata."""
        resource_type = self._resources.find(group, version, plural)
        name = trees.name_of(tree)
        existing = self._find_cached(resource_type, namespace, name)
        desired = complete_object(resource_type, tree)
        if existing is not None and existing == {**desired, "metadata": existing["metadata"]}:
            return
        with skip_on_error(f"{plural}/{name}"):
            try:
                await self._registry.create(resource_type, namespace, desired, _STRICT_OPTIONS)
            except AlreadyExists:
                await self._registry.update(
                    resource_type,
                    namespace,
                    name,
                    complete_object(resource_type, tree),
                    _STRICT_OPTIONS,
                )

    async def delete(
        self, group: str, version: str, plural: str, namespace: str, name: str
    ) -> None:
        """Delete an object if it exists."""
        resource_type = self._resources.find(group, version, plural)
        with skip_on_error(f"{plural}/{name}"):
            await self._registry.delete_if_exists(resource_type, namespace, name, {})

    def _kubernetes_service(self) -> Json:
        return {
            "metadata": {
                "name": KUBERNETES_SERVICE,
                "labels": {"component": "apiserver", "provider": KUBERNETES_SERVICE},
            },
            "spec": {
                "type": "ClusterIP",
                "clusterIP": str(self.service_range.network_address + 1),
                "ports": [
                    {
                        "name": "https",
                        "port": 443,
                        "protocol": "TCP",
                        "targetPort": self._advertise_port,
                    }
                ],
            },
        }


class SystemObjects:
    """Maintains the system namespaces and the `kubernetes` Service."""

    def __init__(self, resources: ServedResources, caches: Caches, bootstrap: Bootstrap) -> None:
        self._bootstrap = bootstrap
        self._wake = asyncio.Event()
        self._essential_keys: list[tuple[WatchCache, str]] = []
        self._keep_present(resources, caches, "namespaces", namespace="", names=NAMESPACES)
        self._keep_present(
            resources, caches, "services", namespace="default", names=[KUBERNETES_SERVICE]
        )

    def _keep_present(
        self,
        resources: ServedResources,
        caches: Caches,
        plural: str,
        *,
        namespace: str,
        names: Sequence[str],
    ) -> None:
        resource = resources.find("", "v1", plural).resource
        cache = caches.of(resource)
        cache.listen(self._wake.set)
        self._essential_keys += [(cache, paths.key(resource, namespace, name)) for name in names]

    async def run(self) -> None:
        """Reconcile whenever a namespace or a Service changes, until cancelled."""
        await reconcile_on_wake("essentials", self._wake, self._reconcile)

    async def _reconcile(self) -> None:
        if not all(key in cache for cache, key in self._essential_keys):
            await self._bootstrap.run()
