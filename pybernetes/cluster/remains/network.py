"""A root cluster's bridge with its ports, and the routes and firewall rules of its proxy.

A rootless cluster has all of that in the namespace of its holder, with which it ends.
"""

import os
import socket
import time
from collections.abc import Iterator
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import Final

from pybernetes.linux import network_claims
from pybernetes.linux.network_claims import Claim, Purpose

from .. import networks
from ..spec import ClusterSpec
from .remain import Remain

EXIT_WAIT_S: Final = 1.0
"""How long a killed process may still hold its sockets after it has lost its title."""
POLL_INTERVAL_S: Final = 0.02


def find(spec: ClusterSpec) -> Iterator[Remain]:
    """Yield the bridge and the claims."""
    if _has_link(spec.bridge):
        yield Remain(f"link {spec.bridge}", partial(_remove_bridge, spec.bridge))
    # The claim of isolation is last, because it tells how to remove the rules of the pods.
    claims = sorted(_claims(spec))
    is_isolated = any(claim.purpose == Purpose.ISOLATION for claim in claims)
    for claim in claims:
        kind = "firewall table" if claim.purpose == Purpose.ISOLATION else "routes and rules"
        removal = partial(_remove_claimed, claim, spec.bridge, is_isolated=is_isolated)
        needs_isolation_claim = claim.purpose == Purpose.PODS
        yield Remain(f"{kind} for {claim.network}", removal, needs_later_ones=needs_isolation_claim)


def has_own(spec: ClusterSpec, *, is_supervised: bool) -> bool:
    """Return whether a bridge or a claim has the cluster's name, and is not a twin's.

    A twin in this network namespace has the same names. Its processes may be invisible, but not its
    control socket. That socket is the cluster's own if its supervisor runs (`is_supervised`).
    """
    if os.geteuid() != 0 or not (_has_link(spec.bridge) or _claims(spec)):
        return False
    return is_supervised or not _is_bound_by_another(spec.control_address)


def _claims(spec: ClusterSpec) -> list[Claim]:
    return network_claims.of(spec.data_dir / "proxy")


def _has_link(name: str) -> bool:
    try:
        socket.if_nametoindex(name)
    except OSError:
        return False
    return True


def _remove_bridge(name: str) -> None:
    from pybernetes.services.nodeagent.runtime.process import network
    from pybernetes.services.proxy.firewall.host_firewall import remove_unused_iptables

    network.remove_bridge_and_ports(name)
    remove_unused_iptables()


def _remove_claimed(claim: Claim, bridge: str, *, is_isolated: bool) -> None:
    from pybernetes.services.proxy import cleanup

    # A cluster that has reserved the range takes its routes and rules over, even if it is of a
    # release that makes no claims.
    reservation = networks.reservation_address(str(claim.network))
    if claim.purpose == Purpose.ISOLATION or not _is_bound_by_another(reservation):
        cleanup.remove_claimed(claim, local_bridge=bridge if is_isolated else "")
    _remove_bridge(bridge)  # its iptables rule is still there if another program has deleted it
    network_claims.release(claim)


def _is_bound_by_another(address: str) -> bool:
    """Return whether an abstract socket exists that this process does not have open.

    Binding it as a test could make a starting cluster fail, and connecting would not tell whose it
    is.
    """
    until_s = time.monotonic() + EXIT_WAIT_S
    while (sockets := _sockets_at(address)) and not sockets & _own_descriptors():
        if time.monotonic() > until_s:
            return True
        time.sleep(POLL_INTERVAL_S)  # the kernel does not announce that a name is free
    return False


def _sockets_at(address: str) -> set[str]:
    """Return the sockets that have an abstract address, as /proc/PID/fd shows them."""
    line_end = os.fsencode(" @" + address.removeprefix("\0"))
    sockets = set()
    for line in Path("/proc/thread-self/net/unix").read_bytes().split(b"\n"):
        if line.endswith(line_end):
            inode = line.removesuffix(line_end).split()[-1]
            sockets.add(f"socket:[{os.fsdecode(inode)}]")
    return sockets


def _own_descriptors() -> set[str]:
    targets = set()
    for number in os.listdir("/proc/self/fd"):
        with suppress(FileNotFoundError):  # such as the descriptor of that listing
            targets.add(os.readlink(f"/proc/self/fd/{number}"))
    return targets
