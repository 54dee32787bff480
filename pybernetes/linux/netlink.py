"""A netlink client for IPv4 links, addresses and routes.

Covers only the rtnetlink subset that the node agent and the proxy need; a full library would cost
each process 80 ms and 10 MiB. All calls block, for microseconds. A link is a network interface.

A route may have an `owner`: a number by which its creator finds it again after a crash. It is
stored as the route's metric (RTA_PRIORITY).

Source: linux/rtnetlink.h, if_link.h, if_addr.h, veth.h, and rtnetlink(7).
"""

import errno
import os
import socket
import struct
import sys
from collections.abc import Mapping
from ipaddress import IPv4Address, IPv4Interface, IPv4Network
from typing import Final, NamedTuple, Self

from .netlink_messages import (
    CREATE_EXCLUSIVE,
    NLM_F_ACK,
    NLM_F_CREATE,
    NLM_F_DUMP,
    NLM_F_REPLACE,
    NLM_F_REQUEST,
    NLMSG_DONE,
    NLMSG_ERROR,
    NLMSGERR,
    NLMSGHDR,
    RESPONSE_BYTES_MAX,
    attribute,
    attributes_in,
    messages_in,
    number_attribute,
    number_in,
    text_attribute,
)

# Message types
RTM_NEWLINK = 16
RTM_DELLINK = 17
RTM_GETLINK = 18
RTM_NEWADDR = 20
RTM_DELADDR = 21
RTM_GETADDR = 22
RTM_NEWROUTE = 24
RTM_DELROUTE = 25
RTM_GETROUTE = 26

# Attributes
IFLA_ADDRESS = 1
IFLA_IFNAME = 3
IFLA_MASTER = 10
IFLA_LINKINFO = 18
IFLA_NET_NS_FD = 28
IFLA_MTU = 4
IFLA_INFO_KIND = 1
IFLA_INFO_DATA = 2
IFLA_AF_SPEC = 26
IFLA_INET6_ADDR_GEN_MODE = 8
IN6_ADDR_GEN_MODE_NONE = b"\1"
VETH_INFO_PEER = 1
IFLA_BR_NF_CALL_IPTABLES = 36
IFA_ADDRESS = 1
IFA_LOCAL = 2
RTA_DST = 1
RTA_OIF = 4
RTA_GATEWAY = 5
RTA_PRIORITY = 6
RTA_PREFSRC = 7
RTA_METRICS = 8
RTAX_MTU = 2
RTA_TABLE = 15

# Values in the headers of links and routes
IFF_UP = 1
RTNH_F_ONLINK = 4
RTPROT_KERNEL = 2
RT_TABLE_MAIN = 254
RT_TABLE_LOCAL = 255
RTPROT_STATIC = 4
RTPROT_OURS = 112
"""The protocol that marks our routes; it is unassigned in /etc/iproute2/rt_protos."""
RT_SCOPE_UNIVERSE = 0
RT_SCOPE_LINK = 253
RT_SCOPE_HOST = 254
RTN_UNICAST = 1
RTN_LOCAL = 2
RTN_BROADCAST = 3
RTN_BLACKHOLE = 6
RTN_THROW = 9
NO_OWNER: Final = 0
PREFIX_BITS_MIN: Final = 8
"""`specific_routes` treats a route with a shorter prefix as a default route.

VPNs split the default route into such parts: 0.0.0.0/1 and 128.0.0.0/1.
"""

IFINFOMSG: Final = struct.Struct("=BxHiII")
"""Family, type, index, flags, which of the flags to change."""
IFADDRMSG: Final = struct.Struct("=BBBBI")
"""Family, prefix, flags, scope, index."""
RTMSG: Final = struct.Struct("=BBBBBBBBI")
"""The fields of a `RouteHeader`."""


class RouteHeader(NamedTuple):
    """The fields of an RTMSG. By default: an IPv4 unicast route for any source and TOS."""

    family: int = socket.AF_INET
    prefix_bits: int = 0
    source_prefix_bits: int = 0
    tos: int = 0
    table: int = RT_TABLE_MAIN
    protocol: int = 0
    scope: int = RT_SCOPE_UNIVERSE
    route_type: int = RTN_UNICAST
    flags: int = 0

    def pack(self) -> bytes:
        return RTMSG.pack(*self)


