"""The Gateway API controller: serves our classes' Gateways, and writes all related statuses."""

from functools import partial

from pybernetes.api.core_v1 import Namespace
from pybernetes.component.clock import cluster_clock
from pybernetes.contracts.ingress_annotations import CLASS
from pybernetes.machinery.resource import Json

from ..core.routes import addresses, gateway, status
from ..core.routes.objects import CONTROLLER, ROUTE_KINDS, Object
from ..core.routes.rules import Route, compile_route
from .kinds import Kinds
from .lookups import Key, Lookups
from .publisher import Publisher
from .wiring import Proxy
from .writer import Writer

BUILTIN_CLASS: Key = ("GatewayClass", "", CLASS)


class Gateways:
    """Caches compiled routes; a change recompiles one route and merges its Gateways again."""

    def __init__(
        self, proxy: Proxy, lookups: Lookups, publisher: Publisher, writer: Writer
    ) -> None:
        self._lookups = lookups
        self._publisher = publisher
        self._writer = writer
        self._clock = cluster_clock()
        self._routes: dict[Key, Route] = {}
        self._children: dict[Key, dict[Key, Route]] = {}
        """The routes that reference each Gateway, whether or not the Gateway exists."""
        self._parents: dict[Key, dict[Key, list[Json]]] = {}
        """For each of our Gateways, its entries in the status of each route."""
        self._statuses: dict[Key, tuple[object, Json]] = {}
        """For each of our Gateways, the compiled version and the status that it should have."""
        self._namespaces = lookups.namespaces = proxy.informers.of(Namespace)
        lookups.follow(self._namespaces, lookups.changed)
        self._kinds = Kinds(proxy, lookups, writer, self._changed)

    def sync(self) -> None:
        lookups = self._lookups
        if not (self._kinds.is_synced and self._namespaces.synced.is_set()):
            return
        lookups.reference_grants = self._kinds.informers.get("ReferenceGrant")
        classes = lookups.take("GatewayClass") | ({BUILTIN_CLASS} if lookups.take("CRD") else set())
        routes = {key for kind in ROUTE_KINDS for key in lookups.take(kind)}
        for key in routes:
            self._compile_route(key)
        for key in lookups.take("Gateway"):
            before = self._parents.pop(key, {})
            with lookups.reading(key):
                self._compile_gateway(key)
            after = self._parents.get(key, {})
            routes.update(x for x in before.keys() | after.keys() if before.get(x) != after.get(x))
            self._writer.add(key, partial(self._write_gateway, key))
        for key in classes:
            self._writer.add(key, partial(self._write_class, key))
        for key in routes:
            self._writer.add(key, partial(self._write_route, key))

    def _changed(self, key: Key) -> None:
        if key[0] == "ReferenceGrant":
            self._lookups.changed((key[0], key[1], ""))
        elif key in self._statuses and self._statuses[key][0] == _version(self._kinds.get(key)):
            self._writer.add(key, partial(self._write_gateway, key))  # the spec is unchanged
        else:
            self._lookups.mark(key)
            self._lookups.changed(key)

    def _compile_route(self, key: Key) -> None:
        route_object = self._kinds.get(key)
        with self._lookups.reading(key):
            new = None if route_object is None else compile_route(route_object, self._lookups)
        if new == self._routes.get(key):
            return
        for parent in _parent_keys(self._routes.pop(key, None)):
            del self._children[parent][key]
            if not self._children[parent]:
                del self._children[parent]
            self._lookups.mark(parent)
        if new is not None:
            self._routes[key] = new
            for parent in _parent_keys(new):
                self._children.setdefault(parent, {})[key] = new
                self._lookups.mark(parent)

    def _compile_gateway(self, key: Key) -> None:
        _, namespace, name = key
        owner = gateway.owner_of(namespace, name)
        gateway_object = self._kinds.get(key)
        self._statuses.pop(key, None)
        gateway_class = (
            self._class_of(gateway_object)
            if gateway_object and not gateway_object.metadata.deletion_timestamp
            else None
        )
        compiled = None
        if gateway_object is not None and gateway_class is not None:
            routes = self._children.get(key, {}).values()
            compiled = gateway.compile_gateway(gateway_object, gateway_class, routes, self._lookups)
            self._parents[key] = compiled.parents
        published = addresses.Published()
        if gateway_object is not None and compiled is not None and compiled.ports:
            infrastructure = compiled.spec.infrastructure
            metadata = addresses.gateway_metadata(
                gateway_object, gateway_object.resource.api_version, infrastructure
            )
            published = self._publisher.publish(owner, key, metadata, compiled.ports)
        else:
            self._publisher.withdraw(owner)
        if gateway_object is None or compiled is None:  # an invalid Gateway keeps its address
            self._publisher.delete_service(namespace, addresses.service_name(name))
        else:
            self._statuses[key] = (
                _version(gateway_object),
                gateway.gateway_status(compiled, published),
            )

    def _class_of(self, gateway_object: Object) -> Object | None:
        """Return a Gateway's GatewayClass, if this controller manages it."""
        key = ("GatewayClass", "", str(gateway_object.spec.get("gatewayClassName")))
        self._lookups.depend_on(key)
        gateway_class = self._kinds.get(key)
        return (
            gateway_class
            if gateway_class and gateway_class.spec.get("controllerName") == CONTROLLER
            else None
        )

    async def _write_class(self, key: Key) -> None:
        gateway_class = self._kinds.get(key)
        informer = self._kinds.informers.get(key[0])
        if gateway_class is None and key == BUILTIN_CLASS and informer is not None:
            tree = {"metadata": {"name": CLASS}, "spec": {"controllerName": CONTROLLER}}
            await self._writer.client.create(informer.kind, tree)
        elif gateway_class is not None and gateway_class.spec.get("controllerName") == CONTROLLER:
            patch = status.status_patch(
                gateway_class.status, gateway.class_status(gateway_class), self._clock.now()
            )
            await self._writer.patch_status(gateway_class, patch)

    async def _write_gateway(self, key: Key) -> None:
        gateway_object = self._kinds.get(key)
        version, desired = self._statuses.get(key, ("", {}))
        if gateway_object is not None and _version(gateway_object) == version:
            patch = status.status_patch(gateway_object.status, desired, self._clock.now())
            await self._writer.patch_status(gateway_object, patch)

    async def _write_route(self, key: Key) -> None:
        if (route_object := self._kinds.get(key)) is not None and key in self._routes:
            parents = _parent_keys(self._routes[key])
            entries = [
                entry for each in parents for entry in self._parents.get(each, {}).get(key, ())
            ]
            patch = status.parents_patch(route_object.status, entries, self._clock.now())
            await self._writer.patch_status(route_object, patch)


def _version(obj: Object | None) -> object:
    """Return a value that changes with a Gateway's spec or API version, but not with its status."""
    if obj is None:
        return None
    meta = obj.metadata
    return obj.resource, meta.uid, meta.generation, meta.deletion_timestamp


def _parent_keys(route: Route | None) -> list[Key]:
    return [*dict.fromkeys(("Gateway", *each.gateway) for each in route.parents)] if route else []
