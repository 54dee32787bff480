"""Chooses the TCP ports of a cluster's services, which keep them across a crash.

Each port belongs to a listener of the `plan`. The kernel assigns the ephemeral ports of
`ip_local_port_range` to outgoing connections. A service that is restarting could lose such a port
for as long as a connection lasts, so chosen ports lie below that range.

A cluster listens seconds after it has chosen its ports. To keep other clusters from choosing them
meanwhile, a caller passes a list as `claims`. A socket is appended to that list for each chosen
port, and reserves the port until the caller closes it.
"""

import math
import random
import socket
from collections.abc import Collection, Iterator, Mapping
from contextlib import contextmanager, suppress
from functools import cache
from itertools import count, islice
from pathlib import Path

from pybernetes.linux.sockets import allow_any_address, reserve_port

from .plan import MACHINE, METRICS_SUFFIX, listeners
from .spec import ClusterSpec

KUBELET_PORT = 10_250
"""The kubelet's standard port, where monitoring expects it."""

MACHINES_PORT = 6_445
"""The default port of the listener MACHINE, through which other machines join the cluster."""
WELL_KNOWN = {MACHINE: MACHINES_PORT, "store-1-peer": 2_380}
"""The ports that a multi-machine cluster uses if they are free."""

EPHEMERAL_RANGE_FILE = Path("/proc/sys/net/ipv4/ip_local_port_range")
PORT_RANGE = range(10_000, 30_000)
"""Above the well-known ports, and below the NodePort range."""
_NO_PORT = 0


def choose(
    spec: ClusterSpec, listening: Collection[str] = (), claims: list[socket.socket] | None = None
) -> dict[str, int]:
    """Return the port of every listener, by name: its previous port, or a free one.

    `listening` names the listeners that are running already; they keep their ports. Stores and the
    Machines service always keep theirs, because peers know them. Nodes use the kubelet's port if it
    is free on their address.
    """
    new_ports = {}
    assigned = {spec.api_port, *spec.ports.values()}
    for name in listeners(spec):
        port = spec.ports.get(name, _NO_PORT)
        if port == _NO_PORT and name in listening and name.endswith(METRICS_SUFFIX):
            continue  # a store that runs without a metrics port stays without one
        if name.startswith("node-") and name not in listening and not spec.is_loopback_only:
            node_number = int(name.removeprefix("node-"))
            if is_free(KUBELET_PORT, spec.node_ip(node_number)):
                new_ports[name] = KUBELET_PORT
                continue
            if port == KUBELET_PORT:  # another program has taken it since the last start
                port = _NO_PORT
        is_metrics = name.endswith(METRICS_SUFFIX)
        is_known_to_peers = name.startswith(("store-", MACHINE)) and not is_metrics
        # `take` comes before `is_known_to_peers`, so that such a port is reserved too.
        has_port = port != _NO_PORT
        keeps_port = has_port and (name in listening or take(port, claims) or is_known_to_peers)
        if not keeps_port:
            well_known = WELL_KNOWN.get(name) if spec.machine else None
            if well_known and is_free(well_known, spec.api_address):
                port = well_known
            else:
                port = free_port(assigned, claims)
        new_ports[name] = port
    return {**spec.ports, **new_ports}


def without_store_metrics(ports: Mapping[str, int]) -> dict[str, int]:
    """Return the ports, except the store members' metrics ports."""
    return {name: port for name, port in ports.items() if not name.endswith(METRICS_SUFFIX)}


def free_port(assigned: Collection[int] = (), claims: list[socket.socket] | None = None) -> int:
    """Return a port in PORT_RANGE that is not `assigned`, and is not in use on this machine.

    Successive calls return different ports, and none that is reserved. Raises LookupError if none
    is free.
    """
    for port in islice(_candidate_ports(), len(PORT_RANGE)):
        if port in assigned or port == KUBELET_PORT:  # a node takes that one without reserving it
            continue
        with socket.socket() as probe:
            try:
                probe.bind(("", port))
            except OSError:
                continue
        try:
            reservation = reserve_port(port)
        except OSError:
            continue
        if claims is None:
            reservation.close()
        else:
            claims.append(reservation)
        return port
    raise LookupError(f"all ports from {PORT_RANGE.start} to {PORT_RANGE.stop} are taken")


@contextmanager
def reserved_port() -> Iterator[int]:
    """Yield a free port, which nobody else is given meanwhile. Raises LookupError."""
    claims: list[socket.socket] = []
    port = free_port(claims=claims)
    with claims[0]:
        yield port


def take(port: int, claims: list[socket.socket] | None, host: str = "127.0.0.1") -> bool:
    """Return whether a port is free. If so, append its reservation to `claims`, unless None."""
    if not is_free(port, host):
        return False
    if claims is not None:
        try:
            claims.append(reserve_port(port))
        except OSError:
            return False
    return True


def is_free(port: int, host: str = "127.0.0.1", *, is_udp: bool = False) -> bool:
    """Return whether a port is free on an address, which need not exist yet."""
    with socket.socket(type=socket.SOCK_DGRAM if is_udp else socket.SOCK_STREAM) as probe:
        probe.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, not is_udp)
        allow_any_address(probe)
        try:
            probe.bind((host, port))
        except OSError:
            return False
        return True


@cache
def _candidate_ports() -> Iterator[int]:
    """Cycle through the port range, in an order that is random for each process.

    Processes with the same order would, after one collision, keep choosing the same ports.
    All calls share one iterator, so each search continues where the last one ended.
    """
    ephemeral_start = 49_152  # IANA's, which macOS uses
    with suppress(FileNotFoundError):
        ephemeral_start = int(EPHEMERAL_RANGE_FILE.read_text().split()[0])
    # If nearly all ports are ephemeral, any port is as good as another.
    usable = range(PORT_RANGE.start, min(PORT_RANGE.stop, ephemeral_start)) or PORT_RANGE
    rng = random.SystemRandom()
    step = rng.randrange(len(usable))
    while math.gcd(step, len(usable)) != 1:  # only a coprime step visits every port
        step += 1
    start = rng.randrange(len(usable))
    return (usable[index % len(usable)] for index in count(start, step))
