"""Allocates separate networks to clusters that run on one machine at the same time.

A CIDR is reserved by an abstract socket named after it. Like routes, these sockets are scoped to
the network namespace, and the kernel releases them when the supervisor dies.
"""

import ipaddress
import socket
import sys
from collections.abc import Collection, Iterator, Mapping
from contextlib import ExitStack, suppress
from dataclasses import replace
from pathlib import Path
from typing import Any

from pybernetes.formats import resolv_conf
from pybernetes.linux.files import read_host_text
from pybernetes.linux.high_ports import on_loopback
from pybernetes.linux.netlink import RT_TABLE_MAIN, Netlink

from .spec import ClusterError, ClusterSpec

FLAGS = {"pod_cidr": "--pod-cidr", "service_cidr": "--service-cidr"}

SPECIAL_CIDRS = ("0.0.0.0/8", "169.254.0.0/16", "224.0.0.0/3")
"""Unspecified, link-local, multicast and reserved addresses."""

PREFIX_BITS = 16
POD_SECOND_BYTE = 244
SERVICE_SECOND_BYTE = 96
"""The second bytes of Kubernetes' default CIDRs.

Further clusters count down for pods and up for Services, until the two meet.
"""
FALLBACK_PREFIXES = (
    *((f"172.{number + 1}", f"172.{number}") for number in range(28, 18, -2)),
    ("198.19", "198.18"),
)
"""Fallback pairs of a pod prefix and a Service prefix, for a host that routes 10.0.0.0/8.

They count down from (172.29, 172.28) to (172.21, 172.20), because Docker allocates upwards from
172.17. The last pair is reserved for benchmarks (RFC 2544).
"""
RESOLV_CONFS = (Path("/etc/resolv.conf"), Path("/run/systemd/resolve/resolv.conf"))


def choose(
    spec: ClusterSpec,
    explicit_fields: Collection[str],
    excluded: Collection[str],
    last_used: Mapping[str, float] | None = None,
) -> tuple[ClusterSpec, list[socket.socket]]:
    """Choose free CIDRs for a new cluster; return the spec and the reservation sockets.

    The spec's fields in `explicit_fields` were set by flags, and keep their values. `excluded` are
    the CIDRs of named clusters, which may be down. `last_used` says when pod CIDRs were last used:
    unused ones are preferred, and then the least recently used.

    Raises ClusterError if another cluster has an explicit CIDR, or if no CIDR is left.
    """
    if "service_cidr" in explicit_fields:
        _require_routable_services(spec)
    reservations = reserve_all(spec, [name for name in FLAGS if name in explicit_fields])
    has_private_range = spec.privileged or _wants_private_cluster_ips(spec)
    in_use, routed = _host_networks() if has_private_range else ([], [])
    # The host's routes within 127/8 are no obstacle: all of it is local anyway.
    routed = [network for network in routed if not network.is_loopback]
    explicit_cidrs = [cidr_on_host(spec, name) for name in FLAGS if name in explicit_fields]
    in_use += map(ipaddress.IPv4Network, (*excluded, *explicit_cidrs))
    candidates = _candidate_cidrs(spec, explicit_fields, last_used or {})
    # First avoid all of the host's routes. If that fails, allow a /16 within a broader route, which
    # works because the longer prefix wins.
    narrow_routes = [network for network in routed if network.prefixlen >= PREFIX_BITS]
    for avoided in (in_use + routed, in_use + narrow_routes):
        for cidrs in candidates:
            chosen = replace(spec, **cidrs)
            cidrs_on_host = [cidr_on_host(chosen, name) for name in cidrs]
            networks = map(ipaddress.IPv4Network, {*cidrs.values(), *cidrs_on_host})
            if any(network.overlaps(other) for network in networks for other in avoided):
                continue
            with suppress(ClusterError):  # reserved by another cluster
                return chosen, reservations + reserve_all(chosen, cidrs)
    raise ClusterError("no free pod or Service CIDR is left; set --pod-cidr and --service-cidr")


def _require_routable_services(spec: ClusterSpec) -> None:
    """Raise ClusterError for a Service range that only root could route on the host's network."""
    is_on_host_network = spec.runtime != "fake" and not spec.has_rootless_network
    if is_on_host_network and not spec.privileged and not spec.service_cidr.startswith("127."):
        raise ClusterError(
            f"--service-cidr: Invalid value: {spec.service_cidr!r}: without root, pods on the"
            " host's network reach only a Service range within 127.0.0.0/8"
        )


def _wants_private_cluster_ips(spec: ClusterSpec) -> bool:
    """Return whether a new rootless cluster gets a Service range outside 127/8."""
    return spec.strict and spec.has_rootless_network


def cidr_on_host(spec: ClusterSpec, name: str) -> str:
    """Return the range that one of the CIDR fields occupies on the host."""
    return spec.host_service_cidr if name == "service_cidr" else spec.pod_cidr


