"""The nftables tables of the pod network: isolation from other machines, NAT, and VXLAN.

`isolation`, `peer_isolation`, `nat`, `unserved_ports` and `tunnel` each return the netlink messages
that replace one table. Throughout this module, `pods` is the cluster's pod network.
"""

from collections.abc import Iterable
from ipaddress import IPv4Address, IPv4Network
from typing import Final, NamedTuple

from . import nft

INTERFACE_PREFIX: Final = b"pyb"
"""How the names of our bridges and VXLAN devices begin. A name without a final NUL is a prefix."""
TUNNEL_PREFIX: Final = "pybvx"
CLUSTER_INTERFACES: Final = (b"lo\0", INTERFACE_PREFIX)
LOCAL_INTERFACES: Final = (*CLUSTER_INTERFACES, b"docker0\0")
MULTICAST_AND_BROADCAST: Final = (IPv4Network("224.0.0.0/4"), IPv4Network("255.255.255.255/32"))
CLIENT_ADDRESS_MIN: Final = IPv4Address("1.0.0.0")
"""The lowest socket priority that encodes a client IP.

The proxy passes a client's IP to the rules of `nat` as the 32-bit priority of a socket. Lower
values are real priorities or traffic control classes.
"""
MUTED_PRIORITY: Final = 0x707962
"""The priority of a socket whose packets are dropped; see `relay/silences.py`."""
SPARED_PRIORITY: Final = 0x707970
"""The priority of a spared leg that has no client IP; see `faults/ruleset.py`."""
RELEASED: Final = 0x7079
"""The urgent pointer of a SYN that the proxy has released; see `relay/handshakes.py`.

TCP ignores that field in a SYN. A client that forges it is merely accepted before a backend is.
"""
URGENT_POINTER_OFFSET: Final = 18
PRIORITY_NAT: Final = nft.PRIORITY_SNAT - 1
"""The priority of our NAT chains: ahead of Docker's, as the first to translate wins."""
ICMP_REDIRECT: Final = b"\x05"
ICMP_ECHO_REQUEST: Final = b"\x08"
ICMP_PROTOCOL: Final = 1
TCP_PROTOCOL: Final = 6
UDP_PROTOCOL: Final = 17
VNI_OFFSET_BYTES = 12
VNI_BYTES = 3
"""The offset of the VXLAN VNI from the UDP header, and its length."""


class Admitted(NamedTuple):
    """What may reach the pods and Services of a cluster that other machines can join."""

    machine_ips: frozenset[IPv4Address] = frozenset()
    """The cluster's other machines."""
    has_neighbors: bool = False
    """Whether pods of other machines arrive without the tunnel, so on the host's own interfaces."""
    bridges: tuple[str, ...] = ()
    """The bridges of this machine's pods."""


def isolation_table(bridge: str) -> str:
    """Return the name of the table that `isolation` writes."""
    return f"pybernetes-{bridge}"


def peer_isolation_table(pods: IPv4Network) -> str:
    """Return the name of the table that `peer_isolation` writes."""
    return f"pybernetes-peers-{pods.network_address}"


def nat_table(pods: IPv4Network) -> str:
    """Return the name of the table that `nat` writes."""
    return f"pybernetes-nat-{pods.network_address}"


def unserved_ports_table(pods: IPv4Network) -> str:
    """Return the name of the table that `unserved_ports` writes."""
    return f"pybernetes-ports-{pods.network_address}"


def fault_table(pods: IPv4Network) -> str:
    """Return the name of the table that enforces node faults; see `faults/ruleset.py`."""
    return f"pybernetes-faults-{pods.network_address}"


def tunnel_table(pods: IPv4Network) -> str:
    """Return the name of the table that `tunnel` writes."""
    return f"pybernetes-vxlan-{pods.network_address}"


def tunnel_device(pods: IPv4Network) -> str:
    """Return the name of a cluster's VXLAN device."""
    return f"{TUNNEL_PREFIX}{tunnel_id(pods):06x}"


