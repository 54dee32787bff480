"""Pod networking: one bridge per cluster, and a veth pair into each pod's network namespace.

The process runtime creates the namespaces here. Docker and CRI runtimes create their own, which
`join_namespace` connects. If a node has a network namespace of its own, that is attached to the
bridge like a pod's, and the node's pods are attached to it (`node_routing.py`).

The nodes of a rootless cluster have addresses in 127/8, which Linux normally allows only on `lo`.

MAC addresses are deterministic: the bridge's derives from its name and a pod's or node's from its
IP address, so ARP caches stay valid when one is recreated. Everything here blocks for milliseconds;
the runtime calls it in a thread.
"""

import errno
import hashlib
import shutil
import subprocess
from collections.abc import Callable, Iterable, Sequence
from contextlib import ExitStack, suppress
from ipaddress import IPv4Address, IPv4Interface, IPv4Network
from pathlib import Path
from typing import NamedTuple

from pybernetes.linux import mounting, namespaces
from pybernetes.linux.links import Ipv4Setting, all_links, set_ipv4_setting
from pybernetes.linux.netlink import RT_SCOPE_HOST, Netlink
from pybernetes.linux.node_networks import GONE_ERRNOS
from pybernetes.linux.underlay import ETHERNET_MTU_BYTES, VXLAN_OVERHEAD_BYTES, underlay_of
from pybernetes.uninterrupted import in_own_thread

from ...boundaries import raise_if_exhausted
from ...core.pods.sysctls import network_defaults
from . import node_routing
from .veth import INNER_INTERFACE, BridgePort, OuterEnd, RoutedLink

INTERFACE_PREFIX = "pyb"
NO_BRIDGE = 0
# Both prefixes are locally administered.
BRIDGE_MAC_PREFIX = b"\x02"
POD_MAC_PREFIX = b"\x0a\x58"
LOOPBACK = IPv4Interface("127.0.0.1/8")
NARROW_LOOPBACK = IPv4Interface("127.0.0.1/16")
"""The address of `lo` in a rootless cluster, which leaves the rest of 127/8 to other links."""


GID_MAP = Path("/proc/self/gid_map")


class Attachment(NamedTuple):
    """How the network namespace of a pod or a node is connected."""

    namespace_path: Path
    address: IPv4Interface
    gateway: IPv4Address
    outer_end: OuterEnd
    machine_ip: str = ""
    """The host's address in a multi-machine cluster; otherwise empty."""
    other_range: IPv4Network | None = None
    """In a rootless cluster, the bridge's other range: the nodes' for a pod, and the reverse."""

    @property
    def pod_subnet(self) -> IPv4Network | None:
        """The range of the pods that the namespace routes; None unless it is a node's."""
        return self.outer_end.pod_subnet if isinstance(self.outer_end, BridgePort) else None

    @property
    def is_node(self) -> bool:
        """Whether the namespace is a node's."""
        return self.pod_subnet is not None


def with_prefix_of(address: str, cidr: str) -> IPv4Interface:
    """Combine an address with the prefix length of its network."""
    return IPv4Interface((address, IPv4Network(cidr).prefixlen))


def ensure_bridge(name: str, node_address: IPv4Interface, *, is_on_host: bool = True) -> None:
    """Create the bridge if it is missing, and add a node's address to it."""
    with Netlink() as links:
        index = links.index(name)
        if index is None:
            with suppress(FileExistsError):  # another node of this cluster created it first
                links.add_bridge(name, _bridge_mac(name))
            index = _index_of(links, name)
        # Without an explicit MAC address, a bridge uses the lowest of its ports', which changes as
        # pods come and go. Pin the current one, which existing pods have cached.
        links.set_hardware_address(index, links.hardware_address(index))
        links.filter_bridge(index)  # `linux.bridge_filter` says which clusters need this
        links.set_up(index)
        with suppress(FileExistsError):
            links.add_address(index, node_address)
    with suppress(OSError):  # read-only in a container, where it hardly matters
        Path(f"/proc/sys/net/ipv4/conf/{name}/proxy_arp").write_text("1")  # for remote nodes
        # otherwise proxy ARP replies take up to 0.8 s
        Path(f"/proc/sys/net/ipv4/neigh/{name}/proxy_delay").write_text("0")
    with suppress(OSError):  # without IPv6 there is no such file
        # otherwise a pod could advertise itself as the host's IPv6 router
        Path(f"/proc/sys/net/ipv6/conf/{name}/accept_ra").write_text("0")
    # A rootless cluster's bridge is in a namespace of its own, where Docker sets no firewall rules.
    if is_on_host:
        _allow_forwarding(name)


