"""UDP proxying: each client gets its own socket to its backend, until an idle timeout.

Each such pairing is a *flow*. A datagram that a socket cannot take immediately is dropped.
"""

import asyncio
import errno
import socket
from collections import OrderedDict
from collections.abc import Callable, Iterator
from typing import Final

from pybernetes.logs import get_logger

from ..core.balancer import Balancer
from ..core.failures import Failure
from ..core.load import Load
from ..core.table import UDP, Backend
from ..firewall.conntrack import Conntrack
from . import packets
from .cuts import Judge
from .packets import Address
from .sockets import HOST, Network, Place, connected_datagram_socket

IDLE_S: Final = 120.0
"""An idle flow is closed after this long, and its client may then get another backend."""
SWEEP_S: Final = 10.0
"""The interval between checks for idle flows."""
FLOWS_MAX: Final = 8_192
"""Each flow uses a descriptor; beyond this limit the least recently used one is closed."""
DATAGRAMS_MAX: Final = 64
"""Datagrams read from one socket per callback, for fairness."""
DATAGRAM_BYTES_MAX: Final = 65_535

log = get_logger("datagrams")


class _Flow:
    """One client's flow. `front` is the listening socket."""

    __slots__ = (
        "backend",
        "backend_sock",
        "client",
        "client_ip",
        "front",
        "is_cut",
        "is_reported",
        "used_s",
    )

    def __init__(
        self,
        front: socket.socket,
        client: Address,
        client_ip: str,
        backend_sock: socket.socket,
        backend: Backend,
    ) -> None:
        self.front = front
        self.client = client
        self.client_ip = client_ip
        self.backend_sock = backend_sock
        self.backend = backend
        self.is_cut = False  # by a node fault
        self.is_reported = False
        self.used_s = 0.0