class NextHop(NamedTuple):
    """The next hop of a route."""

    gateway: IPv4Address
    link: int = 0
    """Link index for an on-link gateway; 0 lets the kernel choose the link by network."""
    source: IPv4Address | None = None
    """The source address of the host's own packets; None lets the kernel choose it."""


class Route(NamedTuple):
    """A route of any table."""

    network: IPv4Network
    table: int
    link: int
    """The output link's index; 0 if the route has none, or several."""
    is_ours: bool
    """Whether `add_route` created it."""


class Netlink:
    """A netlink socket, bound to the network namespace of the thread that opens it.

    It stays there if the thread changes namespace. Kernel errors are raised as OSError:
    FileExistsError, PermissionError...
    """

    def __init__(self, sock: socket.socket | None = None) -> None:
        """Open a socket, or take over `sock`: a NETLINK_ROUTE socket of any namespace."""
        if sock is None:
            sock = socket.socket(socket.AF_NETLINK, socket.SOCK_RAW, socket.NETLINK_ROUTE)
        sock.setblocking(True)
        self._socket = sock

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self._socket.close()

    def index(self, name: str) -> int | None:
        """Return the index of a link; None if it does not exist."""
        header = self._read_link_header(name)
        if header is None:
            return None
        _family, _type, index, _flags, _change = header
        return index

    def is_up(self, name: str) -> bool:
        """Whether a link of this name exists and is up."""
        header = self._read_link_header(name)
        if header is None:
            return False
        _family, _type, _index, flags, _change = header
        return bool(flags & IFF_UP)

    def _read_link_header(self, name: str) -> tuple[int, ...] | None:
        """Return a link's IFINFOMSG fields from one request, as it may be deleted at any time."""
        try:
            (response,) = self._request(
                RTM_GETLINK, 0, _link_header() + text_attribute(IFLA_IFNAME, name)
            )
        except OSError as error:
            if error.errno != errno.ENODEV:
                raise
            return None
        return IFINFOMSG.unpack_from(response)

    def hardware_address(self, index: int) -> bytes:
        """Return the MAC address of a link."""
        return self.link_attributes(index)[IFLA_ADDRESS]

    def mtu_bytes(self, index: int) -> int:
        return int.from_bytes(self.link_attributes(index)[IFLA_MTU], sys.byteorder)

    def set_mtu(self, index: int, mtu_bytes: int) -> None:
        self.change(RTM_NEWLINK, 0, _link_header(index) + number_attribute(IFLA_MTU, mtu_bytes))

    def link_settings(self, index: int) -> Mapping[int, bytes]:
        """Return the attributes that are specific to a link's kind."""
        info = attributes_in(self.link_attributes(index).get(IFLA_LINKINFO, b""))
        return attributes_in(info.get(IFLA_INFO_DATA, b""))

    def link_attributes(self, index: int) -> Mapping[int, bytes]:
        """Return all IFLA_* attributes of a link."""
        (response,) = self._request(RTM_GETLINK, 0, _link_header(index))
        return attributes_in(response[IFINFOMSG.size :])

    def set_hardware_address(self, index: int, address: bytes) -> None:
        """Set a link's MAC address; a bridge keeps one that is set explicitly."""
        self.change(RTM_NEWLINK, 0, _link_header(index) + attribute(IFLA_ADDRESS, address))

    def add_bridge(self, name: str, hardware_address: bytes) -> None:
        """Create a bridge. Raises FileExistsError."""
        self.add_link(name, hardware_address, "bridge", {})

    def add_link(
        self, name: str, hardware_address: bytes, kind: str, settings: Mapping[int, bytes]
    ) -> None:
        """Create a link of any kind, with its `link_settings`. Raises FileExistsError."""
        body = text_attribute(IFLA_IFNAME, name) + attribute(IFLA_ADDRESS, hardware_address)
        data = b"".join(attribute(number, value) for number, value in settings.items())
        self.change(RTM_NEWLINK, CREATE_EXCLUSIVE, _link_header() + body + _link_info(kind, data))

    def filter_bridge(self, index: int) -> None:
        """Pass a bridge's IPv4 packets through netfilter, if the kernel has br_netfilter."""
        option = attribute(IFLA_BR_NF_CALL_IPTABLES, b"\1")
        self.change(RTM_NEWLINK, 0, _link_header(index) + _link_info("bridge", option))

    def add_pair(
        self, name: str, bridge: int, peer: str, hardware_address: bytes, namespace: int
    ) -> None:
        """Create a veth pair into the network namespace with this descriptor. Neither end is up.

        `peer` is the end inside. `name` is the end here, and becomes a port of `bridge` unless that
        is 0. Raises FileExistsError.
        """
        inside = _link_header() + text_attribute(IFLA_IFNAME, peer)
        inside += attribute(IFLA_ADDRESS, hardware_address)
        inside += number_attribute(IFLA_NET_NS_FD, namespace)
        outside = _link_header() + text_attribute(IFLA_IFNAME, name)
        outside += number_attribute(IFLA_MASTER, bridge)
        veth = _link_info("veth", attribute(VETH_INFO_PEER, inside))
        self.change(RTM_NEWLINK, CREATE_EXCLUSIVE, outside + veth)

    def omit_ipv6_address(self, index: int) -> None:
        """Keep a link from getting an IPv6 link-local address when it comes up."""
        mode = attribute(IFLA_INET6_ADDR_GEN_MODE, IN6_ADDR_GEN_MODE_NONE)
        body = _link_header(index) + attribute(IFLA_AF_SPEC, attribute(socket.AF_INET6, mode))
        try:
            self.change(RTM_NEWLINK, 0, body)
        except OSError as error:
            if error.errno != errno.EAFNOSUPPORT:  # a kernel without IPv6
                raise

    def set_up(self, index: int) -> None:
        """Bring a link up."""
        self.change(RTM_NEWLINK, 0, _link_header(index, is_up=True))

    def remove_link(self, index: int) -> None:
        """Delete a link, and its veth peer if it has one."""
        self.change(RTM_DELLINK, 0, _link_header(index))

    def addresses(self, index: int) -> list[IPv4Interface]:
        """Return the addresses of a link."""
        return [address for link_index, address in self.all_addresses() if link_index == index]

    def all_addresses(self) -> list[tuple[int, IPv4Interface]]:
        """Return (link index, address) for every address of every link."""
        addresses = []
        for response in self._request(RTM_GETADDR, NLM_F_DUMP, _address_body()):
            family, prefix, _, _, index = IFADDRMSG.unpack_from(response)
            if family == socket.AF_INET:  # gVisor sends all families
                raw = attributes_in(response[IFADDRMSG.size :])[IFA_LOCAL]
                addresses.append((index, IPv4Interface((raw, prefix))))
        return addresses

    def add_address(self, index: int, address: IPv4Interface, scope: int = 0) -> None:
        """Add an address to a link. Raises FileExistsError."""
        self.change(RTM_NEWADDR, CREATE_EXCLUSIVE, _address_body(index, address, scope))

    def remove_address(self, index: int, address: IPv4Interface) -> None:
        """Remove an address from a link; EADDRNOTAVAIL if the link does not have it."""
        self.change(RTM_DELADDR, 0, _address_body(index, address))

    def add_default_route(self, gateway: IPv4Address, mtu_bytes: int = 0) -> None:
        """Add a default route through a gateway. Raises FileExistsError."""
        body = RouteHeader(protocol=RTPROT_STATIC).pack() + _mtu_attribute(mtu_bytes)
        self.change(RTM_NEWROUTE, CREATE_EXCLUSIVE, body + attribute(RTA_GATEWAY, gateway.packed))

    def limit_network_mtu(self, index: int, network: IPv4Network, mtu_bytes: int) -> None:
        """Lower the MTU of the route to a link's own network, but not that of the link."""
        header = RouteHeader(protocol=RTPROT_KERNEL, scope=RT_SCOPE_LINK)
        body = _route_to(network, header) + _mtu_attribute(mtu_bytes)
        self.change(RTM_NEWROUTE, NLM_F_REPLACE, body + number_attribute(RTA_OIF, index))

    def add_link_route(self, index: int, network: IPv4Network, table: int = RT_TABLE_MAIN) -> None:
        """Route a network to a link that has no address in it. Idempotent."""
        header = RouteHeader(table=table, protocol=RTPROT_STATIC, scope=RT_SCOPE_LINK)
        body = _route_to(network, header) + number_attribute(RTA_OIF, index)
        self.change(RTM_NEWROUTE, NLM_F_CREATE | NLM_F_REPLACE, body)

    def add_route(self, network: IPv4Network, hop: NextHop, owner: int = NO_OWNER) -> None:
        """Add or replace a route to a network through a gateway. `routes` lists it.

        A route with an `owner` goes into the kernel's local table instead of the main one. There it
        can override a network that `own_network` has made local to this host.
        """
        body = _route_body(network, owner, RTNH_F_ONLINK if hop.link else 0)
        body += attribute(RTA_GATEWAY, hop.gateway.packed) + number_attribute(RTA_OIF, hop.link)
        if hop.source is not None:
            body += attribute(RTA_PREFSRC, hop.source.packed)
        self.change(RTM_NEWROUTE, NLM_F_CREATE | NLM_F_REPLACE, body)

    def remove_route(self, network: IPv4Network, owner: int = NO_OWNER) -> None:
        """Undo `add_route`; ESRCH if the route does not exist."""
        self.change(RTM_DELROUTE, 0, _route_body(network, owner))

    def routes(self, owner: int = NO_OWNER) -> dict[IPv4Network, NextHop]:
        """Return all routes that `add_route` created for an owner, in any process."""
        next_hops = {}
        for response in self.dump(RTM_GETROUTE):
            _, prefix, _, _, table, protocol, _, route_type, flags = RTMSG.unpack_from(response)
            if (table, protocol, route_type) == (_table_for(owner), RTPROT_OURS, RTN_UNICAST):
                attributes = attributes_in(response[RTMSG.size :])
                if number_in(attributes, RTA_PRIORITY) == owner:
                    link = number_in(attributes, RTA_OIF) if flags & RTNH_F_ONLINK else 0
                    network = IPv4Network((attributes[RTA_DST], prefix))
                    gateway = IPv4Address(attributes[RTA_GATEWAY])
                    packed_source = attributes.get(RTA_PREFSRC)
                    source = IPv4Address(packed_source) if packed_source else None
                    next_hops[network] = NextHop(gateway, link, source)
        return next_hops

    def own_network(self, network: IPv4Network, owner: int = NO_OWNER) -> None:
        """Add a local route, which makes all addresses of a network this host's. Idempotent."""
        flags = NLM_F_CREATE | NLM_F_REPLACE
        self.change(RTM_NEWROUTE, flags, self._local_route(network, owner))

    def disown_network(self, network: IPv4Network, owner: int = NO_OWNER) -> None:
        """Undo `own_network`; ESRCH if the route does not exist."""
        self.change(RTM_DELROUTE, 0, self._local_route(network, owner))

    def local_networks(self) -> list[tuple[IPv4Network, int]]:
        """Return all addresses and networks of this host, each with its owner or NO_OWNER."""
        networks = []
        for response in self.dump(RTM_GETROUTE):
            _, prefix, _, _, table, protocol, _, route_type, _ = RTMSG.unpack_from(response)
            if (table, route_type) == (RT_TABLE_LOCAL, RTN_LOCAL):
                attributes = attributes_in(response[RTMSG.size :])
                is_ours = protocol == RTPROT_OURS
                owner = number_in(attributes, RTA_PRIORITY) if is_ours else NO_OWNER
                network = IPv4Network((attributes.get(RTA_DST, 0), prefix))
                networks.append((network, owner))
        return networks

    def specific_routes(self) -> list[Route]:
        """Return the routes of all tables, without default routes and the host's own addresses."""
        routes = []
        for response in self.dump(RTM_GETROUTE):
            _, prefix, _, _, _, protocol, _, route_type, _ = RTMSG.unpack_from(response)
            is_skipped_type = route_type in (RTN_LOCAL, RTN_BROADCAST, RTN_THROW)
            if prefix >= PREFIX_BITS_MIN and not is_skipped_type:
                attributes = attributes_in(response[RTMSG.size :])
                network = IPv4Network((attributes[RTA_DST], prefix))
                table = number_in(attributes, RTA_TABLE)
                link = number_in(attributes, RTA_OIF)
                routes.append(Route(network, table, link, is_ours=protocol == RTPROT_OURS))
        return routes

    def link_to(self, address: IPv4Address) -> int:
        """Return the link that the rules and routes choose for an address. Raises OSError."""
        body = _query_header(socket.AF_INET, prefix_bits=32) + attribute(RTA_DST, address.packed)
        (response,) = self._request(RTM_GETROUTE, 0, body)
        return number_in(attributes_in(response[RTMSG.size :]), RTA_OIF)

    def dump(self, message_type: int, family: int = socket.AF_INET) -> list[bytes]:
        """Return all routes, rules or neighbors. Each starts with a header of RTMSG's size."""
        responses = self._request(message_type, NLM_F_DUMP, _query_header(family))
        # The first byte is the family. gVisor sends the entries of all families.
        return [response for response in responses if response[0] == family]

    def _local_route(self, network: IPv4Network, owner: int) -> bytes:
        loopback = self.index("lo")
        assert loopback is not None, "every network has a loopback interface"
        header = RouteHeader(
            protocol=RTPROT_OURS if owner else RTPROT_STATIC,
            table=RT_TABLE_LOCAL,
            scope=RT_SCOPE_HOST,
            route_type=RTN_LOCAL,
        )
        body = _route_to(network, header)
        return body + number_attribute(RTA_OIF, loopback) + number_attribute(RTA_PRIORITY, owner)

    def change(self, message_type: int, flags: int, body: bytes) -> None:
        """Send a change request and wait for the kernel's acknowledgement."""
        self._request(message_type, flags | NLM_F_ACK, body)

    def _request(self, request_type: int, flags: int, body: bytes) -> list[bytes]:
        """Send one request; return the response payloads without headers. Raises OSError."""
        size = NLMSGHDR.size + len(body)
        self._socket.send(NLMSGHDR.pack(size, request_type, flags | NLM_F_REQUEST, 0, 0) + body)
        replies: list[bytes] = []
        while True:
            for message_type, payload in messages_in(self._socket.recv(RESPONSE_BYTES_MAX)):
                if message_type == NLMSG_ERROR:
                    (code,) = NLMSGERR.unpack_from(payload)
                    if code:
                        raise OSError(-code, os.strerror(-code))
                if message_type in (NLMSG_ERROR, NLMSG_DONE):
                    return replies
                replies.append(payload)
            # A plain query has a single reply, with no acknowledgement or NLMSG_DONE after it.
            if not flags & (NLM_F_ACK | NLM_F_DUMP):
                return replies


