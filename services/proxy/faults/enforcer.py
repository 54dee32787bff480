"""Makes packets vanish between the sides that node faults cut.

Two parts share the work, and `core/faults/cuts.py` tells both the side of an address:

- An nftables table drops the packets of pods, with `broadcasts.py`. It outlives the proxy.
- The relay decides for the connections that it terminates, as the table sees only their two legs.
  It asks `judge.py`.

A leg that the table would drop although its connection is whole is *spared*: listed in the table.

Everything here blocks, for milliseconds. So no connection is relayed while the two parts disagree.
"""

import asyncio
import socket
from collections.abc import Mapping
from contextlib import suppress
from functools import lru_cache, partial
from ipaddress import IPv4Address, IPv4Network
from typing import Final, NamedTuple

from pybernetes.contracts.node_faults import OUTSIDE, Kind, NodeFaults
from pybernetes.logs import get_logger

from ..config import cluster_networks
from ..core import nft
from ..core.faults import ruleset
from ..core.faults.cuts import ADDRESSES_MAX, Cuts, Landmarks, find_landmarks
from ..core.faults.ruleset import SparedLeg
from ..core.faults.stale_routes import StaleRoutes
from ..core.table import PROTOCOLS, Front, Route
from ..firewall.nftables import Nftables
from ..relay.cuts import set_deaf
from ..relay.sockets import is_local_address
from .broadcasts import BroadcastFilters
from .judge import CutsJudge
from .parts import Parts

REVIEW_S: Final = 1.0
"""The interval in which landmarks are updated, closed legs forgotten, and failures retried."""
ANY_POD_NUMBER: Final = 2
"""The position of an address in the pod network that is no node's."""

log = get_logger("node-faults")


class _LandmarkInputs(NamedTuple):
    """Everything that can change the landmarks."""

    faults: NodeFaults
    routes_version: int
    host_ip: str
    outside_servers: tuple[Front, ...]


