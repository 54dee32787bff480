"""Opens and closes listening sockets to match the routing table.

The table is the desired state and the sockets are the actual state. A frontend has one `Balancer`,
and a socket for each of its `Place`s. A frontend that cannot be bound (its port is in use) is
reported once and retried until it succeeds or leaves the table.
"""

import asyncio
import errno
import random
import socket
from collections import Counter
from collections.abc import Callable, Collection, Iterable, Mapping
from functools import partial
from itertools import chain
from typing import TYPE_CHECKING
from weakref import WeakValueDictionary

from pybernetes.logs import get_logger

from ..core.balancer import Affinities, Balancer
from ..core.table import UDP, Backend, Front, Origin, Route
from ..network.port_rules import PortRules
from .cuts import Judge
from .datagrams import Datagrams
from .engine import Engine
from .sockets import Place

if TYPE_CHECKING:
    from .health_checks import HealthChecks

RETRY_S = 1.0
RECEIVE_BYTES = 1 << 20
"""The receive buffer of a UDP socket, which queues datagrams while the event loop is busy."""

Report = Callable[[Route, OSError], None]
"""Called for a frontend that cannot be bound, once per distinct error."""

log = get_logger("listeners")


class Listeners:
    """The listening sockets of each frontend that has backends."""

    def __init__(
        self,
        engine: Engine,
        rng: random.Random,
        report: Report,
        rules: PortRules | None = None,
    ) -> None:
        """Without `rules`, which intercept traffic, only this machine's addresses are served."""
        self.routes: dict[Front, Route] = {}
        """The routes being served."""
        self.on_change: Callable[[Iterable[Front]], None] = lambda fronts: None
        """A hook that `apply` calls with the frontends whose routes have changed."""
        self.on_release: Callable[[Front], None] = lambda front: None
        """A hook that is called with each frontend that leaves the table."""
        self._loop = asyncio.get_running_loop()
        self._engine = engine
        self._datagrams = Datagrams(
            engine.load, engine.failed_backends, engine.network, engine.report_failure
        )
        self._rng = rng
        self._report_bind_error = report
        self._port_rules = rules
        self._health_checks: HealthChecks | None = None
        self._route_counts: Counter[Backend] = Counter()
        """How many routes have each backend."""
        self._balancers: dict[Front, Balancer] = {}
        self._affinities: WeakValueDictionary[object, Affinities] = WeakValueDictionary()
        """By Service port, for as long as the port has a balancer."""
        self._socket_closers: dict[Front, dict[Place, Callable[[], None]]] = {}
        self._bind_errors: dict[Front, str] = {}
        """The last error of each frontend that could not be bound."""
        self._closed_intercepts: set[Front] = set()
        """The frontends without a listener whose routing rules remain for open connections."""
        self._retry_timer: asyncio.TimerHandle | None = None

    @property
    def unbound(self) -> frozenset[Front]:
        """The frontends in the table that cannot be bound."""
        return frozenset(self._bind_errors)

    def error(self, front: Front) -> str:
        """Return why a frontend cannot be bound; empty if it is served."""
        return self._bind_errors.get(front, "")

    def balancer_of(self, front: Front) -> Balancer | None:
        """Return the balancer of a frontend that is served and has backends."""
        balancer = self._balancers.get(front)
        is_served = balancer is not None and balancer.route.backends and not self.error(front)
        return balancer if is_served else None

    def connections(self, fronts: Iterable[Front]) -> list[int]:
        """Count the open connections or flows of each given frontend."""
        # Both relays yield the balancer of each of their open connections or flows.
        counts = Counter(chain(self._engine.balancers(), self._datagrams.balancers()))
        balancers = map(self._balancers.get, fronts)  # a frontend without backends has no balancer
        return [0 if balancer is None else counts[balancer] for balancer in balancers]

    def apply(self, changes: Mapping[Front, Route | None]) -> None:
        """Apply route changes; None removes a route. Established connections stay open."""
        for front, route in changes.items():
            if front in self._balancers:
                old_settings = self._listener_settings(self.routes[front])
                if self._listener_settings(route) != old_settings:
                    self._close_front(front)
            self._record_route(front, route)
        for front, route in changes.items():
            if route is None or not self._needs_listener(route):
                continue
            if front in self._balancers:
                self._balancers[front].swap(route)
            else:
                self._balancers[front] = self._new_balancer(route)
                self._open_front(front)
        failed = self._engine.failed_backends
        failed -= {backend for backend in failed if not self._route_counts[backend]}
        self._remove_unused_rules()
        self._retry_later()
        if changes:
            self.on_change(changes)
            log.info(
                "table applied",
                listeners=len(self._socket_closers),
                unbound=len(self._bind_errors),
                changes=len(changes),
            )

    def review_cuts(self, judge: Judge | None) -> None:
        """Apply a change of the node faults to the UDP flows."""
        self._datagrams.review_cuts(judge)

    def move_to_node_networks(self, node_ips: Collection[str]) -> None:
        """Reopen the sockets of nodes whose own networks were created, replaced or removed."""
        for front in self._balancers:
            if front.address not in node_ips and self.routes[front].node_ip not in node_ips:
                continue
            places = self._engine.network.route_places(self.routes[front])
            closers = self._socket_closers.get(front, {})
            for place in closers.keys() - places:
                closers.pop(place)()
            self._open_front(front)
        self._engine.forget_connections(node_ips)
        self._retry_later()

    def freeze(self) -> None:
        """Stop retrying the frontends that could not be bound, and leave rules to the successor."""
        self._bind_errors.clear()
        self._closed_intercepts.clear()

    async def drain_datagrams(self, grace_s: float) -> None:
        """Leave new datagrams to the successor proxy, but forward responses for `grace_s`."""
        self._datagrams.stop_receiving()
        await asyncio.sleep(grace_s)
        self.stop()

    def stop(self) -> None:
        """Stop retries, UDP flows and health checks. The engine owns the other sockets."""
        self._datagrams.stop()
        if self._health_checks is not None:
            self._health_checks.stop()
        if self._retry_timer is not None:
            self._retry_timer.cancel()

    def _needs_listener(self, route: Route) -> bool:
        """The proxy also listens without backends, if the kernel is unlike kube-proxy then.

        The kernel would refuse what a traffic policy drops, and route an external IP to its owner.
        """
        if route.needs_listener:
            return True
        if self._engine.network.wire is None:
            return False
        may_be_intercepted = route.origin is Origin.EXTERNAL and self._port_rules is not None
        return route.has_only_remote_endpoints or may_be_intercepted

    def _listener_settings(self, route: Route | None) -> object:
        """Return a key that is equal for routes that can share their sockets."""
        if route is None:
            return None
        return (
            self._needs_listener(route),
            route.origin,
            route.local_endpoints is None,
            route.node_ip,
        )

    def _new_balancer(self, route: Route) -> Balancer:
        service_port = (route.service, route.pod_uid, route.port_name, route.front.protocol)
        return Balancer(route, self._rng, self._affinities.setdefault(service_port, Affinities()))

    def _record_route(self, front: Front, route: Route | None) -> None:
        """Record a frontend's new route, or its removal, without touching its sockets."""
        old_route = self.routes.pop(front, None)
        if route is not None:
            self.routes[front] = route
            self._route_counts.update(route.backends)
        else:
            self.on_release(front)
        # Steering is an eBPF program that picks the listener for a Service address. If a route has
        # no listener, the program must refuse its connections. Otherwise they would reach any
        # server of the host that listens on the same port.
        steering = self._engine.network.steering
        if steering is not None and front.protocol != UDP and steering.covers(front.address):
            is_refused = route is not None and not self._needs_listener(route)
            steering.set_refused(front.address, front.port, is_refused=is_refused)
        if old_route is None:
            return
        for backend in old_route.backends:
            self._route_counts[backend] -= 1
            if not self._route_counts[backend]:
                del self._route_counts[backend]

    def _open_front(self, front: Front) -> None:
        """Open the sockets that a frontend lacks; on failure, note it for a retry."""
        try:
            for place in self._engine.network.route_places(self.routes[front]):
                if place not in self._socket_closers.get(front, ()):
                    self._listen(self.routes[front], place)
        except OSError as error:
            reason = error.strerror or str(error)
            if self._bind_errors.get(front) != reason:
                self._report_bind_error(self.routes[front], error)
            self._bind_errors[front] = reason
            return
        self._bind_errors.pop(front, None)

    def _listen(self, route: Route, place: Place) -> None:
        """Bind one socket, and hand it to the TCP relay, the UDP relay or the health checks."""
        front = route.front
        is_health_check = route.local_endpoints is not None  # a Service's healthCheckNodePort
        if front.protocol == UDP:
            sock = self._engine.network.listen_for_datagrams(place, RECEIVE_BYTES)
        elif is_health_check:
            sock = self._engine.network.listen(place)
        else:
            sock = self._engine.listen(place)
        try:
            self._intercept(route, sock)
        except OSError:
            sock.close()
            raise
        carrier: Datagrams | Engine | HealthChecks
        if not is_health_check:
            carrier = self._datagrams if front.protocol == UDP else self._engine
            carrier.open(sock, self._balancers[front], place)
        else:
            from . import health_checks  # imported lazily: few clusters have a healthCheckNodePort

            if self._health_checks is None:
                self._health_checks = health_checks.HealthChecks()
            carrier = self._health_checks
            carrier.open(sock, lambda: self.routes[front])
        self._socket_closers.setdefault(front, {})[place] = partial(carrier.close, sock)

    def _intercept(self, route: Route, sock: socket.socket) -> None:
        """If a route's address is not local, redirect its port to the socket. Raises OSError."""
        # A CLUSTER address belongs to the Service network or a node, so it is or will be local.
        if route.origin is Origin.CLUSTER or self._engine.network.is_local(route.front.address):
            return
        if route.origin is Origin.HOST:  # the user has said that this machine has the address
            raise OSError(errno.EADDRNOTAVAIL, "this machine does not have the address")
        if self._port_rules is None:
            raise OSError(errno.EADDRNOTAVAIL, "without root, the address must be this machine's")
        self._port_rules.add(route.front, sock)
        self._closed_intercepts.discard(route.front)

    def _close_front(self, front: Front) -> None:
        del self._balancers[front]
        self._bind_errors.pop(front, None)
        for close in self._socket_closers.pop(front, {}).values():
            close()
        if self._port_rules is not None and front in self._port_rules:
            self._closed_intercepts.add(front)

    def _remove_unused_rules(self) -> None:
        """Stop intercepting closed frontends, except those that still have open connections."""
        if self._port_rules is None or not self._closed_intercepts:
            return
        fronts_in_use = {balancer.route.front for balancer in self._engine.balancers()}
        for front in self._closed_intercepts - fronts_in_use:
            self._closed_intercepts.remove(front)
            try:
                self._port_rules.discard(front)
            except OSError as error:
                log.error("cannot remove a routing rule", front=str(front), error=str(error))

    def _retry_later(self) -> None:
        if (self._bind_errors or self._closed_intercepts) and self._retry_timer is None:
            self._retry_timer = self._loop.call_later(RETRY_S, self._retry)

    def _retry(self) -> None:
        self._retry_timer = None
        for front in list(self._bind_errors):
            self._open_front(front)
        self._remove_unused_rules()
        self._retry_later()
