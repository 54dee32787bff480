"""Records Warning events about the connections that a Service's endpoints fail.

The relays report the failures that they see. One kind happens only with kube-proxy, so they cannot
see it: a default cluster stops using a terminating pod at once, where kube-proxy goes on for up to
a second. So if a Service has clients when a pod leaves it, the proxy tests whether that pod still
accepts connections.
"""

import asyncio
import errno
import socket
from collections import deque
from collections.abc import Iterator, Sequence
from contextlib import suppress
from typing import Final, NamedTuple

from pybernetes.api.core_v1 import Service
from pybernetes.api.discovery_v1 import EndpointSlice
from pybernetes.client.events import PROGRESS_PREFIX, EventRecorder
from pybernetes.client.informer import Informers
from pybernetes.component.rpc.progress import Progress
from pybernetes.contracts import forgiven

from ..core import failures
from ..core.balancer import Balancer
from ..core.failures import Failure, Report, Tallies
from ..core.table import Backend, Route
from ..relay.sockets import Network
from .follower import BY_SERVICE
from .service_warnings import KUBERNETES_SERVICE

DEPARTURE_S: Final = 0.5
"""When a pod that has left is tested: half of kube-proxy's minSyncPeriod."""
DEPARTURE_TIMEOUT_S: Final = 0.5
DEPARTURES_MAX: Final = 256
"""The most pods that wait for their test; one more drops the oldest."""


class _Departure(NamedTuple):
    """A backend that has left a route."""

    old_route: Route
    backend: Backend
    balancer: Balancer
    served_count: int
    """The balancer's `served_count` when the backend left."""
    due_s: float


class FailureEvents:
    """Turns failures into events. `run` is its task."""

    name = f"{PROGRESS_PREFIX}failed connections"
    """Identifies this object in `Progress`, the registry of the process's pending work."""

    def __init__(
        self, events: EventRecorder, informers: Informers, network: Network, progress: Progress
    ) -> None:
        self._loop = asyncio.get_running_loop()
        self._events = events
        self._services = informers.of(Service)
        self._slices = informers.of(EndpointSlice)
        self._network = network
        self._tallies = Tallies()
        self._has_new_tally = asyncio.Event()
        self._departures: deque[_Departure] = deque(maxlen=DEPARTURES_MAX)
        self._being_tested: list[_Departure] = []
        self._has_departures = asyncio.Event()
        self._progress = progress
        progress.add(self)

    def left(self) -> Iterator[str]:
        """Yield the Services whose first event may be due, but is not recorded yet."""
        yield from (f"Service {service}" for service in self._tallies.unreported_services())
        for departure in (*self._departures, *self._being_tested):
            if departure.balancer.served_count > departure.served_count:
                yield f"Service {departure.old_route.service}"

    def record(self, failure: Failure) -> None:
        """Count a failure."""
        route = failure.route
        # A host port has no Service, and an API server that restarts is not the user's fault.
        is_users_service = route.service not in ("", KUBERNETES_SERVICE) and not route.pod_uid
        if is_users_service and self._tallies.add(failure, self._loop.time()):
            self._has_new_tally.set()

    def on_departure(self, balancer: Balancer, old_route: Route, backend: Backend) -> None:
        """Note that a balancer no longer has a backend."""
        due_s = self._loop.time() + DEPARTURE_S
        departure = _Departure(old_route, backend, balancer, balancer.served_count, due_s)
        self._departures.append(departure)
        self._has_departures.set()

    async def run(self) -> None:
        """Record events until cancelled."""
        async with asyncio.TaskGroup() as tasks:
            tasks.create_task(self._record_events())
            while True:
                await self._has_departures.wait()
                await asyncio.sleep(self._departures[0].due_s - self._loop.time())
                departure = self._departures.popleft()
                if not self._departures:
                    self._has_departures.clear()
                self._being_tested.append(departure)
                tasks.create_task(self._test_departed(departure))

    async def _record_events(self) -> None:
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
        reason = forgiven.FORGIVEN if report.total.is_hidden else forgiven.CONNECTIONS_FAILED
        self._events.event(service, "Warning", reason, report.message, topic=report.cause)

    async def _test_departed(self, departure: _Departure) -> None:
        """Count the connections that kube-proxy would have sent to a pod that no longer accepts."""
        route = departure.old_route
        backend = departure.backend
        served_count = departure.balancer.served_count - departure.served_count
        is_suspect = served_count and self._is_deleted_pod(route, backend)
        # During a node fault, this host may not reach a pod that serves others.
        can_test = self._network.judge is None
        if is_suspect and can_test and (error_number := await self._connect_error(backend)):
            share = max(1, served_count // len(route.backends))
            self.record(
                Failure(route, backend, error_number, is_hidden=True, connection_count=share)
            )
        self._being_tested.remove(departure)
        self._progress.moved()

    def _is_deleted_pod(self, old_route: Route, backend: Backend) -> bool:
        old_endpoint = failures.find_endpoint(old_route.slices, backend)
        endpoint = failures.find_endpoint(self._current_slices(old_route), backend)
        return bool(failures.pod_name(old_endpoint)) and failures.is_leaving(endpoint)

    async def _connect_error(self, backend: Backend) -> int:
        """Return the errno that shows a backend to refuse or to be gone; 0 otherwise."""
        try:
            with self._network.socket_for(backend.address, socket.SOCK_STREAM) as sock:
                async with asyncio.timeout(DEPARTURE_TIMEOUT_S):
                    await self._loop.sock_connect(sock, backend)
        except TimeoutError:
            return errno.ETIMEDOUT
        except OSError as error:
            is_backends_fault = error.errno in (errno.ECONNREFUSED, errno.EHOSTUNREACH)
            return error.errno if is_backends_fault and error.errno else 0
        return 0

    def _current_slices(self, route: Route) -> Sequence[EndpointSlice]:
        return list(self._slices.by_index(BY_SERVICE, route.service))