class Datagrams:
    """Carries datagrams between clients and backends."""

    def __init__(
        self,
        load: Load,
        failed_backends: set[Backend],
        network: Network = HOST,
        report_failure: Callable[[Failure], None] = lambda failure: None,
    ) -> None:
        """`report_failure` is called for each flow that its backend refuses."""
        self._report_failure = report_failure
        self._network = network
        self._conntrack = None if network.nftables is None else Conntrack(network.nftables)
        self._loop = asyncio.get_running_loop()
        self._load = load
        self._failed_backends = failed_backends
        self._balancers_by_front: dict[socket.socket, Balancer] = {}
        self._fronts_on_wire: set[socket.socket] = set()
        self._fixed_client_ips: dict[socket.socket, str] = {}
        """By front; see `Place.fixed_client_ip`."""
        self._flows: OrderedDict[tuple[socket.socket, Address], _Flow] = OrderedDict()
        """The active flows, in LRU order."""
        self._sweep_timer: asyncio.TimerHandle | None = None

    def open(self, sock: socket.socket, balancer: Balancer, place: Place | None = None) -> None:
        """Take ownership of a bound, non-blocking socket and serve it."""
        self._balancers_by_front[sock] = balancer
        if place is not None and self._network.is_wire_at(place):
            self._fronts_on_wire.add(sock)
        if place is not None and place.fixed_client_ip:
            self._fixed_client_ips[sock] = place.fixed_client_ip
        self._loop.add_reader(sock, self._relay_from_clients, sock)

    def close(self, sock: socket.socket) -> None:
        """Close a frontend socket and its flows."""
        self._loop.remove_reader(sock)
        del self._balancers_by_front[sock]
        self._fronts_on_wire.discard(sock)
        self._fixed_client_ips.pop(sock, None)
        flows = [flow for flow in self._flows.values() if flow.front is sock]
        for flow in flows:
            self._close_flow(flow)
        sock.close()

    def stop_receiving(self) -> None:
        """Read nothing more from clients; responses are still sent."""
        for sock in self._balancers_by_front:
            self._loop.remove_reader(sock)

    def stop(self) -> None:
        """Close all sockets."""
        for sock in list(self._balancers_by_front):
            self.close(sock)
        if self._sweep_timer is not None:
            self._sweep_timer.cancel()
        if self._conntrack is not None:
            self._conntrack.close()

    def balancers(self) -> Iterator[Balancer]:
        """Yield the balancer of each flow."""
        return (self._balancers_by_front[front] for front, _ in self._flows)

    def review_cuts(self, judge: Judge | None) -> None:
        """Cut the open flows that `judge` calls cut, and heal the others."""
        for flow in self._flows.values():
            self._review_cut(flow, judge)

    def _review_cut(self, flow: _Flow, judge: Judge | None) -> None:
        if judge is None:
            flow.is_cut = False
            return
        front = self._balancers_by_front[flow.front].route.front
        flow.is_cut = judge.is_path_cut(flow.client_ip, front, flow.backend)
        if not flow.is_cut:
            judge.let_through(flow.backend_sock, flow.client_ip, front, flow.backend)

    def _relay_from_clients(self, front: socket.socket) -> None:
        for _ in range(DATAGRAMS_MAX):
            try:
                data, client = front.recvfrom(DATAGRAM_BYTES_MAX)
            except BlockingIOError:
                return
            except OSError as error:  # an ICMP error for an earlier response
                log.debug("client is unreachable", error=str(error))
                continue
            flow = self._get_or_create_flow(front, client)
            if flow is None or flow.is_cut:
                continue
            try:
                flow.backend_sock.send(data)
            except BlockingIOError, PermissionError:  # the latter if a firewall has dropped it
                continue
            except OSError:
                self._on_refused(flow)

    def _relay_from_backend(self, flow: _Flow) -> None:
        self._touch(flow)
        for _ in range(DATAGRAMS_MAX):
            try:
                data = flow.backend_sock.recv(DATAGRAM_BYTES_MAX)
            except BlockingIOError:
                return
            except OSError:
                self._on_refused(flow)
                return
            if flow.is_cut:
                continue
            self._failed_backends.discard(flow.backend)
            try:
                flow.front.sendto(data, flow.client)
            except OSError as error:
                log.debug("response dropped", error=str(error))

    def _on_refused(self, flow: _Flow) -> None:
        """Pass a backend's refusal of a datagram on. The flow stays with that backend."""
        self._refuse(flow.front, flow.client)
        route = self._balancers_by_front[flow.front].route
        if flow.backend in route.backends:
            self._failed_backends.add(flow.backend)
        if not flow.is_reported:
            flow.is_reported = True
            self._report_failure(Failure(route, flow.backend, errno.ECONNREFUSED))
        # uvloop stops watching a socket that has reported an error.
        self._loop.remove_reader(flow.backend_sock)
        self._loop.add_reader(flow.backend_sock, self._relay_from_backend, flow)

    def _refuse(self, front: socket.socket, client: Address) -> None:
        """Answer a client as a closed port does, if the wire reaches it."""
        wire = self._network.wire
        if wire is not None and front in self._fronts_on_wire:
            client_ip, _ = client
            wire.send(packets.datagram_refusal(client, front.getsockname()), client_ip)

    def _get_or_create_flow(self, front: socket.socket, client: Address) -> _Flow | None:
        """Return a client's flow, creating it if needed; None if no backend is available."""
        balancer = self._balancers_by_front[front]
        flow = self._flows.get((front, client))
        if flow is not None:
            if balancer.keeps_flow(flow.client_ip, flow.backend):
                self._touch(flow)
                return flow
            self._close_flow(flow)
        client_ip = self._fixed_client_ips.get(front) or client[0]
        judge = self._network.judge
        if judge is not None and judge.is_entry_cut(client_ip, balancer.route.front):
            return None
        backend = self._network.pick(balancer, client_ip, self._loop.time(), protocol=UDP)
        if backend is None:
            if not balancer.route.has_endpoints:
                self._refuse(front, client)
            return None
        if len(self._flows) >= FLOWS_MAX:
            self._close_flow(next(iter(self._flows.values())))
        try:
            source_ip = self._network.source_ip(balancer.route, client_ip)
            sock = connected_datagram_socket(self._network, backend, source_ip)
        except OSError as error:
            log.warning("cannot reach a backend", backend=backend, error=str(error))
            return None
        if self._conntrack is not None:
            self._conntrack.forget_flow(sock)
        flow = self._flows[front, client] = _Flow(front, client, client_ip, sock, backend)
        self._review_cut(flow, judge)
        self._load.opened(backend)
        self._loop.add_reader(sock, self._relay_from_backend, flow)
        self._touch(flow)
        return flow

    def _touch(self, flow: _Flow) -> None:
        """Mark a flow as just used, and make sure that a check for idle flows is scheduled."""
        flow.used_s = self._loop.time()
        self._flows.move_to_end((flow.front, flow.client))
        if self._sweep_timer is None:
            self._sweep_timer = self._loop.call_later(SWEEP_S, self._close_idle_flows)

    def _close_idle_flows(self) -> None:
        self._sweep_timer = None
        idle_since_s = self._loop.time() - IDLE_S
        while self._flows:
            oldest = next(iter(self._flows.values()))
            if oldest.used_s > idle_since_s:
                break
            self._close_flow(oldest)
        if self._flows:
            self._sweep_timer = self._loop.call_later(SWEEP_S, self._close_idle_flows)

    def _close_flow(self, flow: _Flow) -> None:
        del self._flows[flow.front, flow.client]
        self._loop.remove_reader(flow.backend_sock)
        if self._conntrack is not None:  # another program may get the socket's port
            self._conntrack.forget_flow(flow.backend_sock)
        flow.backend_sock.close()
        self._load.closed(flow.backend)