def _candidate_cidrs(
    spec: ClusterSpec, explicit_fields: Collection[str], last_used: Mapping[str, float]
) -> list[dict[str, Any]]:
    """Return the possible values for those CIDR fields that no flag has set, the best first."""
    prefixes = _candidate_prefixes(spec)
    candidates = [_cidr_fields(pods, services) for pods, services in prefixes]
    never_used = 0.0  # sorts before every timestamp
    candidates.sort(key=lambda cidrs: last_used.get(cidrs["pod_cidr"], never_used))
    if spec.privileged:
        candidates += [_cidr_fields(pods, services) for pods, services in FALLBACK_PREFIXES]
    elif _wants_private_cluster_ips(spec):
        candidates += [
            _cidr_fields(on_loopback(pods), services) for pods, services in FALLBACK_PREFIXES
        ]
    return [
        {name: cidr for name, cidr in cidrs.items() if name not in explicit_fields}
        for cidrs in candidates
    ]


def _cidr_fields(pod_prefix: str, service_prefix: str) -> dict[str, str]:
    return {"pod_cidr": f"{pod_prefix}.0.0/16", "service_cidr": f"{service_prefix}.0.0/16"}


def _candidate_prefixes(spec: ClusterSpec) -> Iterator[tuple[str, str]]:
    """Yield the first two bytes of pod and Service networks: (10.244, 10.96), (10.243, 10.97), etc.

    A cluster without root uses loopback ranges instead, starting with (127.244, 127.96). If it is
    strict, only the pod network is one.
    """
    pod_byte = 10 if spec.privileged else 127
    service_byte = 10 if _wants_private_cluster_ips(spec) else pod_byte
    for number in range((POD_SECOND_BYTE - SERVICE_SECOND_BYTE) // 2):
        yield (
            f"{pod_byte}.{POD_SECOND_BYTE - number}",
            f"{service_byte}.{SERVICE_SECOND_BYTE + number}",
        )


def private_pod_cidr(spec: ClusterSpec) -> str:
    """Return the range of a rootless cluster's pods in their own network namespace.

    Its `pod_cidr` is a loopback range such as 127.244.0.0/16, but many programs do not accept such
    an address as their own. So pods get 10.244.0.0/16 or, if that would hide a network of the host,
    another range. It needs no reservation, since only this cluster sees it.
    """
    if spec.has_own_pod_cidr or not spec.pod_cidr.endswith(f"/{PREFIX_BITS}"):
        return spec.pod_cidr
    in_use, routed = _host_networks()
    second_byte = spec.pod_cidr.split(".")[1]
    prefix_pairs = (*_candidate_prefixes(replace(spec, privileged=True)), *FALLBACK_PREFIXES)
    prefixes = [f"10.{second_byte}", *(pods for pods, _ in prefix_pairs)]
    candidates = [ipaddress.IPv4Network(f"{prefix}.0.0/{PREFIX_BITS}") for prefix in prefixes]
    avoided = [*in_use, *routed, ipaddress.IPv4Network(spec.service_cidr)]
    free = (network for network in candidates if not any(map(network.overlaps, avoided)))
    return str(next(free, candidates[0]))


def refuse_unreachable_services(saved: ClusterSpec, spec: ClusterSpec) -> None:
    """Raise ClusterError if `spec` takes the pods out of the network that has their ClusterIPs."""
    if saved.has_private_cluster_ips and not spec.has_rootless_network:
        raise ClusterError(
            "--rootless-network: Invalid value: host: pods on the host's network cannot reach this"
            f" cluster's Service range {saved.service_cidr}; create another with --name"
        )


def _host_networks() -> tuple[list[ipaddress.IPv4Network], list[ipaddress.IPv4Network]]:
    """Return the addresses that the host depends on, and the networks that it routes.

    The first list has the host's own addresses, its DNS servers and its gateways. It also has the
    ranges that clusters route to the host itself; such a route names its cluster as `owner`.
    """
    with Netlink() as kernel:
        in_use = [
            network
            for network, owner in kernel.local_networks()
            if owner or network.num_addresses == 1
        ]
        routed = [route.network for route in kernel.specific_routes()]
    for path in RESOLV_CONFS:
        with suppress(OSError):  # most hosts have only the first
            for server in resolv_conf.parse(read_host_text(path)).servers:
                with suppress(ValueError):  # IPv6, or no address
                    in_use.append(ipaddress.IPv4Network(ipaddress.IPv4Address(server)))
    in_use += [ipaddress.IPv4Network(gateway) for gateway, _ in _gateways()]
    return in_use, routed


def conflicts(spec: ClusterSpec) -> Iterator[tuple[str, ipaddress.IPv4Network, str]]:
    """Yield the flag, network and interface of each foreign route within a cluster's CIDRs.

    Broader routes do no harm. Only the main routing table is checked, because the Service proxy's
    routing rule takes precedence over other tables.
    """
    with Netlink() as kernel:
        bridge_index = kernel.index(spec.bridge)
        # Skip the routes that Pybernetes has added to other machines (`is_ours`). If they belong to
        # another cluster, that cluster's bridge is reported instead.
        routes = [route for route in kernel.specific_routes() if route.table == RT_TABLE_MAIN]
        used_networks = [(route.link, route.network) for route in routes if not route.is_ours]
        # The route of a broad subnet is harmless, but the host's own address in it can conflict.
        used_networks += [
            (link, ipaddress.IPv4Network(address.ip))
            for link, address in kernel.all_addresses()
            if address.network.prefixlen < PREFIX_BITS
        ]
    for name, flag in FLAGS.items():
        cidr = ipaddress.IPv4Network(getattr(spec, name))
        for link, network in used_networks:
            if link != bridge_index and network.subnet_of(cidr) and not cidr.is_loopback:
                yield flag, network, socket.if_indextoname(link) if link else "none"


def reserve_all(spec: ClusterSpec, names: Collection[str] = FLAGS) -> list[socket.socket]:
    """Reserve the CIDRs of these fields, if they carry traffic. Raises ClusterError."""
    if spec.is_loopback_only:
        return []
    with ExitStack() as on_failure:
        reservations = [
            on_failure.enter_context(reserve(name, cidr_on_host(spec, name))) for name in names
        ]
        on_failure.pop_all()
    return reservations


def are_taken(spec: ClusterSpec) -> bool:
    """Return whether a running cluster, such as a copy of this one, holds `spec.service_cidr`."""
    try:
        for reservation in reserve_all(spec, ["service_cidr"]):
            reservation.close()
    except ClusterError:
        return True
    return False


def reservation_address(cidr: str) -> str:
    """Return the abstract socket that reserves a CIDR."""
    return f"\0pybernetes-network-{cidr}"


def reserve(name: str, cidr: str) -> socket.socket:
    """Reserve the CIDR of a ClusterSpec field until the socket is closed. Raises ClusterError."""
    reservation = socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM)
    try:
        reservation.bind(reservation_address(cidr))
    except OSError as error:
        reservation.close()
        raise ClusterError(
            f"{FLAGS[name]}: {cidr} belongs to another running cluster (see `pybernetes list`):"
            " stop that cluster, or create a new one with a different CIDR"
        ) from error
    return reservation


