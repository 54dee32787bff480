"""Allocates separate networks to clusters that run on one machine at the same time.

A network is reserved by an abstract socket of its name: the kernel knows these by network
namespace, as it does routes, and lets go of them when the supervisor dies.
"""

import ipaddress
import socket
from collections.abc import Collection, Iterator, Mapping
from dataclasses import replace
from pathlib import Path
from typing import Any

from pybernetes.component.netlink import Netlink

from .spec import ClusterError, ClusterSpec

FLAGS = {"pod_cidr": "--pod-cidr", "service_cidr": "--service-cidr"}

SPECIAL = ("0.0.0.0/8", "169.254.0.0/16", "224.0.0.0/3")
"""Unspecified, link-local, multicast and reserved addresses."""

PODS_FIRST, SERVICES_FIRST = 244, 96
"""Second bytes of Kubernetes' usual networks. Further clusters go down from the one, up from the
other, until they meet."""


def choose(
    spec: ClusterSpec,
    given: Collection[str],
    kept: Collection[str],
    last_used: Mapping[str, float] | None = None,
) -> tuple[ClusterSpec, list[socket.socket]]:
    """Give a new cluster networks that nobody has; return them with what reserves them.

    Those `given` by flags stay as they are; `kept` belong to named clusters that are down. Those
    of other clusters are taken last, the least recently used first. Raises ClusterError when
    another cluster has what was given, or none is left.
    """
    missing = [name for name in FLAGS if name not in given]
    held = [reserve(name, getattr(spec, name)) for name in FLAGS if name in given]
    taken = [network for _, network in routed_networks()]
    taken += [ipaddress.IPv4Network(cidr) for cidr in kept]
    if spec.privileged:
        with Netlink() as routes:
            taken += [network for network, owner in routes.local_networks() if owner]
    used = last_used or {}
    for candidate in sorted(_candidates(spec), key=lambda each: used.get(each["pod_cidr"], 0.0)):
        chosen: dict[str, Any] = {name: candidate[name] for name in missing}
        networks = [ipaddress.IPv4Network(cidr) for cidr in chosen.values()]
        if any(one.overlaps(other) for one in networks for other in taken):
            continue
        try:
            return replace(spec, **chosen), held + [reserve(*each) for each in chosen.items()]
        except ClusterError:
            continue  # somebody was faster
    raise ClusterError("no free pod or Service CIDR is left; set --pod-cidr")


def _candidates(spec: ClusterSpec) -> Iterator[dict[str, str]]:
    first = 10 if spec.privileged else 127
    for number in range((PODS_FIRST - SERVICES_FIRST) // 2):
        yield {
            "pod_cidr": f"{first}.{PODS_FIRST - number}.0.0/16",
            "service_cidr": f"{first}.{SERVICES_FIRST + number}.0.0/16",
        }


def reserve(name: str, cidr: str) -> socket.socket:
    """Keep a network, a field of ClusterSpec, for who holds the socket. Raises ClusterError."""
    reservation = socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM)
    try:
        reservation.bind(f"\0pybernetes-network-{cidr}")
    except OSError as error:
        reservation.close()
        raise ClusterError(
            f"{FLAGS[name]}: {cidr} belongs to another running cluster (see `pybernetes list`):"
            " stop that cluster, or create a new one with a different CIDR"
        ) from error
    return reservation


def load_balancer_problems(spec: ClusterSpec) -> list[str]:
    """Return why this machine cannot take all addresses of the load balancer range as its own."""
    services = ipaddress.IPv4Network(spec.service_cidr)
    pool = ipaddress.IPv4Network(spec.load_balancer_range or services)
    if pool.subnet_of(services):
        return []
    if not spec.privileged:
        return [f"without root, {pool} must be within the Service range {services}"]
    taken = {ipaddress.IPv4Network(each): "special addresses" for each in SPECIAL}
    with Netlink() as routes:
        for network, owner in routes.local_networks():
            if owner != int(services.network_address):
                taken[network] = "this machine or another cluster"
    for line in Path("/proc/net/route").read_text().splitlines()[1:]:
        taken.setdefault(ipaddress.IPv4Network(_reverse(line.split()[2])), "a gateway")
    taken |= {services: "Services", ipaddress.IPv4Network(spec.pod_cidr): "pods"}
    overlaps = [f"{pool} overlaps {each} ({taken[each]})" for each in taken if pool.overlaps(each)]
    return overlaps[:1]


def routed_networks() -> list[tuple[str, ipaddress.IPv4Network]]:
    """Return the networks this machine has routes to, default routes left out, by interface."""
    routed = []
    for line in Path("/proc/net/route").read_text().splitlines()[1:]:
        interface, destination, _, _, _, _, _, mask = line.split()[:8]
        network = ipaddress.IPv4Network((_reverse(destination), str(_reverse(mask))))
        if network.prefixlen > 0:
            routed.append((interface, network))
    return routed


def _reverse(text: str) -> ipaddress.IPv4Address:
    """Return an address from the kernel's little-endian hexadecimal."""
    return ipaddress.IPv4Address(int.from_bytes(bytes.fromhex(text), "little"))
