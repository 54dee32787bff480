"""Delivers packets for a Service's port to the proxy, though the address is not the host's.

Making the address local would let any user who can create a Service cut the host off from it, and
have the host answer ARP for it. A policy routing rule takes only the Service's port, as
kube-proxy's rules do:

    ip rule add to ADDRESS ipproto tcp dport PORT lookup TABLE
    ip route add local default dev lo src FIRST_SERVICE_IP table TABLE

TABLE is the cluster's Service network as a number, which also identifies the rules after a crash.
"""

import errno
import socket
import struct
from contextlib import suppress
from ipaddress import IPv4Network
from typing import Final

from pybernetes.linux import netlink
from pybernetes.linux.fib_rules import (
    FRA_DPORT_RANGE,
    FRA_DST,
    FRA_IP_PROTO,
    FRA_PRIORITY,
    FRA_TABLE,
    RTM_DELRULE,
    RTM_NEWRULE,
    list_rules,
    rule_header,
)
from pybernetes.linux.netlink import RTA_TABLE, RTMSG, Netlink, RouteHeader
from pybernetes.linux.netlink_messages import (
    CREATE_EXCLUSIVE,
    NLM_F_CREATE,
    NLM_F_REPLACE,
    attribute,
    attributes_in,
    number_attribute,
    number_in,
)

from ..core.table import TCP, UDP, Front

RULES_MAX: Final = 1_024
"""Maximum number of rules: the kernel scans them linearly on every route lookup."""
PRIORITY: Final = 100
"""The rule priority: after the local routing table, and before the rules of VPNs."""

PORT_RANGE: Final = struct.Struct("=HH")
IP_PROTOCOLS: Final = {TCP: bytes([socket.IPPROTO_TCP]), UDP: bytes([socket.IPPROTO_UDP])}


class PortRules:
    """The rules of one cluster. All methods block briefly, and raise OSError."""

    def __init__(self, services: IPv4Network) -> None:
        self._service_cidr = services
        self._table_id = int(services.network_address)
        self._fronts: set[Front] = set()

    def __contains__(self, front: Front) -> bool:
        return front in self._fronts

    def add(self, front: Front, listener: socket.socket) -> None:
        """Route a frontend's packets to the socket that is bound to it."""
        if len(self._fronts) >= RULES_MAX:
            raise OSError(errno.ENOSPC, f"{RULES_MAX} ports are intercepted already")
        # IP_TRANSPARENT lets the socket use an address that is not the host's.
        listener.setsockopt(socket.IPPROTO_IP, socket.IP_TRANSPARENT, 1)
        with Netlink() as kernel:
            self._install(kernel, front)
        self._fronts.add(front)

    def restore(self) -> None:
        """Reinstall rules that another program, such as systemd-networkd, has deleted."""
        with Netlink() as kernel:
            for front in self._fronts - self._installed_fronts(kernel):
                self._install(kernel, front)

    def discard(self, front: Front) -> None:
        """Undo `add`, if it was called."""
        if front in self._fronts:
            self._fronts.remove(front)
            with Netlink() as kernel, suppress(FileNotFoundError):
                kernel.change(RTM_DELRULE, 0, self._encode_rule(front))

    def sweep(self) -> None:
        """Remove stale rules left by an earlier process."""
        with Netlink() as kernel:
            for front in self._installed_fronts(kernel) - self._fronts:
                kernel.change(RTM_DELRULE, 0, self._encode_rule(front))
            if not self._fronts and self._has_route(kernel):
                kernel.change(netlink.RTM_DELROUTE, 0, self._encode_route(kernel))

    def _install(self, kernel: Netlink, front: Front) -> None:
        flags = NLM_F_CREATE | NLM_F_REPLACE
        kernel.change(netlink.RTM_NEWROUTE, flags, self._encode_route(kernel))
        with suppress(FileExistsError):
            kernel.change(RTM_NEWRULE, CREATE_EXCLUSIVE, self._encode_rule(front))

    def _has_route(self, kernel: Netlink) -> bool:
        routes = (
            attributes_in(message[RTMSG.size :]) for message in kernel.dump(netlink.RTM_GETROUTE)
        )
        return any(number_in(route, RTA_TABLE) == self._table_id for route in routes)

    def _installed_fronts(self, kernel: Netlink) -> set[Front]:
        protocols = {number: name for name, number in IP_PROTOCOLS.items()}
        fronts = set()
        for rule in list_rules(kernel):
            protocol = protocols.get(rule.get(FRA_IP_PROTO, b""))
            if protocol and number_in(rule, FRA_TABLE) == self._table_id:
                port, _ = PORT_RANGE.unpack(rule[FRA_DPORT_RANGE])
                fronts.add(Front(socket.inet_ntoa(rule[FRA_DST]), port, protocol))
        return fronts

    def _encode_rule(self, front: Front) -> bytes:
        return (
            rule_header(destination_bits=32)
            + attribute(FRA_DST, socket.inet_aton(front.address))
            + attribute(FRA_IP_PROTO, IP_PROTOCOLS[front.protocol])
            + attribute(FRA_DPORT_RANGE, PORT_RANGE.pack(front.port, front.port))
            + number_attribute(FRA_PRIORITY, PRIORITY)
            + number_attribute(FRA_TABLE, self._table_id)
        )

    def _encode_route(self, kernel: Netlink) -> bytes:
        """Encode the table's only route, which delivers every packet locally."""
        header = RouteHeader(
            table=0,  # our ID does not fit this byte, and follows as an attribute
            protocol=netlink.RTPROT_OURS,
            scope=netlink.RT_SCOPE_HOST,
            route_type=netlink.RTN_LOCAL,
        )
        return (
            header.pack()
            + number_attribute(netlink.RTA_OIF, kernel.index("lo") or 0)
            + number_attribute(RTA_TABLE, self._table_id)
            + attribute(netlink.RTA_PREFSRC, self._service_cidr[1].packed)
        )