def tunnel_id(pods: IPv4Network) -> int:
    """Return a cluster's VXLAN network identifier (VNI): 0x0AF400 for 10.244.0.0/16."""
    return int.from_bytes(pods.network_address.packed[:VNI_BYTES])


def tunnel(pods: IPv4Network, port: int, peers: Iterable[IPv4Address]) -> list[nft.Message]:
    """Accept the cluster's VXLAN packets only from its machines: they can carry any source address.

    Packets that enter the tunnel get a source in the pod network, so replies take the same path.
    """
    table = tunnel_table(pods)
    vni = tunnel_id(pods).to_bytes(VNI_BYTES)
    is_cluster_vxlan = nft.protocol(UDP_PROTOCOL) + nft.destination_port()
    is_cluster_vxlan += nft.compare(port.to_bytes(2))
    is_cluster_vxlan += nft.transport_bytes(VNI_OFFSET_BYTES, VNI_BYTES) + nft.compare(vni)
    ingress_rules = [
        is_cluster_vxlan + nft.source() + nft.in_set("machines") + nft.verdict(nft.ACCEPT),
        is_cluster_vxlan + nft.verdict(nft.DROP),
    ]
    into_tunnel = nft.meta(nft.META_OIFNAME) + nft.compare(tunnel_device(pods).encode() + b"\0")
    source_nat_rules = [
        nft.source() + nft.within(pods) + nft.verdict(nft.ACCEPT),
        into_tunnel + nft.masquerade(),
    ]
    return [
        *nft.empty_table(table),
        *nft.address_set(table, "machines", peers),
        *nft.base_chain(
            table, "prerouting", "filter", nft.PREROUTING, nft.PRIORITY_RAW, ingress_rules
        ),
        *nft.base_chain(
            table, "postrouting", "nat", nft.POSTROUTING, PRIORITY_NAT, source_nat_rules
        ),
    ]


def arrives_locally(*bridges: str) -> list[bytes]:
    """Return a match for each interface from which an isolated cluster may be reached."""
    names = (*LOCAL_INTERFACES, *(bridge.encode() + b"\0" for bridge in bridges))
    return [nft.meta(nft.META_IIFNAME) + nft.compare(name) for name in names]


def isolation(bridge: str, networks: Iterable[IPv4Network]) -> list[nft.Message]:
    """Return the table that keeps other machines away from `networks` and the pods on `bridge`.

    Replies are still accepted, and so are packets that the host has redirected with DNAT.

    Without this table, a LAN neighbor would only need a route, because Linux accepts a packet for
    any of its addresses on any interface. The chains run after routing, so that another bridge can
    carry the same addresses, as kind's does.
    """
    table = isolation_table(bridge)
    accept_rules = _accept_own_traffic([bridge])
    to_pods = _leaves_through(bridge.encode() + b"\0") + nft.verdict(nft.DROP)
    return _isolation_chains(
        table,
        input_rules=[*accept_rules, *_drop_destinations(networks)],
        forward_rules=[*accept_rules, to_pods],
    )


def peer_isolation(
    pods: IPv4Network, networks: Iterable[IPv4Network], admitted: Admitted
) -> list[nft.Message]:
    """Like `isolation`, for a cluster that other machines can join. It lets `admitted` in."""
    table = peer_isolation_table(pods)
    accept = nft.verdict(nft.ACCEPT)
    drop = nft.verdict(nft.DROP)
    from_pods = nft.source() + nft.within(pods)
    to_pods = nft.destination() + nft.within(pods)
    accept_rules = _accept_own_traffic(admitted.bridges)
    accept_rules.append(nft.source() + nft.in_set("machines") + accept)
    input_rules = [*accept_rules]
    forward_rules = [*accept_rules]
    if admitted.has_neighbors:
        input_rules.append(from_pods + accept)
        forward_rules.append(from_pods + to_pods + accept)
    input_rules += _drop_destinations(networks)
    # A packet that only passes through to a neighbor's pods is checked by that neighbor.
    for name in (INTERFACE_PREFIX, *(bridge.encode() + b"\0" for bridge in admitted.bridges)):
        forward_rules.append(_leaves_through(name) + to_pods + drop)
    # The openings accept every packet with a pod's source, which a stranger could use to get into
    # the host's other networks.
    forward_rules += [to_pods + accept, from_pods + drop]
    return _isolation_chains(
        table,
        input_rules=input_rules,
        forward_rules=forward_rules,
        sets=nft.address_set(table, "machines", sorted(admitted.machine_ips)),
    )


