"""Records Warning events about the connections that a Service's endpoints fail."""

import asyncio
from collections.abc import Iterator, Sequence
from contextlib import suppress

from pybernetes.api.core_v1 import Service
from pybernetes.api.discovery_v1 import EndpointSlice
from pybernetes.client.events import PROGRESS_PREFIX, EventRecorder
from pybernetes.client.informer import Informers
from pybernetes.component.rpc.progress import Progress
from pybernetes.contracts import forgiven

from ..core.failures import Failure, Report, Tallies
from ..core.table import Route
from .follower import BY_SERVICE
from .service_warnings import KUBERNETES_SERVICE


class FailureEvents:
    """Turns failures into events. `run` is its task."""

    name = f"{PROGRESS_PREFIX}failed connections"
    """Identifies this object in `Progress`, the registry of the process's pending work."""

    def __init__(self, events: EventRecorder, informers: Informers, progress: Progress) -> None:
        self._loop = asyncio.get_running_loop()
        self._events = events
        self._services = informers.of(Service)
        self._slices = informers.of(EndpointSlice)
        self._tallies = Tallies()
        self._has_new_tally = asyncio.Event()
        self._progress = progress
        progress.add(self)

    def left(self) -> Iterator[str]:
        """Yield the Services whose first event may be due, but is not recorded yet."""
        yield from (f"Service {service}" for service in self._tallies.unreported_services())

    def record(self, failure: Failure) -> None:
        """Count a failure."""
        route = failure.route
        # A host port has no Service, and an API server that restarts is not the user's fault.
        is_users_service = route.service not in ("", KUBERNETES_SERVICE) and not route.pod_uid
        if is_users_service and self._tallies.add(failure, self._loop.time()):
            self._has_new_tally.set()

    async def run(self) -> None:
        """Record events until cancelled."""
        while True:
            self._has_new_tally.clear()
            with suppress(TimeoutError):
                async with asyncio.timeout_at(self._tallies.next_due_s()):
                    await self._has_new_tally.wait()
            for report in self._tallies.take_due(self._loop.time(), self._current_slices):
                self._record_event(report)
            self._progress.moved()

    def _record_event(self, report: Report) -> None:
        service = self._services.get(*report.total.route.service.split("/"))
        # A Service that publishes unready pods expects some of them to refuse.
        if service is None or service.spec.publish_not_ready_addresses:
            return
        self._events.event(
            service, "Warning", forgiven.CONNECTIONS_FAILED, report.message, topic=report.cause
        )

    def _current_slices(self, route: Route) -> Sequence[EndpointSlice]:
        return list(self._slices.by_index(BY_SERVICE, route.service))
