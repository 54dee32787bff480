"""The Gateway API controller: serves our classes' Gateways, and writes all related statuses.

`sync` recompiles what is stale: routes first, then their Gateways.
"""

from functools import partial
from typing import NamedTuple

from pybernetes.api.core_v1 import Namespace
from pybernetes.component.clock import cluster_clock
from pybernetes.contracts.ingress_annotations import CLASS as BUILTIN_CLASS_NAME
from pybernetes.machinery.resource import Json

from ..core.routes import addresses, gateway, status
from ..core.routes.objects import CONTROLLER, ROUTE_KINDS, Object
from ..core.routes.rules import Route, compile_route
from .kinds import Kinds
from .lookups import Key, Lookups
from .publisher import Publisher
from .wiring import Proxy
from .writer import Writer

BUILTIN_CLASS_KEY: Key = ("GatewayClass", "", BUILTIN_CLASS_NAME)


class _DesiredStatus(NamedTuple):
    """The status of a Gateway, and the `_spec_version` that it was compiled from."""

    spec_version: object
    status: Json


class Gateways:
    """Caches compiled routes; a change recompiles one route and merges its Gateways again."""

    def __init__(
        self, proxy: Proxy, lookups: Lookups, publisher: Publisher, writer: Writer
    ) -> None:
        self._lookups = lookups
        self._publisher = publisher
        self._writer = writer
        self._clock = cluster_clock()
        self._compiled_routes: dict[Key, Route] = {}
        self._routes_by_gateway: dict[Key, dict[Key, Route]] = {}
        """The routes that reference each Gateway, whether or not the Gateway exists."""
        self._parent_statuses: dict[Key, dict[Key, list[Json]]] = {}
        """By Gateway and then by route, the entries that belong in the route's `status.parents`."""
        self._gateway_statuses: dict[Key, _DesiredStatus] = {}
        self._namespaces = proxy.informers.of(Namespace)
        lookups.namespaces = self._namespaces
        lookups.follow(self._namespaces, lookups.mark_dependents)
        self._kinds = Kinds(proxy, lookups, writer, self._on_change)

    @property
    def is_synced(self) -> bool:
        """Whether all caches have synced."""
        return self._kinds.is_synced and self._namespaces.synced.is_set()

    def sync(self) -> None:
        """Recompile stale objects and queue their status writes, once all caches have synced."""
        lookups = self._lookups
        if not self.is_synced:
            return
        lookups.reference_grants = self._kinds.informers.get("ReferenceGrant")
        class_keys = lookups.take("GatewayClass")
        if lookups.take("CRD"):  # the GatewayClass CRD may be new, so that ours can be created
            class_keys = class_keys | {BUILTIN_CLASS_KEY}
        routes_to_write = {key for kind in ROUTE_KINDS for key in lookups.take(kind)}
        for key in routes_to_write:
            self._compile_route(key)
        for key in lookups.take("Gateway"):
            before = self._parent_statuses.pop(key, {})
            with lookups.reading(key):
                self._compile_gateway(key)
            after = self._parent_statuses.get(key, {})
            for route_key in before.keys() | after.keys():
                if before.get(route_key) != after.get(route_key):
                    routes_to_write.add(route_key)
            self._writer.add(key, partial(self._write_gateway, key))
        for key in class_keys:
            self._writer.add(key, partial(self._write_class, key))
        for key in routes_to_write:
            self._writer.add(key, partial(self._write_route, key))

    def _on_change(self, key: Key) -> None:
        """Handle a change of any Gateway API object."""
        kind, namespace, _ = key
        if kind == "ReferenceGrant":  # these are looked up by namespace, not by name
            self._lookups.mark_dependents((kind, namespace, ""))
        elif self._is_compiled_gateway(key):  # only its status may need repair
            self._writer.add(key, partial(self._write_gateway, key))
        else:
            self._lookups.mark(key)
            self._lookups.mark_dependents(key)

    def _is_compiled_gateway(self, key: Key) -> bool:
        """Return whether this is one of our Gateways, and its current spec has been compiled."""
        if key not in self._gateway_statuses:
            return False
        return self._gateway_statuses[key].spec_version == _spec_version(self._kinds.get(key))

    def _compile_route(self, key: Key) -> None:
        """Recompile a route. If the result differs, mark its old and new Gateways as stale."""
        route_object = self._kinds.get(key)
        with self._lookups.reading(key):
            route = None if route_object is None else compile_route(route_object, self._lookups)
        if route == self._compiled_routes.get(key):
            return
        for parent in _parent_keys(self._compiled_routes.pop(key, None)):
            del self._routes_by_gateway[parent][key]
            if not self._routes_by_gateway[parent]:
                del self._routes_by_gateway[parent]
            self._lookups.mark(parent)
        if route is not None:
            self._compiled_routes[key] = route
            for parent in _parent_keys(route):
                self._routes_by_gateway.setdefault(parent, {})[key] = route
                self._lookups.mark(parent)

    def _compile_gateway(self, key: Key) -> None:
        """Recompile a Gateway and serve its ports; withdraw them if it is gone or not ours."""
        _, namespace, name = key
        owner = gateway.owner_of(namespace, name)
        gateway_object = self._kinds.get(key)
        self._gateway_statuses.pop(key, None)
        gateway_class = None
        if gateway_object and not gateway_object.metadata.deletion_timestamp:
            gateway_class = self._class_of(gateway_object)
        if gateway_object is None or gateway_class is None:
            self._publisher.withdraw(owner)
            self._publisher.delete_service(namespace, addresses.service_name(name))
            return
        routes = self._routes_by_gateway.get(key, {}).values()
        compiled = gateway.compile_gateway(gateway_object, gateway_class, routes, self._lookups)
        self._parent_statuses[key] = compiled.parents
        if compiled.ports:
            metadata = addresses.gateway_metadata(
                gateway_object, gateway_object.resource.api_version, compiled.spec.infrastructure
            )
            published = self._publisher.publish(owner, key, metadata, compiled.ports)
        else:
            self._publisher.withdraw(owner)  # an invalid Gateway keeps its Service and address
            published = addresses.Published()
        desired_status = gateway.gateway_status(compiled, published)
        self._gateway_statuses[key] = _DesiredStatus(_spec_version(gateway_object), desired_status)

    def _class_of(self, gateway_object: Object) -> Object | None:
        """Return a Gateway's GatewayClass, if this controller manages it."""
        key = ("GatewayClass", "", str(gateway_object.spec.get("gatewayClassName")))
        self._lookups.depend_on(key)
        gateway_class = self._kinds.get(key)
        if gateway_class and gateway_class.spec.get("controllerName") == CONTROLLER:
            return gateway_class
        return None

    async def _write_class(self, key: Key) -> None:
        """Create the built-in GatewayClass if it is missing, or write the status of one of ours."""
        gateway_class = self._kinds.get(key)
        informer = self._kinds.informers.get("GatewayClass")
        if gateway_class is None and key == BUILTIN_CLASS_KEY and informer is not None:
            manifest = {
                "metadata": {"name": BUILTIN_CLASS_NAME},
                "spec": {"controllerName": CONTROLLER},
            }
            await self._writer.client.create(informer.kind, manifest)
        elif gateway_class is not None and gateway_class.spec.get("controllerName") == CONTROLLER:
            patch = status.status_patch(
                gateway_class.status, gateway.class_status(gateway_class), self._clock.now()
            )
            await self._writer.patch_status(gateway_class, patch)

    async def _write_gateway(self, key: Key) -> None:
        """Write a Gateway's desired status, unless its spec has changed since it was compiled."""
        gateway_object = self._kinds.get(key)
        if gateway_object is not None and self._is_compiled_gateway(key):
            desired = self._gateway_statuses[key].status
            patch = status.status_patch(gateway_object.status, desired, self._clock.now())
            await self._writer.patch_status(gateway_object, patch)

    async def _write_route(self, key: Key) -> None:
        route_object = self._kinds.get(key)
        if route_object is not None and key in self._compiled_routes:
            parents = _parent_keys(self._compiled_routes[key])
            entries = [
                entry
                for parent in parents
                for entry in self._parent_statuses.get(parent, {}).get(key, ())
            ]
            patch = status.parents_patch(route_object.status, entries, self._clock.now())
            await self._writer.patch_status(route_object, patch)


def _spec_version(obj: Object | None) -> object:
    """Return a value that changes with a Gateway's spec or API version, but not with its status."""
    if obj is None:
        return None
    meta = obj.metadata
    return obj.resource, meta.uid, meta.generation, meta.deletion_timestamp


def _parent_keys(route: Route | None) -> list[Key]:
    """Return the distinct Gateways that a route names as its parents."""
    if route is None:
        return []
    return list(dict.fromkeys(("Gateway", *parent.gateway) for parent in route.parents))
