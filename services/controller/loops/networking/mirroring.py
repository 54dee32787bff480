"""The EndpointSlice mirroring controller."""

from pybernetes.api.core_v1 import Service
from pybernetes.api.discovery_v1 import EndpointSlice
from pybernetes.client.kinds import Key, key_of
from pybernetes.machinery import well_known

from ...config import Config
from ...core.networking import endpointslice, mirroring
from ..parts import ControllerContext, Loop, on_change

INDEX = "mirrored"
"""The index of mirrored EndpointSlices by the "namespace/name" of their Endpoints."""


def endpoint_mirrors(context: ControllerContext, _: Config) -> Loop:
    """Mirror user-managed Endpoints to EndpointSlices."""
    caches = context.caches
    caches.slices.add_index(INDEX, _endpoints_of)

    async def observe(key: Key) -> mirroring.Observed | None:
        endpoints = caches.endpoints.get(*key)
        slices = tuple(caches.slices.by_index(INDEX, "/".join(key)))
        if endpoints is None and not slices:
            return None
        return mirroring.Observed(caches.services.get(*key), endpoints, slices)

    controller = context.controller(
        "endpoint-slice-mirroring",
        observe=observe,
        reconcile=mirroring.reconcile,
        keys=lambda: map(key_of, caches.endpoints.list()),
        needs=(caches.services, caches.endpoints, caches.slices),
    )

    def service_changed(old: Service | None, new: Service | None) -> None:
        # Only the Endpoints of a Service without a selector are mirrored. None stands for a missing
        # Service, so that its creation and deletion count as changes too.
        had_selector = bool(old.spec.selector) if old else None
        has_selector = bool(new.spec.selector) if new else None
        obj = new or old
        if obj is not None and had_selector != has_selector:
            controller.queue.add(key_of(obj))

    def slice_changed(old: EndpointSlice | None, new: EndpointSlice | None) -> None:
        for obj in (old, new):
            if obj is not None:
                for key in _endpoints_of(obj):
                    namespace, _, name = key.partition("/")
                    controller.queue.add((namespace, name))

    caches.endpoints.add_handler(
        on_change(lambda endpoints: controller.queue.add(key_of(endpoints)))
    )
    caches.services.add_handler(service_changed)
    caches.slices.add_handler(slice_changed)
    return controller


def _endpoints_of(endpoint_slice: EndpointSlice) -> tuple[str, ...]:
    """Return a slice's keys in INDEX: one for the Endpoints that it mirrors, or else none."""
    meta = endpoint_slice.metadata
    if meta.labels.get(endpointslice.MANAGED_BY) != mirroring.MANAGER:
        return ()
    return (f"{meta.namespace}/{meta.labels.get(well_known.SERVICE_NAME, '')}",)