def route_node(
    outside: Netlink,
    inside: Netlink,
    *,
    bridge: str,
    gateway: IPv4Address,
    networks: Iterable[IPv4Network],
) -> None:
    """Make the bridge's namespace route what a node sends to the bridge's `networks`. Idempotent.

    `outside` is in the bridge's namespace, and `inside` is in the node's.
    """
    set_ipv4_setting(outside, _index_of(outside, bridge), Ipv4Setting.FORWARDING, is_on=True)
    uplink = _index_of(inside, INNER_INTERFACE)
    node_routing.route_through_gateway(inside, uplink, gateway, networks)


def route_loopback_addresses(links: Netlink) -> None:
    """Let this thread's new namespace use most of 127/8 on links, as a rootless cluster does.

    As in Docker and containerd, every user may also listen on ports below 1024.
    """
    index = _index_of(links, "lo")
    links.set_up(index)
    links.remove_address(index, LOOPBACK)
    links.add_address(index, NARROW_LOOPBACK, RT_SCOPE_HOST)
    Path("/proc/sys/net/ipv4/conf/all/route_localnet").write_text("1")
    Path("/proc/sys/net/ipv4/ip_unprivileged_port_start").write_text("0")


def remove_bridge(name: str, node_address: IPv4Interface) -> None:
    """Take a node's address off the bridge, and remove the bridge with its last address."""
    with Netlink() as links:
        index = links.index(name)
        if index is None:
            return
        if node_address in links.addresses(index):
            # Without this, removing the primary address also removes the other nodes' addresses.
            with suppress(OSError):
                Path(f"/proc/sys/net/ipv4/conf/{name}/promote_secondaries").write_text("1")
            links.remove_address(index, node_address)
        if not links.addresses(index):
            _remove_forwarding(name)  # first, because only the bridge shows that it may exist
            _remove_link(links, name)


def remove_bridge_and_ports(name: str) -> None:
    """Remove a bridge whatever addresses it has, with the links of its pods and nodes."""
    with Netlink() as links:
        for port in ports_of(name):
            _remove_link(links, port)
        _remove_forwarding(name)
        _remove_link(links, name)


def ports_of(bridge: str) -> list[str]:
    """Return the links of pods and nodes on a bridge, but none that the user has attached."""
    with Netlink() as links:
        index = links.index(bridge)
        ports = (link.name for link in all_links(links) if link.bridge_index == index)
        return [name for name in ports if name.startswith(INTERFACE_PREFIX)]


def create_namespace(attachment: Attachment) -> None:
    """Create a network namespace, connect it, and bind-mount it."""
    attachment.namespace_path.touch()
    in_own_thread(_create, attachment)


def share_namespace(source: Path, path: Path) -> None:
    """Mount the namespace at `source` at `path` too; `remove_namespace` undoes that."""
    path.touch()
    mounting.mount(str(source), path, flags=mounting.MS.BIND)


def join_namespace(attachment: Attachment) -> None:
    """Connect an existing network namespace.

    The interface is brought up last. Idempotent: leftovers of an earlier attempt are removed.
    """
    leave_namespace(attachment.outer_end)
    in_own_thread(_join, attachment)


def default_sysctls() -> dict[str, str]:
    """Return the sysctls of a pod's network namespace, unless the pod sets them."""
    # The defaults let all groups ping, but the kernel accepts only the groups in GID_MAP.
    return network_defaults(GID_MAP.read_text() if GID_MAP.exists() else "")


def set_default_sysctls() -> None:
    """Set `default_sysctls` in this thread's network namespace, which must be a pod's."""
    for name, value in default_sysctls().items():
        try:
            Path("/proc/sys", *name.split(".")).write_text(value)
        except OSError as error:  # /proc/sys is read-only in some containers
            raise_if_exhausted(error)  # only a lack of descriptors or memory is raised


