"""The EndpointSlice and Endpoints controllers."""

from collections.abc import Iterator
from functools import cache

from pybernetes.api.core_v1 import Endpoints, Node, Pod, Service
from pybernetes.api.discovery_v1 import EndpointSlice
from pybernetes.client.kinds import Key, key_of
from pybernetes.client.workqueue import WorkQueue
from pybernetes.machinery import well_known

from ...caches import Caches, key_for, label_keys
from ...config import Config
from ...core.networking import endpoints, endpointslice, hints, membership
from ..parts import ControllerContext, Loop

AUTOMATIC = "automatic-hints"
ENDPOINTS_COST = 5
"""The cost of rewriting a whole Endpoints object, relative to an EndpointSlice reconcile."""


def endpoint_slices(context: ControllerContext, _: Config) -> Loop:
    """Publish each Service's backends in EndpointSlices."""
    caches = context.caches
    caches.services.add_index(AUTOMATIC, lambda each: ("",) if hints.is_automatic(each) else ())
    zone_shares = cache(lambda: hints.zone_shares(caches.nodes.list()))
    automatic: set[Key] = set()

    async def observe(key: Key) -> endpointslice.Observed | None:
        service = caches.services.get(*key)
        was_automatic = key in automatic
        automatic.discard(key)
        if service is None:
            return None
        if hints.is_automatic(service):
            automatic.add(key)
        candidates = _candidates(caches, service)
        zones: dict[str, str] = {}
        missing = set()
        for name in dict.fromkeys(pod.spec.node_name for pod in candidates if pod.spec.node_name):
            if (node := caches.nodes.get("", name)) is None:
                missing.add(name)
            elif well_known.ZONE in node.metadata.labels:
                zones[name] = node.metadata.labels[well_known.ZONE]
        slices = tuple(caches.slices.by_index("service", "/".join(key)))
        shares = zone_shares() if key in automatic else {}
        return endpointslice.Observed(
            service, candidates, slices, zones, shares, missing, was_automatic
        )

    controller = context.controller(
        "endpoint-slice",
        observe=observe,
        reconcile=endpointslice.reconcile,
        keys=lambda: map(key_of, caches.services.list()),
        needs=(caches.services, caches.pods, caches.slices, caches.nodes),
        size=lambda observed: len(observed.pods),
    )

    def slice_changed(old: EndpointSlice | None, new: EndpointSlice | None) -> None:
        for each in (old, new):
            if each is not None:
                name = each.metadata.labels.get(well_known.SERVICE_NAME, "")
                if caches.services.get(each.metadata.namespace, name) is not None:
                    controller.queue.add((each.metadata.namespace, name))

    def node_changed(old: Node | None, new: Node | None) -> None:
        if hints.capacity(old) != hints.capacity(new):
            zone_shares.cache_clear()
            for service in caches.services.by_index(AUTOMATIC, ""):
                controller.queue.add(key_of(service))
        before, after = (n and n.metadata.labels.get(well_known.ZONE, "") for n in (old, new))
        if before != after and (node := new or old):
            for pod in caches.pods.by_index("node", node.metadata.name):
                for service in _services_of(caches, pod):
                    controller.queue.add(key_of(service))

    _add_handlers(caches, controller.queue)
    caches.slices.add_handler(slice_changed)
    caches.nodes.add_handler(node_changed)
    return controller


def endpoint_objects(context: ControllerContext, _: Config) -> Loop:
    """Publish each Service's backends in one Endpoints object."""
    caches = context.caches
    deleted_services: set[Key] = set()
    """The keys of deleted Services whose Endpoints may still exist."""

    async def observe(key: Key) -> endpoints.Observed | None:
        service = caches.services.get(*key)
        existing = caches.endpoints.get(*key)
        if service is not None or existing is None:
            deleted_services.discard(key)
        if service is None:
            return None if existing is None else _without_service(existing, key in deleted_services)
        return endpoints.Observed(service, existing, _candidates(caches, service))

    def initial_keys() -> Iterator[Key]:
        """Yield the keys at the start of a term, including Services deleted before it."""
        deleted_services.update(
            key for key in map(key_of, caches.endpoints.list()) if caches.services.get(*key) is None
        )
        yield from {*map(key_of, caches.services.list()), *deleted_services}

    controller = context.controller(
        "endpoint",
        observe=observe,
        reconcile=endpoints.reconcile,
        keys=initial_keys,
        needs=(caches.services, caches.pods, caches.endpoints),
        size=lambda observed: ENDPOINTS_COST * len(observed.pods),
    )

    def endpoints_changed(old: Endpoints | None, new: Endpoints | None) -> None:
        for found in (old, new):
            if found is not None:
                controller.queue.add(key_of(found))

    def service_deleted(old: Service | None, new: Service | None) -> None:
        if old is not None and new is None:
            deleted_services.add(key_of(old))

    caches.services.add_handler(service_deleted)
    _add_handlers(caches, controller.queue)
    caches.endpoints.add_handler(endpoints_changed)
    return controller


def _without_service(existing: Endpoints, was_service_deleted: bool) -> endpoints.Observed:
    return endpoints.Observed(None, existing, (), was_service_deleted)


def _add_handlers(caches: Caches, queue: WorkQueue[Key]) -> None:
    """Enqueue a Service when it or one of its pods changes."""

    def service_changed(old: Service | None, new: Service | None) -> None:
        for service in (old, new):
            if service is not None:
                queue.add(key_of(service))

    def pod_changed(old: Pod | None, new: Pod | None) -> None:
        if old is not None and new is not None and membership.has_same_endpoint(old, new):
            return
        for pod in (old, new):
            if pod is not None:
                for service in _services_of(caches, pod):
                    queue.add(key_of(service))

    caches.services.add_handler(service_changed)
    caches.pods.add_handler(pod_changed)


def _services_of(caches: Caches, pod: Pod) -> Iterator[Service]:
    labels = pod.metadata.labels.items()
    for key in label_keys(pod):
        for service in caches.services.by_index("selector", key):
            if service.spec.selector.items() <= labels:
                yield service


def _candidates(caches: Caches, service: Service) -> tuple[Pod, ...]:
    if not service.spec.selector:
        return ()
    key = key_for(service.metadata.namespace, service.spec.selector)
    return tuple(caches.pods.by_index("label", key))