def _accept_own_traffic(bridges: Iterable[str]) -> list[bytes]:
    matches = [
        *arrives_locally(*bridges),
        nft.conntrack(nft.CT_DIRECTION) + nft.compare(nft.CT_REPLY),
        nft.conntrack_state(nft.STATUS_DNAT, nft.CT_STATUS),
    ]
    return [match + nft.verdict(nft.ACCEPT) for match in matches]


def _drop_destinations(networks: Iterable[IPv4Network]) -> list[bytes]:
    return [nft.destination() + nft.within(network) + nft.verdict(nft.DROP) for network in networks]


def _leaves_through(name: bytes) -> bytes:
    return nft.meta(nft.META_OIFNAME) + nft.compare(name)


def _isolation_chains(
    table: str,
    *,
    input_rules: Iterable[bytes],
    forward_rules: Iterable[bytes],
    sets: Iterable[nft.Message] = (),
) -> list[nft.Message]:
    return [
        *nft.empty_table(table),
        *sets,
        *nft.base_chain(table, "input", "filter", nft.INPUT, nft.PRIORITY_FILTER, input_rules),
        *nft.base_chain(
            table, "forward", "filter", nft.FORWARD, nft.PRIORITY_FILTER, forward_rules
        ),
    ]


def unserved_ports(pods: IPv4Network, services: Iterable[IPv4Network]) -> list[nft.Message]:
    """Return the table that refuses clients at the ports of `services` that no Service has.

    Service addresses are local, so a host server that listens on all addresses would get those
    clients. Each socket of the proxy is bound to one address, and so does not match.
    """
    table = unserved_ports_table(pods)
    # A UDP client on the host also has a wildcard socket, and gets its replies at a ClusterIP.
    is_from_client = nft.conntrack(nft.CT_DIRECTION) + nft.compare(nft.CT_ORIGINAL)
    is_for_host_server = is_from_client + nft.socket_is(nft.SOCKET_WILDCARD, value=True)
    rules = []
    for network in services:
        is_stray = nft.destination() + nft.within(network) + is_for_host_server
        rules.append(nft.protocol(TCP_PROTOCOL) + is_stray + nft.reject(nft.WITH_TCP_RESET))
        rules.append(nft.protocol(UDP_PROTOCOL) + is_stray + nft.reject(nft.WITH_ICMP))
    return [
        *nft.empty_table(table),
        *nft.base_chain(table, "input", "filter", nft.INPUT, nft.PRIORITY_FILTER, rules),
    ]


def nat(
    pods: IPv4Network,
    no_masquerade: Iterable[IPv4Network],
    *,
    keeps_clients: bool,
    nodes: IPv4Network | None = None,
) -> list[nft.Message]:
    """Return the NAT table, which masquerades the traffic that leaves the pod network.

    With `keeps_clients`, the proxy's connections to pods get the original client's IP as their
    source. The proxy passes that IP to the rule in its socket's priority; see `client_addresses`.
    `nodes` is a range outside `pods` whose nodes are on the bridge, and count as pods for this.
    """
    table = nat_table(pods)
    accept = nft.verdict(nft.ACCEPT)
    from_pods = nft.source() + nft.within(pods)
    has_client = nft.priority_as_address() + nft.compare(CLIENT_ADDRESS_MIN.packed, nft.AT_LEAST)
    rules = []
    if keeps_clients:
        for backends in filter(None, (pods, nodes)):
            to_backends = nft.destination() + nft.within(backends)
            rules.append(to_backends + has_client + nft.priority_as_address() + nft.snat())
    # In a NAT chain, to accept a packet means to leave its source as it is.
    for interface in CLUSTER_INTERFACES:
        rules.append(nft.meta(nft.META_OIFNAME) + nft.compare(interface) + accept)
    for network in (pods, *MULTICAST_AND_BROADCAST, *no_masquerade):
        rules.append(nft.destination() + nft.within(network) + accept)
    rules.append(from_pods + nft.masquerade())
    return [
        *nft.empty_table(table),
        *nft.base_chain(table, "postrouting", "nat", nft.POSTROUTING, PRIORITY_NAT, rules),
        *_invalid_packets_chain(table, from_pods),
        *_no_redirects_chain(table, filter(None, (pods, nodes))),
        *relay_chain(table),
    ]


