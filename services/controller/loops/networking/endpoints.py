"""The EndpointSlice and Endpoints controllers."""

from collections.abc import Iterator
from functools import cache

from pybernetes.api.core_v1 import Endpoints, Node, Pod, Service
from pybernetes.api.discovery_v1 import EndpointSlice
from pybernetes.client.kinds import Key, key_of
from pybernetes.component.workqueue import WorkQueue
from pybernetes.machinery import well_known

from ...caches import Caches, label_keys, match_labels_key
from ...config import Config
from ...core.networking import endpoints, endpointslice, hints, membership
from ..parts import ControllerContext, Loop

AUTOMATIC_HINTS_INDEX = "automatic-hints"
"""The index that lists, under the key "", the Services with the topology mode annotation.

Their endpoints get zone hints in proportion to each zone's share of the CPUs.
"""
ENDPOINTS_COST = 5
"""The cost of rewriting a whole Endpoints object, relative to an EndpointSlice reconcile."""


def _look_up_nodes(caches: Caches, pods: tuple[Pod, ...]) -> tuple[dict[str, str], set[str]]:
    """Return the zones of the pods' nodes by name, and the nodes that no longer exist."""
    zones: dict[str, str] = {}
    missing = set()
    for name in dict.fromkeys(pod.spec.node_name for pod in pods if pod.spec.node_name):
        node = caches.nodes.get("", name)
        if node is None:
            missing.add(name)
        elif well_known.ZONE in node.metadata.labels:
            zones[name] = node.metadata.labels[well_known.ZONE]
    return zones, missing


def endpoint_slices(context: ControllerContext, _: Config) -> Loop:
    """Publish each Service's backends in EndpointSlices."""
    caches = context.caches
    caches.services.add_index(
        AUTOMATIC_HINTS_INDEX, lambda service: ("",) if hints.is_automatic(service) else ()
    )
    # Each zone's share of the CPUs is cached until `node_changed` clears it.
    cached_zone_shares = cache(lambda: hints.zone_shares(caches.nodes.list()))
    # These Services had the topology mode annotation at their last reconcile.
    last_seen_automatic: set[Key] = set()

    async def observe(key: Key) -> endpointslice.Observed | None:
        service = caches.services.get(*key)
        was_automatic = key in last_seen_automatic
        last_seen_automatic.discard(key)
        if service is None:
            return None
        is_automatic = hints.is_automatic(service)
        if is_automatic:
            last_seen_automatic.add(key)
        candidates = _candidate_pods(caches, service)
        zones, missing_nodes = _look_up_nodes(caches, candidates)
        slices = tuple(caches.slices.by_index("service", "/".join(key)))
        shares = cached_zone_shares() if is_automatic else {}
        return endpointslice.Observed(
            service=service,
            pods=candidates,
            slices=slices,
            zones=zones,
            zone_shares=shares,
            missing_nodes=missing_nodes,
            was_automatic=was_automatic,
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
        for endpoint_slice in (old, new):
            if endpoint_slice is not None:
                name = endpoint_slice.metadata.labels.get(well_known.SERVICE_NAME, "")
                if caches.services.get(endpoint_slice.metadata.namespace, name) is not None:
                    controller.queue.add((endpoint_slice.metadata.namespace, name))

    def node_changed(old: Node | None, new: Node | None) -> None:
        """Enqueue the Services whose hints or endpoints depend on the node's zone or CPUs.

        Kubernetes: `checkNodeTopologyDistribution`.
        """
        if hints.capacity(old) != hints.capacity(new):
            cached_zone_shares.cache_clear()
            for service in caches.services.by_index(AUTOMATIC_HINTS_INDEX, ""):
                controller.queue.add(key_of(service))
        is_added_or_deleted = old is None or new is None
        node = new or old
        if node is not None and (is_added_or_deleted or _zone_of(old) != _zone_of(new)):
            for pod in caches.pods.by_index("node", node.metadata.name):
                for service in _services_of(caches, pod):
                    controller.queue.add(key_of(service))

    _add_service_and_pod_handlers(caches, controller.queue)
    caches.slices.add_handler(slice_changed)
    caches.nodes.add_handler(node_changed)
    return controller


def endpoint_objects(context: ControllerContext, _: Config) -> Loop:
    """Publish each Service's backends in one Endpoints object.

    Kubernetes: `NewEndpointController`.
    """
    caches = context.caches
    deleted_services: set[Key] = set()
    """The keys of deleted Services whose Endpoints may still exist."""

    async def observe(key: Key) -> endpoints.Observed | None:
        service = caches.services.get(*key)
        existing = caches.endpoints.get(*key)
        if service is not None or existing is None:
            deleted_services.discard(key)
        if service is not None:
            return endpoints.Observed(service, existing, _candidate_pods(caches, service))
        if existing is None:
            return None
        return endpoints.Observed(
            service=None, endpoints=existing, pods=(), was_service_deleted=key in deleted_services
        )

    def initial_keys() -> Iterator[Key]:
        """Yield the keys for a new leader, including Services that were deleted before.

        Kubernetes: `checkLeftoverEndpoints`.
        """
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
        for version in (old, new):
            if version is not None:
                controller.queue.add(key_of(version))

    def service_deleted(old: Service | None, new: Service | None) -> None:
        if old is not None and new is None:
            deleted_services.add(key_of(old))

    caches.services.add_handler(service_deleted)
    _add_service_and_pod_handlers(caches, controller.queue)
    caches.endpoints.add_handler(endpoints_changed)
    return controller


def _add_service_and_pod_handlers(caches: Caches, queue: WorkQueue[Key]) -> None:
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


def _zone_of(node: Node | None) -> str:
    return node.metadata.labels.get(well_known.ZONE, "") if node else ""


def _services_of(caches: Caches, pod: Pod) -> Iterator[Service]:
    """Yield the Services that select a pod. Kubernetes: `GetServicesToUpdate`."""
    labels = pod.metadata.labels.items()
    # A Service is indexed under only one label of its selector, such as "default/app=web". So look
    # up each of the pod's labels, and then test the whole selector.
    for label_key in label_keys(pod):
        for service in caches.services.by_index("selector", label_key):
            if service.spec.selector.items() <= labels:
                yield service


def _candidate_pods(caches: Caches, service: Service) -> tuple[Pod, ...]:
    """Return the pods that have one label of the Service's selector, and so may match."""
    if not service.spec.selector:
        return ()
    label_key = match_labels_key(service.metadata.namespace, service.spec.selector)
    return tuple(caches.pods.by_index("label", label_key))