def leave_namespace(outer_end: OuterEnd) -> None:
    """Undo `join_namespace`, even a partial one."""
    try:
        links = _netlink_at(outer_end)
    except OSError as error:
        if error.errno in GONE_ERRNOS:  # the link has ended with the node's namespace
            return
        raise
    with links:
        _remove_link(links, outer_end.interface)


def is_joined(interface: str) -> bool:
    """Return whether a pod's network setup is complete."""
    with Netlink() as links:
        return links.is_up(interface)


def interface_of(uid: str) -> str:
    """Return the name of the outer end of a pod's veth pair; at most 15 characters."""
    return INTERFACE_PREFIX + hashlib.sha256(uid.encode()).hexdigest()[:11]


def remove_namespace(path: Path, outer_end: OuterEnd | None) -> None:
    """Undo `create_namespace`, even a partial one.

    It is unmounted first: after a crash, a mounted namespace counts as a working sandbox. Without
    `outer_end`, no link is removed.
    """
    with ExitStack() as stack:
        with suppress(FileNotFoundError):
            # Keep the namespace alive, or the kernel would remove its link at the same time.
            stack.enter_context(path.open())
        with suppress(OSError):  # it is no longer mounted
            while True:  # it may be mounted several times
                mounting.unmount(path)
        if outer_end is not None:
            leave_namespace(outer_end)
    path.unlink(missing_ok=True)


def _create(attachment: Attachment) -> None:
    """Create and connect a namespace. Needs a dedicated thread, which stays in it."""
    with _netlink_at(attachment.outer_end) as outside:
        _unshare(attachment.namespace_path, namespaces.NET, "net")
        if not attachment.is_node:
            set_default_sysctls()
        _connect(outside, attachment)


def unshare_to(path: Path, kind: int, name: str) -> None:
    """Create a namespace, and bind-mount it at `path`.

    `kind` is the CLONE_NEW* flag of its type, and `name` is that type in /proc/PID/ns, such as
    "ipc".
    """
    path.touch()
    in_own_thread(_unshare, path, kind, name)


def in_namespaces[T](paths: Sequence[Path], work: Callable[[], T]) -> T:
    """Call `work` inside the namespaces at `paths`, propagating its result or OSError."""

    def enter() -> T:
        for path in paths:
            namespaces.enter(path)
        return work()

    return in_own_thread(enter)


def _unshare(path: Path, kind: int, name: str) -> None:
    """Create and bind-mount a namespace. Needs a dedicated thread, which stays in it."""
    namespaces.unshare(kind)
    mounting.mount(f"/proc/thread-self/ns/{name}", path, flags=mounting.MS.BIND)


def _join(attachment: Attachment) -> None:
    """Connect an existing namespace. Needs a dedicated thread, which stays in it."""
    with _netlink_at(attachment.outer_end) as outside:
        namespaces.enter(attachment.namespace_path)
        _connect(outside, attachment)


def _netlink_at(outer_end: OuterEnd) -> Netlink:
    """Return a netlink client in the network namespace of an outer end."""
    if isinstance(outer_end, RoutedLink):
        return in_namespaces([outer_end.node_namespace], Netlink)
    return Netlink()


def _connect(outside: Netlink, attachment: Attachment) -> None:
    """Attach this thread's namespace to the bridge or to its node, where `outside` is."""
    machine_ip = attachment.machine_ip
    underlay_mtu = underlay_of(outside, IPv4Address(machine_ip)).mtu_bytes if machine_ip else 0
    match attachment.outer_end:
        case BridgePort(bridge=bridge):
            bridge_index = _index_of(outside, bridge)
            _add_pair(outside, attachment, bridge_index, underlay_mtu)
            _open_bridge_port(outside, attachment, bridge_index)
        case RoutedLink():
            _add_pair(outside, attachment, NO_BRIDGE, underlay_mtu)
            _start_routing(outside, attachment)


def _add_pair(
    outside: Netlink, attachment: Attachment, bridge_index: int, underlay_mtu: int
) -> None:
    """Create the veth pair and configure its inner end. The outer end stays down."""
    interface = attachment.outer_end.interface
    mac = POD_MAC_PREFIX + attachment.address.ip.packed
    with attachment.namespace_path.open() as namespace:
        outside.add_pair(interface, bridge_index, INNER_INTERFACE, mac, namespace.fileno())
    with Netlink() as inside:
        _configure_inside(inside, attachment, underlay_mtu)