class Enforcer:
    """Keeps the table, the relay and the routes in line with the faults."""

    def __init__(self, parts: Parts, nftables: Nftables, table: str) -> None:
        self._parts = parts
        self._network = parts.engine.network
        self._nftables = nftables
        self._table = table
        self._trial_table = f"{table}-trial"
        self._may_rewrite = self._accepts_rewriting()
        nodes = self._network.nodes
        self._broadcast_filters = None if nodes is None else BroadcastFilters(nodes, table)
        self._faults = NodeFaults()
        self._cuts: Cuts | None = None
        """What the table enforces; None if there is no table."""
        self._spared: set[SparedLeg] = set()
        self._routes_version = 0
        """Counts the updates of the routes and the nodes."""
        self._last_landmarks: tuple[_LandmarkInputs, Landmarks] | None = None
        self._stale_routes = StaleRoutes()
        self._is_active = asyncio.Event()
        self._is_review_scheduled = False
        self._network.bound.on_claim = self._review_soon
        self._is_host = lru_cache(maxsize=ADDRESSES_MAX)(_is_host_address)

    def refusal(self, faults: NodeFaults) -> str:
        """Return why the kernel rejects the table for these faults; else ""."""
        trial = self._trial_table
        try:
            messages = ruleset.creation(trial, self._observe(faults), may_rewrite=self._may_rewrite)
            self._nftables.commit([*messages, *nft.deletion(trial)])
        except OSError as error:
            return (
                f"the proxy cannot filter the pods' packets: {error.strerror}; this needs"
                " CAP_NET_ADMIN, and a kernel with nf_tables"
            )
        return ""

    def _accepts_rewriting(self) -> bool:
        """Return whether rules may write to packets. Newer kernels forbid it in user namespaces."""
        try:
            self._nftables.commit(ruleset.rewriting_trial(self._trial_table))
        except OSError:  # `refusal` and `enforce` report any other cause
            return False
        return True

    def enforce(self, faults: NodeFaults) -> None:
        """Make these faults real, and end all others. Raises OSError."""
        rebooted_ips = self._rebooted_ips(faults)
        self._faults = faults
        if faults.networks:
            self._is_active.set()
            self._serve_routes({})
            if self._inherits_table():
                self._judge_by(self._observe(faults))
            else:
                self._review(is_forced=True)
        else:
            self._filter_broadcasts(cuts=None)  # first, as only the table shows that they may exist
            self._nftables.remove(self._table)
            self._serve_routes({})
            self._release_relay()
        self._parts.engine.forget_connections(rebooted_ips)
        log.info("enforced", faults="; ".join(fault.describe() for fault in faults.faults))

    def enforce_in_relay(self, faults: NodeFaults) -> None:
        """Like `enforce`, but leave the table and the routes to a successor. Raises OSError."""
        rebooted_ips = self._rebooted_ips(faults)
        legs = set()
        if faults.networks:
            legs = self._judge_by(self._observe(faults))
        elif self._cuts is not None:
            self._release_relay()
        self._faults = faults
        self._parts.engine.forget_connections(rebooted_ips)
        if legs:  # each table that the successor writes lacks them
            self._spare(legs)

    async def run(self) -> None:
        """Review the enforcement while there are faults, until cancelled."""
        last_error = ""
        try:
            while True:
                await self._is_active.wait()
                try:
                    is_missing = await self._goes_missing(within_s=REVIEW_S)
                    if self._is_active.is_set():
                        self._review(is_forced=is_missing)
                        self._forget_closed_legs()
                    last_error = ""
                except OSError as error:
                    if str(error) != last_error:
                        log.error("cannot enforce the node faults, will retry", error=str(error))
                    last_error = str(error)
                    await asyncio.sleep(REVIEW_S)
        finally:
            self._is_active.clear()  # no scheduled review may replace a successor's table

    def _rebooted_ips(self, new_faults: NodeFaults) -> set[str]:
        return {
            node.address
            for name, node in self._parts.compiler.nodes.by_name.items()
            if self._faults.has(Kind.STOP, name) and not new_faults.has(Kind.STOP, name)
        }

    def _inherits_table(self) -> bool:
        """Return whether an earlier proxy has left a table, and this one knows no landmarks yet.

        That table stays until the first routes change the landmarks.
        """
        is_starting = self._cuts is None and not self._parts.listeners.routes
        return is_starting and self._nftables.has_table(self._table)

    # -- routes

    def apply_routes(self, changes: Mapping[Front, Route | None]) -> None:
        """Serve an update of the routing table. An update of only the nodes has no changes."""
        if self._is_active.is_set():
            self._serve_routes(changes)
        else:
            self._routes_version += 1
            self._parts.listeners.apply(changes)

    def _serve_routes(self, changes: Mapping[Front, Route | None]) -> None:
        """Serve the current routes, combined with the stale ones of the nodes that are cut off."""
        self._routes_version += 1
        compiler = self._parts.compiler
        listeners = self._parts.listeners
        current = compiler.table.routes
        combined = {}
        for front in self._stale_routes.update(self._faults, current).union(changes):
            route = self._stale_routes.route_of(front, current.get(front), compiler.nodes)
            if route != listeners.routes.get(front):
                combined[front] = route
        listeners.apply(combined)

    # -- the table and the relay

    async def _goes_missing(self, within_s: float) -> bool:
        try:
            async with asyncio.timeout(within_s):
                await self._nftables.wait_until_missing(self._table)
        except TimeoutError:
            return False
        return True

    def _review_soon(self) -> None:
        """Schedule a review, which so precedes the first client of a new listener."""

        def review() -> None:
            self._is_review_scheduled = False
            if self._is_active.is_set():
                with suppress(OSError):  # `run` retries, and logs the error
                    self._review(is_forced=False)
                self._review_listeners()

        if self._is_active.is_set() and not self._is_review_scheduled:
            self._is_review_scheduled = True
            asyncio.get_running_loop().call_soon(review)

    def _review(self, *, is_forced: bool) -> None:
        """Bring the table and the relay in line with the cluster. Raises OSError."""
        cuts = self._observe(self._faults)
        old = self._cuts
        has_changed = old is None or (old.faults, old.landmarks) != (cuts.faults, cuts.landmarks)
        if is_forced or has_changed:
            # The table comes first: a connection that is healed probes its ends at once.
            self._write_table(cuts, self._spared)
            self._review_connections(cuts)
        self._filter_broadcasts(cuts)  # a node may have got a new network

    def _filter_broadcasts(self, cuts: Cuts | None) -> None:
        if self._broadcast_filters is not None:
            self._broadcast_filters.apply(cuts)

    def _forget_closed_legs(self) -> None:
        if self._cuts is not None and self._spared:
            self._review_connections(self._cuts)

    def _review_connections(self, cuts: Cuts) -> None:
        legs = self._judge_by(cuts)
        if legs != self._spared:
            self._write_table(cuts, legs)

    def _judge_by(self, cuts: Cuts) -> set[SparedLeg]:
        """Cut and heal the relay's sockets; return the legs that the table must spare."""
        is_new = cuts is not self._cuts
        self._cuts = cuts
        new_judge = partial(CutsJudge, cuts, self._parts.compiler, self._is_host)
        # A new connection's legs are spared at once. Those of open ones go into one new table.
        self._network.judge = new_judge(spare=self._spare)
        legs: set[SparedLeg] = set()
        self._review_open_connections(new_judge(spare=legs.update))
        if is_new:
            self._review_listeners()
        return legs

    def _review_open_connections(self, judge: CutsJudge | None) -> None:
        self._parts.engine.review_cuts(judge)
        self._parts.listeners.review_cuts(judge)

    def _spare(self, legs: set[SparedLeg]) -> None:
        self._spared |= legs
        self._nftables.commit(ruleset.sparing(self._table, legs))

    def _write_table(self, cuts: Cuts, spared: set[SparedLeg]) -> None:
        messages = ruleset.creation(self._table, cuts, spared, may_rewrite=self._may_rewrite)
        self._nftables.commit(messages)
        self._spared = spared

    def _release_relay(self) -> None:
        self._is_active.clear()
        self._cuts = None
        self._spared = set()
        self._network.judge = None
        self._review_open_connections(judge=None)
        self._review_listeners()

    def _review_listeners(self) -> None:
        """Deafen the listeners that the host must not reach, unless the relay holds their SYNs."""
        cuts = self._cuts
        for key, sock in self._network.bound.all():
            is_tcp_on_host = key.is_on_host and key.kind == socket.SOCK_STREAM
            if is_tcp_on_host and not self._parts.engine.holds_syns_of(sock):
                front = Front(key.address, key.port)
                set_deaf(sock, cuts is not None and cuts.is_cut(OUTSIDE, cuts.side_of(front)))

    def _observe(self, faults: NodeFaults) -> Cuts:
        """Return the cuts of some faults in today's cluster. Raises OSError."""
        pods = cluster_networks(self._parts.config).pods
        inputs = _LandmarkInputs(
            faults=faults,
            routes_version=self._routes_version,
            host_ip=self._source_towards(str(pods[ANY_POD_NUMBER])),
            outside_servers=tuple(self._parts.outside_servers()),
        )
        last_inputs, landmarks = self._last_landmarks or (None, None)
        if landmarks is None or inputs != last_inputs:
            landmarks = self._find_landmarks(inputs)
            self._last_landmarks = (inputs, landmarks)
        return Cuts(faults, landmarks)

    def _find_landmarks(self, inputs: _LandmarkInputs) -> Landmarks:
        """Walk all routes."""
        config = self._parts.config
        networks = cluster_networks(config)
        other_ranges = (IPv4Network(config.service_cidr), networks.load_balancers)
        dns = [Front(config.dns_address, config.dns_port, protocol) for protocol in PROTOCOLS]
        return find_landmarks(
            inputs.faults,
            self._parts.listeners.routes,
            self._parts.compiler.nodes,
            services=(networks.services, *filter(None, other_ranges)),
            host_ip=inputs.host_ip,
            dns=dns if config.dns_address else (),
            outside=inputs.outside_servers,
        )

    def _source_towards(self, pod_ip: str) -> str:
        """Return the host's address on the bridge, or 0.0.0.0 if no route leads there yet."""
        with self._network.socket_for(pod_ip, socket.SOCK_DGRAM) as sock:
            with suppress(OSError):
                sock.connect((pod_ip, 1))  # sends nothing
            return str(sock.getsockname()[0])


def _is_host_address(ip: str) -> bool:
    """Return whether a client with a node's address is the host. A rootless host has 127.0.0.1."""
    return not IPv4Address(ip).is_loopback and is_local_address(ip)