def _invalid_packets_chain(table: str, match: bytes) -> list[nft.Message]:
    """Return the chain that, like kube-proxy, forwards nothing that conntrack finds invalid.

    NAT skips such a packet, which would then reset the client's connection.
    """
    rule = match + nft.conntrack_state(nft.CT_INVALID) + nft.verdict(nft.DROP)
    return nft.base_chain(table, "forward", "filter", nft.FORWARD, nft.PRIORITY_FILTER, [rule])


def _no_redirects_chain(table: str, networks: Iterable[IPv4Network]) -> list[nft.Message]:
    """Return the chain that keeps ICMP redirects from pods and nodes, where `ping` would show them.

    The kernel sends them when it routes a node's packet back to the bridge. Only a sysctl for all
    links could stop that.
    """
    is_redirect = nft.transport_bytes(0, length=1) + nft.compare(ICMP_REDIRECT)
    match = nft.protocol(ICMP_PROTOCOL) + is_redirect + nft.destination()
    rules = [match + nft.within(network) + nft.verdict(nft.DROP) for network in networks]
    return nft.base_chain(table, "redirects", "filter", nft.OUTPUT, nft.PRIORITY_FILTER, rules)


def conntrack_chain(table: str) -> list[nft.Message]:
    """Return a chain without a verdict. A namespace tracks connections once a rule asks for them.

    It must not drop invalid packets. A reset between two pods of a node passes that node twice, and
    is invalid the second time.
    """
    rule = nft.conntrack_state(nft.CT_INVALID)
    return nft.base_chain(table, "forward", "filter", nft.FORWARD, nft.PRIORITY_FILTER, [rule])


def relay_chain(table: str) -> list[nft.Message]:
    """Return the chain that the TCP relay needs in order to hold SYNs and to pass silence on."""
    is_tcp = nft.protocol(TCP_PROTOCOL)
    is_muted = nft.priority_as_address() + nft.compare(MUTED_PRIORITY.to_bytes(4))
    urgent_pointer = nft.transport_bytes(URGENT_POINTER_OFFSET, length=2)
    is_released = urgent_pointer + nft.compare(RELEASED.to_bytes(2))
    rules = [
        is_muted + is_tcp + nft.verdict(nft.DROP),
        # A released SYN has passed NAT already. Conntrack would take it for another connection.
        is_tcp + is_released + nft.notrack(),
    ]
    return nft.base_chain(table, "output", "filter", nft.OUTPUT, nft.PRIORITY_RAW, rules)


def no_ping_chain(table: str, services: IPv4Network) -> list[nft.Message]:
    """Return the chain that keeps ClusterIPs from answering `ping`.

    They are local addresses here. With kube-proxy, only their Services' ports exist.
    """
    is_echo_request = nft.transport_bytes(0, length=1) + nft.compare(ICMP_ECHO_REQUEST)
    is_ping = nft.protocol(ICMP_PROTOCOL) + is_echo_request
    rule = is_ping + nft.destination() + nft.within(services) + nft.verdict(nft.DROP)
    return nft.base_chain(table, "input", "filter", nft.INPUT, nft.PRIORITY_FILTER, [rule])
