"""Starts the route controller when the first Ingress or the Gateway CRD appears.

The rest of the proxy calls `Trigger`, which does nothing while there is no controller. "The L4
proxy" below is the part that serves Services and host ports. If it wants the same frontend as the
gateway, the L4 proxy wins.
"""

import asyncio
from collections.abc import Awaitable, Callable, Container, Iterator
from typing import TYPE_CHECKING

from pybernetes.api.core_v1 import Service
from pybernetes.client.informer import Informer
from pybernetes.client.kinds import Kind
from pybernetes.contracts.ingress_ports import LOCALHOST_HOSTS, SERVICE, URLS_FILE
from pybernetes.logs import get_logger

from ..config import serves_ingress
from ..core.table import Front, Route
from ..relay.listeners import Report
from ..tasks import first_object
from .wiring import CrdMetadata, IngressMetadata, Proxy

if TYPE_CHECKING:
    from prometheus_client.core import Metric

    from .controller import Controller

GATEWAY_CRD = "metadata.name=gateways.gateway.networking.k8s.io"

log = get_logger("routes")


class Trigger:
    """Starts the controller on demand; until then it costs two idle watches."""

    def __init__(self, proxy: Proxy) -> None:
        self._proxy = proxy
        self._l4_fronts: Container[Front] = ()
        self._controller: "Controller | None" = None
        self._checked_ingresses = asyncio.Event()
        """Set once the Ingress controller has started, or is known not to be needed yet."""
        self._checked_gateways = asyncio.Event()

    def start(self, l4_fronts: Container[Front]) -> None:
        """Start watching. The gateway will keep off the L4 proxy's addresses."""
        self._l4_fronts = l4_fronts
        config = self._proxy.config
        # Remove the file with the Ingress URLs that an earlier run may have left.
        if config.data_dir is not None:
            self._proxy.files.delete(config.data_dir / URLS_FILE)
        if serves_ingress(config):
            self._proxy.writers.start(self._start_on_first_ingress(), "ingress-trigger")
            self._proxy.writers.start(self._start_on_gateway_crd(), "gateway-trigger")

    async def wait_loaded(self) -> None:
        """Wait until the Ingresses and Gateways that existed at the start are served."""
        if serves_ingress(self._proxy.config):
            await self._checked_ingresses.wait()
            await self._checked_gateways.wait()
        if self._controller is not None:
            await self._controller.loaded.wait()

    def with_port_yielding(self, report: Report) -> Report:
        """Wrap the L4 proxy's callback for bind errors.

        If the gateway holds the port, it gives the port up, and no error is reported.
        """

        def yield_port_or_report(route: Route, error: OSError) -> None:
            if not (self._controller and self._controller.publisher.yield_port(route.front)):
                report(route, error)

        return yield_port_or_report

    def on_port_released(self, front: Front) -> None:
        """Record that the L4 proxy no longer claims a port."""
        if self._controller is not None:
            self._controller.publisher.on_port_released(front)

    def fronts(self) -> Iterator[Front]:
        """Yield the addresses at which the gateway listens, if it runs."""
        if self._controller is not None:
            yield from (
                Front(*address) for address in self._controller.publisher.server.addresses()
            )

    def freeze(self) -> None:
        """Stop opening new ports."""
        if self._controller is not None:
            self._controller.publisher.server.freeze()

    async def drain_with(self, rest_of_proxy: Awaitable[None], *, keeps_idle: bool = False) -> None:
        """Finish the gateway's requests, while the rest of the proxy drains.

        With `keeps_idle`, an idle HTTP/1 connection is closed only after its next response.
        """
        async with asyncio.TaskGroup() as tasks:
            if self._controller is not None:
                tasks.create_task(self._controller.publisher.server.drain(keeps_idle=keeps_idle))
            await rest_of_proxy

    def metrics(self) -> "Iterator[Metric]":
        """Yield the gateway's metrics, if it runs."""
        if self._controller is not None:
            yield from self._controller.publisher.server.metrics()

    async def _start_on_first_ingress(self) -> None:
        ingresses = self._proxy.informers.of(IngressMetadata)
        services = self._proxy.informers.of(Service)
        await services.synced.wait()
        # If the last Ingress was deleted while the proxy was down, its hosts are still in an
        # annotation of the gateway's Service, and the controller must remove them.
        service = services.get(*SERVICE)
        has_published_hosts = (
            service is not None and LOCALHOST_HOSTS in service.metadata.annotations
        )
        if not has_published_hosts:
            await _wait_for_object(ingresses, on_empty=self._checked_ingresses.set)
        if controller := self._load_controller(ingresses):
            controller.serve_ingresses()
        self._checked_ingresses.set()

    async def _start_on_gateway_crd(self) -> None:
        crds = self._proxy.informers.of(CrdMetadata, field_selector=GATEWAY_CRD)
        await _wait_for_object(crds, on_empty=self._checked_gateways.set)
        if controller := self._load_controller(crds):
            controller.serve_gateways()
        self._checked_gateways.set()

    def _load_controller[T: Kind](self, informer: Informer[T]) -> "Controller | None":
        """Return the controller, creating it on first use, and stop the informer that triggered it.

        If the controller cannot be imported, return None. The informer then keeps running, and each
        of its objects gets a Warning event.
        """
        try:
            from .controller import Controller
        except ImportError as error:  # the HTTP/2 library ngh2 is optional with --transport grpcio
            text = f"Ingress and Gateway API are not served: {error}"
            log.error(text)

            def warn(old: T | None, new: T | None) -> None:
                if old is None and new is not None:
                    self._proxy.events.event(new, "Warning", "ControllerUnavailable", text)

            informer.add_handler(warn)
            return None
        self._proxy.informers.drop(informer)
        self._controller = self._controller or Controller(self._proxy, self._l4_fronts)
        return self._controller


async def _wait_for_object[T: Kind](informer: Informer[T], on_empty: Callable[[], None]) -> None:
    """Return once a collection has an object. Call `on_empty` if its first list has none."""
    await informer.synced.wait()
    if not informer.list():
        on_empty()
        await first_object(informer)