def load_balancer_problems(spec: ClusterSpec) -> list[str]:
    """Return why this machine cannot take all addresses of the load balancer range as its own."""
    service_range = ipaddress.IPv4Network(spec.host_service_cidr)
    pool = ipaddress.IPv4Network(spec.load_balancer_range or service_range)
    if pool.subnet_of(service_range):
        return []
    if not spec.privileged:
        return [f"without root, {pool} must be within the Service range {service_range}"]
    used_networks = {ipaddress.IPv4Network(cidr): "special addresses" for cidr in SPECIAL_CIDRS}
    with Netlink() as kernel:
        for network, owner in kernel.local_networks():
            # A cluster marks the local routes that it owns with the address of its Service network.
            is_own_route = owner == int(service_range.network_address)
            if not is_own_route:
                used_networks[network] = "this machine or another cluster"
    for gateway, _ in _gateways():
        used_networks.setdefault(ipaddress.IPv4Network(gateway), "a gateway")
    used_networks |= {service_range: "Services", ipaddress.IPv4Network(spec.pod_cidr): "pods"}
    for network, used_by in used_networks.items():
        if pool.overlaps(network):
            return [f"{pool} overlaps {network} ({used_by})"]
    return []


def address_towards(host: str) -> str:
    """Return the address from which this machine reaches a host. Sends nothing. Raises OSError."""
    with socket.socket(type=socket.SOCK_DGRAM) as probe:
        probe.connect((host, 1))
        return str(probe.getsockname()[0])


def default_address() -> str:
    """Return this machine's address on its default route. Raises ClusterError."""
    for gateway, is_default in _gateways():
        if is_default and not gateway.is_unspecified:
            return address_towards(str(gateway))
    raise ClusterError("--api-address: Required value: this machine has no default gateway")


def _gateways() -> Iterator[tuple[ipaddress.IPv4Address, bool]]:
    """Yield each route's gateway (0.0.0.0 if it has none), and whether it is a default route."""
    # The table is split as bytes, because the name of an interface need not be text.
    lines = Path("/proc/thread-self/net/route").read_bytes().splitlines()
    for route in lines[1:]:  # without any route, even the header may be missing
        _, destination, gateway, *_ = route.split()
        address = ipaddress.IPv4Address(int(gateway, 16).to_bytes(4, sys.byteorder))
        is_default = int(destination, 16) == 0
        yield address, is_default
