"""Finds the host's firewall rules and routes that block a cluster's traffic.

The commands `pybernetes up`, `why` and `doctor` show them.
"""

import json
import re
import socket
from contextlib import suppress
from ipaddress import IPv4Network
from pathlib import Path

from pybernetes.linux.files import read_host_text
from pybernetes.linux.netlink import Netlink
from pybernetes.machinery.host_restrictions import FIREWALL_REPORT, Restriction

from . import data_dirs, networks
from .spec import ClusterSpec

UFW_SETTINGS = Path("/etc/ufw/ufw.conf")
SYSTEMD_UNITS = Path("/run/systemd/units")


def firewall_restrictions(spec: ClusterSpec) -> list[Restriction]:
    """Return the firewall restrictions that a running cluster's proxy cannot lift."""
    try:
        report = (spec.data_dir / "proxy" / FIREWALL_REPORT).read_text()
    except FileNotFoundError:
        return []
    return [Restriction(*fields) for fields in json.loads(report or "[]")]


def firewalls() -> list[str]:
    """Return the names of the active firewalls.

    Root reads the kernel's rules. Other users can only detect firewalld, nftables and ufw, from
    systemd's links for running services and from ufw's settings.
    """
    from pybernetes.services.proxy.firewall import host_firewall

    with suppress(OSError):  # only root may list rules
        return host_firewall.active()
    names = [
        name
        for name in ("firewalld", "nftables")
        if (SYSTEMD_UNITS / f"invocation:{name}.service").is_symlink()
    ]
    with suppress(OSError):  # not installed
        if re.search(r"(?mi)^ENABLED=\W?yes", read_host_text(UFW_SETTINGS)):
            names.append("ufw")
    return names


def route_restrictions(spec: ClusterSpec) -> list[Restriction]:
    """Return the routes and routing rules that divert traffic from a cluster's CIDRs."""
    if not spec.privileged:  # a rootless cluster's CIDRs are in 127/8
        return []
    restrictions = [
        Restriction(
            f"{network} on interface {interface} overlaps the cluster's {flag}",
            f"disconnect {interface}, or delete the cluster with `pybernetes down --purge`: a new"
            " one gets free CIDRs",
        )
        for flag, network, interface in networks.conflicts(spec)
    ]
    with Netlink() as kernel:
        bridge_index = kernel.index(spec.bridge)
        if restrictions or bridge_index is None:
            return restrictions
        # No route overlaps, but a rule may still divert packets. Ask the kernel through which
        # interface it would send a packet to the first pod address of node 1.
        try:
            pod_address = IPv4Network(spec.node_cidr(1))[2]
            interface_index = kernel.link_to(pod_address)
            if interface_index == bridge_index:
                return []
            outcome = f"go to interface {socket.if_indextoname(interface_index)}"
        except OSError as error:
            outcome = f"are refused ({error.strerror})"
    cause = f"packets for pods {outcome} because of a routing rule (see `ip rule`)"
    # Priority 0, because the proxy's own rules of this kind go no lower than 1.
    commands = [
        f"sudo ip rule add to {spec.pod_cidr} lookup {table} priority 0"
        for table in ("local", "main")
    ]
    fix = " && ".join(commands)
    return [Restriction(cause, fix)]


def free_cidrs(*, privileged: bool) -> tuple[str, str]:
    """Return the pod and Service CIDRs that a new cluster would get. Raises ClusterError."""
    new = ClusterSpec(Path(), privileged=privileged)
    spec, reservations = networks.choose(
        new,
        explicit_fields=(),
        excluded=data_dirs.cidrs_taken(),
        last_used=data_dirs.networks_last_used(),
    )
    # `choose` has reserved the CIDRs by holding sockets, but no cluster is created here.
    for reservation in reservations:
        reservation.close()
    return spec.pod_cidr, spec.service_cidr