def _link_header(index: int = 0, *, is_up: bool = False) -> bytes:
    flags = IFF_UP if is_up else 0
    return IFINFOMSG.pack(socket.AF_UNSPEC, 0, index, flags, flags)


def _link_info(link_kind: str, data: bytes = b"") -> bytes:
    info_data = attribute(IFLA_INFO_DATA, data) if data else b""
    return attribute(IFLA_LINKINFO, text_attribute(IFLA_INFO_KIND, link_kind) + info_data)


def _table_for(owner: int) -> int:
    return RT_TABLE_LOCAL if owner else RT_TABLE_MAIN


def _query_header(family: int, prefix_bits: int = 0) -> bytes:
    """Return the RTMSG of a query, in which all other fields are zero."""
    return RouteHeader(family=family, prefix_bits=prefix_bits, table=0, route_type=0).pack()


def _route_to(network: IPv4Network, header: RouteHeader) -> bytes:
    """Return a route's header and its destination."""
    packed_header = header._replace(prefix_bits=network.prefixlen).pack()
    return packed_header + attribute(RTA_DST, network.network_address.packed)


def _route_body(network: IPv4Network, owner: int, flags: int = 0) -> bytes:
    header = RouteHeader(protocol=RTPROT_OURS, table=_table_for(owner), flags=flags)
    body = _route_to(network, header)
    return body + number_attribute(RTA_PRIORITY, owner)


def _mtu_attribute(mtu_bytes: int) -> bytes:
    return attribute(RTA_METRICS, number_attribute(RTAX_MTU, mtu_bytes)) if mtu_bytes else b""


def _address_body(index: int = 0, address: IPv4Interface | None = None, scope: int = 0) -> bytes:
    if address is None:
        return IFADDRMSG.pack(socket.AF_INET, 0, 0, 0, index)
    raw = address.ip.packed
    header = IFADDRMSG.pack(socket.AF_INET, address.network.prefixlen, 0, scope, index)
    return header + attribute(IFA_LOCAL, raw) + attribute(IFA_ADDRESS, raw)