def _start_routing(node: Netlink, attachment: Attachment) -> None:
    node_address, *_ = node.addresses(_index_of(node, INNER_INTERFACE))
    index = _index_of(node, attachment.outer_end.interface)
    node_routing.add_pod(node, index, node_address.ip, attachment.address.ip)


def _open_bridge_port(outside: Netlink, attachment: Attachment, bridge_index: int) -> None:
    index = _index_of(outside, attachment.outer_end.interface)
    # In a rootless cluster, the bridge has no address in the pod network, and so needs a route.
    for cidr in filter(None, (attachment.address.network, attachment.other_range)):
        if attachment.gateway not in cidr:
            outside.add_link_route(bridge_index, cidr)
    outside.set_up(index)


def _configure_inside(inside: Netlink, attachment: Attachment, underlay_mtu: int) -> None:
    """Give this thread's namespace its addresses and routes.

    Packets to other machines may be wrapped in VXLAN, and must still fit the underlay: the network
    between the machines. So with an `underlay_mtu`, the pod's routes get a smaller MTU. The
    interface keeps its own, because a bridge silently drops frames that a port cannot receive.
    """
    address = attachment.address
    gateway = attachment.gateway
    other_range = attachment.other_range
    inside.set_up(_index_of(inside, "lo"))
    if gateway.is_loopback:  # the cluster is rootless
        route_loopback_addresses(inside)
    index = _index_of(inside, INNER_INTERFACE)
    inside.add_address(index, address)
    inside.omit_ipv6_address(index)  # NetworkPolicy would not apply to it
    inside.set_up(index)
    if gateway not in address.network:  # as in a rootless cluster
        inside.add_link_route(index, IPv4Network(gateway))
    if other_range is not None and other_range != address.network:
        inside.add_link_route(index, other_range)
    # Packets to pods must leave room for VXLAN's headers, unless the underlay is large enough for
    # both. Other packets only have to fit the underlay.
    if underlay_mtu and underlay_mtu < ETHERNET_MTU_BYTES + VXLAN_OVERHEAD_BYTES:
        inside.limit_network_mtu(index, address.network, underlay_mtu - VXLAN_OVERHEAD_BYTES)
    route_mtu = underlay_mtu if underlay_mtu < ETHERNET_MTU_BYTES else 0  # 0 sets no limit
    inside.add_default_route(gateway, route_mtu)
    if attachment.pod_subnet is not None:
        node_routing.become_router(inside, index, attachment.pod_subnet)


def _bridge_mac(name: str) -> bytes:
    return BRIDGE_MAC_PREFIX + hashlib.sha256(name.encode()).digest()[:5]


def _index_of(links: Netlink, name: str) -> int:
    """Return the index of a link that must exist. Raises OSError."""
    index = links.index(name)
    if index is None:
        raise OSError(errno.ENODEV, f"interface {name} is gone")
    return index


def _remove_link(links: Netlink, name: str) -> None:
    """Remove a link, ignoring one that is already removed."""
    index = links.index(name)
    if index is not None:
        try:
            links.remove_link(index)
        except OSError as error:
            if error.errno != errno.ENODEV:
                raise


def _forward_rule(bridge: str) -> tuple[str, ...]:
    return ("FORWARD", "-i", bridge, "-o", bridge, "-j", "ACCEPT")


def _allow_forwarding(bridge: str) -> None:
    """Allow traffic between pods, in case another engine has set the FORWARD policy to DROP."""
    iptables = shutil.which("iptables")
    if iptables is None:
        return
    rule = _forward_rule(bridge)
    command = [iptables, "--wait"]
    check = subprocess.run([*command, "-C", *rule], capture_output=True, check=False)
    if check.returncode != 0:
        # If iptables does not work here, pods still start; the proxy logs the error.
        subprocess.run([*command, "-I", *rule], capture_output=True, check=False)


def _remove_forwarding(bridge: str) -> None:
    """Remove all copies of the rule that `_allow_forwarding` added."""
    iptables = shutil.which("iptables")
    if iptables is None:
        return
    command = [iptables, "--wait", "-D", *_forward_rule(bridge)]
    while subprocess.run(command, capture_output=True, check=False).returncode == 0:
        pass
