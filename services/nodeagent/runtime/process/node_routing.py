"""Routes a node's pods through the node's own network namespace, as kind does.

A pod's veth pair ends in its node's namespace, and only the node is a port of the bridge:

    pod's eth0 --- pyb1234 (node) eth0 --- bridge

The node answers ARP requests on either side for the addresses on the other, so neither the pods
nor the host need a route for it.

NetworkPolicies, node faults and the proxy's SNAT act on the bridge, so every packet must cross it,
also between two ends on one node. The node therefore delivers only what arrives from the bridge:

    ip rule add iif lo lookup local      # these two replace the kernel's rule for the local table
    ip rule add iif eth0 lookup local
    ip rule add iif eth0 lookup POD_TABLE

Anything else leaves through eth0. If it is for the node itself or one of its pods, it has the
node's MAC address, and the bridge's port sends it back (hairpin mode).

Everything here blocks for microseconds, and raises OSError.
"""

import socket
from ipaddress import IPv4Address
from typing import Final

from pybernetes.linux import fib_rules, neighbors, netlink
from pybernetes.linux.netlink import Netlink, RouteHeader, attribute, number_attribute
from pybernetes.linux.node_networks import IPV4_SYSCTLS

UPLINK: Final = "eth0"
POD_TABLE: Final = 100
"""The routing table that has a route to each of the node's pods."""
RTN_BLACKHOLE: Final = 6
SYSCTLS: Final = {
    "conf/all/forwarding": "1",
    "conf/default/forwarding": "1",
    f"conf/{UPLINK}/forwarding": "1",
    "conf/all/proxy_arp": "1",
    # The kernel refuses to forward a packet that it has already matched with a local socket.
    "ip_early_demux": "0",
}


def become_router(node: Netlink, uplink_index: int, node_ip: IPv4Address) -> None:
    """Prepare this thread's namespace, that of a new node, for `add_pod`."""
    for name, value in SYSCTLS.items():
        (IPV4_SYSCTLS / name).write_text(value)
    neighbors.remove_proxy_delay(node, uplink_index)
    # The node would not answer its own ARP request for its own address.
    itself = neighbors.Entry(node_ip.packed, node.hardware_address(uplink_index))
    neighbors.add(node, socket.AF_INET, uplink_index, itself)
    # Packets for a pod that is gone must not return to the bridge.
    no_pod = RouteHeader(table=POD_TABLE, protocol=netlink.RTPROT_STATIC, route_type=RTN_BLACKHOLE)
    node.change(netlink.RTM_NEWROUTE, netlink.CREATE_EXCLUSIVE, no_pod.pack())
    rules = (("lo", netlink.RT_TABLE_LOCAL), (UPLINK, netlink.RT_TABLE_LOCAL), (UPLINK, POD_TABLE))
    for priority, (interface, table) in enumerate(rules, start=1):
        rule = _rule(priority, table) + attribute(fib_rules.FRA_IIFNAME, interface.encode() + b"\0")
        node.change(fib_rules.RTM_NEWRULE, netlink.CREATE_EXCLUSIVE, rule)
    node.change(fib_rules.RTM_DELRULE, 0, _rule(0, netlink.RT_TABLE_LOCAL))


def add_pod(node: Netlink, index: int, pod_ip: IPv4Address) -> None:
    """Bring up the node's end of a pod's veth pair, and route the pod's packets through it."""
    neighbors.remove_proxy_delay(node, index)
    node.omit_ipv6_address(index)  # NetworkPolicy would not apply to it
    node.set_up(index)
    header = RouteHeader(
        prefix_bits=pod_ip.max_prefixlen,
        table=POD_TABLE,
        protocol=netlink.RTPROT_STATIC,
        scope=netlink.RT_SCOPE_LINK,
    )
    route = header.pack() + attribute(netlink.RTA_DST, pod_ip.packed)
    route += number_attribute(netlink.RTA_OIF, index)
    node.change(netlink.RTM_NEWROUTE, netlink.NLM_F_CREATE | netlink.NLM_F_REPLACE, route)


def _rule(priority: int, table: int) -> bytes:
    header = fib_rules.rule_header(destination_bits=0, table=table)
    return header + number_attribute(fib_rules.FRA_PRIORITY, priority)
