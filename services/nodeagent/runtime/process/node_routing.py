"""Routes a node's pods through the node's own network namespace, as kind does.

A pod's veth pair ends in its node's namespace, and only the node is a port of the bridge:

    pod's eth0 --- pyb1234 (node) eth0 --- bridge

The node answers ARP requests on either side for the addresses on the other, so neither the pods
nor the host need a route for it.

NetworkPolicies, node faults and the proxy's SNAT act in the firewall of the *gateway*: the
namespace that has the bridge. So the gateway must route each packet from or to a pod, even if its
other end is on the same node. These rules make the packet leave the node:

    iif lo    lookup local
    iif eth0  lookup local
    iif eth0  to SUBNET  lookup POD_TABLE    # only what comes from the bridge reaches a pod
    from SUBNET  lookup main                 # what a pod sends leaves through eth0
    lookup local                             # the kernel's rule, moved behind the others

The routes of `route_through_gateway` then lead to the gateway, and not straight to another port.

Everything here blocks for microseconds, and raises OSError.
"""

from collections.abc import Iterable
from ipaddress import IPv4Address, IPv4Interface, IPv4Network
from pathlib import Path
from typing import Final

from pybernetes.linux import fib_rules, neighbors, netlink
from pybernetes.linux.links import Ipv4Setting, set_ipv4_setting
from pybernetes.linux.netlink import (
    RT_TABLE_LOCAL,
    RT_TABLE_MAIN,
    RTN_BLACKHOLE,
    Netlink,
    NextHop,
    RouteHeader,
)
from pybernetes.linux.netlink_messages import (
    CREATE_EXCLUSIVE,
    NLM_F_CREATE,
    attribute,
    number_attribute,
    text_attribute,
)

from .veth import INNER_INTERFACE

POD_TABLE: Final = 251
"""The routing table with a route to each of the node's pods. Network add-ons use lower numbers."""
ANYWHERE: Final = IPv4Network("0.0.0.0/0")
SYSCTLS: Final = {
    # A new namespace inherits these three from the host. If `all` is on already, writing it does
    # not change the others.
    "conf/all/forwarding": "1",
    "conf/default/forwarding": "1",
    f"conf/{INNER_INTERFACE}/forwarding": "1",
    "conf/all/proxy_arp": "1",
    # The kernel refuses to forward a packet that it has already matched with a local socket.
    "ip_early_demux": "0",
}


def become_router(node: Netlink, uplink: int, subnet: IPv4Network) -> None:
    """Prepare this thread's namespace, that of a new node, for pods with IPs in `subnet`."""
    for name, value in SYSCTLS.items():
        Path("/proc/sys/net/ipv4", name).write_text(value)
    neighbors.remove_proxy_delay(node, uplink)
    # Packets for a pod that is gone must not return to the bridge.
    no_pod = RouteHeader(table=POD_TABLE, protocol=netlink.RTPROT_STATIC, route_type=RTN_BLACKHOLE)
    node.change(netlink.RTM_NEWROUTE, CREATE_EXCLUSIVE, no_pod.pack())
    node.change(fib_rules.RTM_DELRULE, 0, _rule(RT_TABLE_LOCAL))
    rules_in_order = (
        _rule(RT_TABLE_LOCAL, interface="lo"),
        _rule(RT_TABLE_LOCAL, interface=INNER_INTERFACE),
        _rule(POD_TABLE, interface=INNER_INTERFACE, destination=subnet),
        _rule(RT_TABLE_MAIN, source=subnet),
        _rule(RT_TABLE_LOCAL),
    )
    for rule in rules_in_order:
        node.change(fib_rules.RTM_NEWRULE, NLM_F_CREATE, rule)


def route_through_gateway(
    node: Netlink, uplink: int, gateway: IPv4Address, networks: Iterable[IPv4Network]
) -> None:
    """Send a node's packets for the bridge's `networks` to the gateway. Idempotent."""
    # A redirect from the gateway would lead past its firewall.
    set_ipv4_setting(node, uplink, Ipv4Setting.ACCEPT_REDIRECTS, is_on=False)
    for network in networks:
        # The halves win over the link's own route, which stays for add-ons that name a next hop.
        for half in network.subnets():
            node.add_route(half, NextHop(gateway, uplink))


def add_pod(node: Netlink, index: int, node_ip: IPv4Address, pod_ip: IPv4Address) -> None:
    """Bring up the node's end of a pod's veth pair, and route the pod's packets through it."""
    neighbors.remove_proxy_delay(node, index)
    node.omit_ipv6_address(index)  # NetworkPolicy would not apply to it
    # iptables' REDIRECT needs an address on the link through which a packet has arrived.
    node.add_address(index, IPv4Interface(node_ip))
    node.set_up(index)
    node.add_link_route(index, IPv4Network(pod_ip), POD_TABLE)


def _rule(
    table: int,
    *,
    interface: str = "",
    source: IPv4Network = ANYWHERE,
    destination: IPv4Network = ANYWHERE,
) -> bytes:
    """Encode a rule with priority 0, so that no rule of a DaemonSet can come before it."""
    rule = fib_rules.rule_header(destination.prefixlen, table, source_bits=source.prefixlen)
    rule += number_attribute(fib_rules.FRA_PRIORITY, 0)
    rule += attribute(fib_rules.FRA_SRC, source.network_address.packed)
    rule += attribute(fib_rules.FRA_DST, destination.network_address.packed)
    if interface:
        rule += text_attribute(fib_rules.FRA_IIFNAME, interface)
    return rule
