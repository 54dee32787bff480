"""Counts the connections that a Service's endpoints fail, and words the events about them."""

import errno
from collections.abc import Callable, Iterable, Iterator, Sequence
from typing import Final, NamedTuple

from pybernetes.api.discovery_v1 import Endpoint, EndpointSlice
from pybernetes.primitives.dataclass import dataclass

from .endpoints import is_ready
from .table import TCP, Backend, Route

TALLIES_MAX: Final = 1_024
"""The most failing endpoints that are counted; one more drops the oldest."""
FIRST_DELAY_S: Final = 0.25
"""The first event waits until the EndpointSlice shows whether the pod is terminating."""
SECOND_DELAY_S: Final = 5.0
DELAY_MAX_S: Final = 600.0
"""Each further event waits twice as long as the last, up to this limit."""


class Failure(NamedTuple):
    """Connections or UDP flows that an endpoint has not accepted."""

    route: Route
    backend: Backend
    error_number: int
    connection_count: int = 1
    is_cut: bool = False
    """Whether a node fault has kept the client from the backend."""


class Report(NamedTuple):
    """The content of an event."""

    total: Failure
    cause: str
    """Sentences with the cause and a fix. `forgiven.blamed_backend` reads their first words."""

    @property
    def message(self) -> str:
        """The event's message."""
        route = self.total.route
        count = self.total.connection_count
        noun = "connection" if route.front.protocol == TCP else "UDP flow"
        subject = f"1 {noun}" if count == 1 else f"{count} {noun}s"
        _, _, service_name = route.service.partition("/")
        return f"{subject} to Service {service_name} failed: {self.cause}"


SlicesOf = Callable[[Route], Sequence[EndpointSlice]]
"""Returns the current EndpointSlices of a route's Service."""


@dataclass(slots=True)
class Tally:
    """The failures of one endpoint of one Service."""

    failure: Failure
    """The latest one."""
    due_s: float
    cause: str = ""
    """Found at the first report, and kept: the pod's later fate would suggest another."""
    count: int = 0
    reported_count: int = 0
    delay_s: float = SECOND_DELAY_S


class Tallies:
    """Decides when to report: at once, and then less and less often while failures go on."""

    def __init__(self) -> None:
        self._tallies: dict[tuple[str, Backend], Tally] = {}

    def add(self, failure: Failure, now_s: float) -> bool:
        """Count a failure; return whether its endpoint had none lately."""
        key = (failure.route.service, failure.backend)
        tally = self._tallies.get(key)
        is_new = tally is None
        if tally is None:
            if len(self._tallies) >= TALLIES_MAX:
                del self._tallies[next(iter(self._tallies))]
            tally = self._tallies[key] = Tally(failure, due_s=now_s + FIRST_DELAY_S)
        tally.failure = failure
        tally.count += failure.connection_count
        return is_new

    def next_due_s(self) -> float | None:
        """Return when `take_due` should be called next; None if nothing is counted."""
        return min((tally.due_s for tally in self._tallies.values()), default=None)

    def unreported_services(self) -> Iterator[str]:
        """Yield the Services that have a failing endpoint without an event."""
        for tally in self._tallies.values():
            if not tally.reported_count:
                yield tally.failure.route.service

    def take_due(self, now_s: float, slices_of: SlicesOf) -> list[Report]:
        """Return what to report now, and forget the endpoints that have stopped failing."""
        reports = []
        for key, tally in list(self._tallies.items()):
            if now_s < tally.due_s:
                continue
            if tally.count == tally.reported_count:
                del self._tallies[key]
                continue
            tally.cause = tally.cause or _cause(tally.failure, slices_of(tally.failure.route))
            reports.append(
                Report(tally.failure._replace(connection_count=tally.count), tally.cause)
            )
            tally.reported_count = tally.count
            tally.due_s = now_s + tally.delay_s
            tally.delay_s = min(2 * tally.delay_s, DELAY_MAX_S)
        return reports


def _find_endpoint(slices: Iterable[EndpointSlice], backend: Backend) -> Endpoint | None:
    """Return the endpoint that has a backend's address."""
    endpoints = (endpoint for endpoint_slice in slices for endpoint in endpoint_slice.endpoints)
    return next((endpoint for endpoint in endpoints if backend.address in endpoint.addresses), None)


def _cause(failure: Failure, current_slices: Sequence[EndpointSlice]) -> str:
    address, port = failure.backend
    is_refused = failure.error_number == errno.ECONNREFUSED
    symptom = f"refuses port {port}" if is_refused else f"does not answer on port {port}"
    listed = _find_endpoint(failure.route.slices, failure.backend)
    if listed is None:  # a UDP flow can outlast its endpoint
        return f"endpoint {address} has left the Service, and {symptom}."
    pod = _pod_name(listed)
    if failure.is_cut:
        subject = f"pod {pod}" if pod else f"endpoint {address}"
        return f"{subject} was cut off by a node fault while it was Ready. Let the client retry."
    if not pod:
        return f"endpoint {address} is listed as ready but {symptom}. Correct its EndpointSlice."
    endpoint = _find_endpoint(current_slices, failure.backend)
    if endpoint is None or endpoint.conditions.terminating:
        others = (other for each in current_slices for other in each.endpoints)
        if not any(is_ready(other.conditions) for other in others):
            return (
                f"pod {pod} was deleted while no other pod was Ready. Keep another replica Ready."
            )
        return (
            f"pod {pod} stopped serving port {port} as soon as it was deleted, before the proxy"
            " could know. Add a preStop hook that sleeps for a few seconds."
        )
    if not is_ready(endpoint.conditions):
        return f"pod {pod} stopped serving port {port} while it was Ready. Check it for a crash."
    return (
        f"pod {pod} is Ready but {symptom}. Add a readinessProbe for that port, or correct the"
        " Service's targetPort."
    )


def _pod_name(endpoint: Endpoint) -> str:
    """Return the name of an endpoint's pod, or "" if it has none."""
    target = endpoint.target_ref
    return target.name if target is not None and target.kind == "Pod" else ""
