"""Allocates ports that services keep across a crash.

The kernel lends the ports of `ip_local_port_range` to outgoing connections. One that it lent while
its service was being restarted is lost to that service for as long as the connection lasts, so ours
lie below that range.
"""

import math
import os
import random
import socket
from collections.abc import Collection, Iterator, Mapping
from functools import cache
from itertools import count, islice
from pathlib import Path

from .plan import MACHINE, METRICS_SUFFIX, listeners
from .spec import ClusterSpec

KUBELET_PORT = 10_250
"""Where monitoring looks for a node's own API."""

MACHINES_PORT = 6_445
WELL_KNOWN = {MACHINE: MACHINES_PORT, "store-1-peer": 2_380}
"""In a multi-machine cluster, unless they are taken."""

LENT_PORTS = Path("/proc/sys/net/ipv4/ip_local_port_range")
IP_FREEBIND = 15
"""Linux's socket option for addresses that the machine does not have; Python has no name for it."""
OUR_PORTS = range(10_000, 30_000)
"""Above the well-known ones, below those of Services of type NodePort."""
XDIST_SHARES = 8
"""Workers beyond this number share their ports with earlier ones."""


def choose(spec: ClusterSpec, listening: Collection[str] = ()) -> dict[str, int]:
    """Return the port of every listener, by name: the one that it had, or a free one.

    Those that are `listening` keep theirs, and a running store stays without a metrics port.

    Stores and the Machines service keep theirs in any case: others know them by it.
    Nodes listen where kubelets do, if nobody else does at their addresses.
    """
    found, assigned = {}, {spec.api_port, *spec.ports.values()}
    for name in listeners(spec):
        had = spec.ports.get(name, 0)
        if not had and name in listening and name.endswith(METRICS_SUFFIX):
            continue
        is_fixed = name.startswith(("store-", MACHINE)) and not name.endswith(METRICS_SUFFIX)
        is_kept = had and (name in listening or is_fixed or is_free(had))
        usual = WELL_KNOWN.get(name, 0) if spec.machine else 0
        if not is_kept:
            had = usual if usual and is_free(usual, spec.api_address) else free_port(assigned)
        found[name] = had
    for number in range(1, spec.nodes + 1):
        name = f"node-{number}"
        if name in listening:
            continue
        if is_free(KUBELET_PORT, spec.node_ip(number)):
            found[name] = KUBELET_PORT
        elif found[name] == KUBELET_PORT:
            found[name] = free_port(assigned)
    return {**spec.ports, **found}


def without_store_metrics(ports: Mapping[str, int]) -> dict[str, int]:
    """Return the ports, except the store members' metrics ports."""
    return {name: port for name, port in ports.items() if not name.endswith(METRICS_SUFFIX)}


def free_port(assigned: Collection[int] = ()) -> int:
    """Return a port of ours that is not `assigned`, and that nobody on this machine listens on now.

    A process is not told the same one twice, so it may ask for several before it uses the first.
    Raises LookupError when none is free.
    """
    for port in islice(_way_through_ours(), len(OUR_PORTS)):
        if port in assigned:
            continue
        with socket.socket() as probe:
            try:
                probe.bind(("", port))
            except OSError:
                continue
            return port
    raise LookupError(f"all ports from {OUR_PORTS.start} to {OUR_PORTS.stop} are taken")


def claim(port: int, host: str) -> socket.socket | None:
    """Keep a port for who holds the socket, before anything listens there; None: somebody has it.

    So clusters that start at the same moment do not take the same one for free.
    """
    holder = socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM)
    try:
        holder.bind(f"\0pybernetes-port-{port}")
    except OSError:
        holder.close()
        return None
    if is_free(port, host):
        return holder
    holder.close()
    return None


def is_free(port: int, host: str = "127.0.0.1", *, is_udp: bool = False) -> bool:
    """Say whether nobody listens on a port of an address, which need not be there yet."""
    with socket.socket(type=socket.SOCK_DGRAM if is_udp else socket.SOCK_STREAM) as probe:
        probe.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, not is_udp)
        probe.setsockopt(socket.IPPROTO_IP, IP_FREEBIND, 1)
        try:
            probe.bind((host, port))
        except OSError:
            return False
        return True


@cache
def _way_through_ours() -> Iterator[int]:
    """Return our ports, endlessly, in an order of this process's own.

    Processes that walked in the same order would, once they met, keep choosing the same ports.
    """
    lent_from = int(LENT_PORTS.read_text().split()[0])
    # Where the kernel lends nearly all ports, any is as good as another.
    ours = range(OUR_PORTS.start, min(OUR_PORTS.stop, lent_from)) or OUR_PORTS
    # A port is unprotected until its service listens, so pytest-xdist workers get disjoint shares.
    worker = os.environ.get("PYTEST_XDIST_WORKER", "").removeprefix("gw")
    if worker.isdecimal():
        ours = ours[int(worker) % XDIST_SHARES :: XDIST_SHARES] or ours
    rng = random.SystemRandom()
    step = next(it for it in count(rng.randrange(len(ours))) if math.gcd(it, len(ours)) == 1)
    return (ours[index % len(ours)] for index in count(rng.randrange(len(ours)), step))
