"""Pod networking of the process runtime: one bridge per cluster, one network namespace per pod.

Every MAC address follows from what has it, the bridge's from its name and a pod's from its IP
address: those who remember an address of one that came again still reach it.

Everything here blocks, for milliseconds; the runtime calls it in a thread.
"""

import ctypes
import errno
import hashlib
import os
import shutil
import subprocess
import threading
from collections.abc import Callable, Sequence
from contextlib import ExitStack, suppress
from ipaddress import IPv4Address, IPv4Interface, IPv4Network
from pathlib import Path

from pybernetes.component.netlink import Netlink
from pybernetes.component.underlay import ETHERNET_MTU_BYTES, VXLAN_OVERHEAD_BYTES, underlay_of

from ...uninterrupted import in_own_thread

CLONE_NEWNET = 0x40000000
MS_BIND = 4096
MNT_DETACH = 2
BRIDGE_MAC, POD_MAC = b"\x02", b"\x0a\x58"
"""What MAC addresses begin with; both are locally administered."""
LOOPBACK, NARROW_LOOPBACK = IPv4Interface("127.0.0.1/8"), IPv4Interface("127.0.0.1/16")

_libc = ctypes.CDLL(None, use_errno=True)


BRIDGE_FILTER = Path("/proc/sys/net/bridge")
"""Exists with br_netfilter: packets between pods then pass the machine's firewall."""


def within(address: str, cidr: str) -> IPv4Interface:
    """Return an address with the prefix of the network that it is in."""
    return IPv4Interface((address, IPv4Network(cidr).prefixlen))


def ensure_bridge(name: str, node: IPv4Interface) -> None:
    """Make the bridge, or find it; give it the address of a node."""
    with Netlink() as links:
        index = links.index(name)
        if index is None:
            with suppress(FileExistsError):  # another node of this cluster was faster
                links.add_bridge(name, _bridge_mac(name))
            index = _there(links, name)
        # A bridge that was never given a MAC address takes the lowest of its ports', another one
        # whenever a pod comes or goes. One that is found keeps what its pods know.
        links.set_hardware_address(index, links.hardware_address(index))
        links.filter_bridge(index)  # for NetworkPolicy, and replies to the proxy's connections
        links.set_up(index)
        with suppress(FileExistsError):
            links.add_address(index, node)
    with suppress(OSError):  # not ours to write in a container, where it hardly matters
        Path(f"/proc/sys/net/ipv4/conf/{name}/proxy_arp").write_text("1")  # for nodes elsewhere
        Path(f"/proc/sys/net/ipv4/neigh/{name}/proxy_delay").write_text("0")  # or up to 0.8 s
    is_on_host = not node.ip.is_loopback  # no engine filters in a rootless cluster's namespace
    if is_on_host and BRIDGE_FILTER.exists():
        _let_pass(name)


def route_loopback_addresses(links: Netlink) -> None:
    """Let this thread's new namespace use most of 127/8 on links, as a rootless cluster does.

    As in Docker and containerd, every user may also listen on ports below 1024.
    """
    index = _there(links, "lo")
    links.set_up(index)
    links.remove_address(index, LOOPBACK)
    links.add_address(index, NARROW_LOOPBACK)
    Path("/proc/sys/net/ipv4/conf/all/route_localnet").write_text("1")
    Path("/proc/sys/net/ipv4/ip_unprivileged_port_start").write_text("0")


def remove_bridge(name: str, node: IPv4Interface) -> None:
    """Take a node's address off the bridge, and remove the bridge with its last address."""
    with Netlink() as links:
        index = links.index(name)
        if index is None:
            return
        if node in links.addresses(index):
            with suppress(OSError):  # else other nodes' addresses may go with the first one
                Path(f"/proc/sys/net/ipv4/conf/{name}/promote_secondaries").write_text("1")
            links.remove_address(index, node)
        if not links.addresses(index):
            _remove_link(links, name)
            _forget_passing(name)


def create_namespace(
    path: Path, pod: IPv4Interface, gateway: str, bridge: str, interface: str, machine: str = ""
) -> None:
    """Make a network namespace held by the file `path`, joined to the bridge by `interface`."""
    path.touch()
    in_own_thread(_create, path, pod, IPv4Address(gateway), bridge, interface, machine)


def join_namespace(
    path: Path, pod: IPv4Interface, gateway: str, bridge: str, interface: str, machine: str = ""
) -> None:
    """Join a network namespace that somebody else made to the bridge by `interface`.

    That one is up once all is done. May be repeated: what is there of an earlier time goes.
    """
    leave_namespace(interface)
    in_own_thread(_join, path, pod, IPv4Address(gateway), bridge, interface, machine)


def leave_namespace(interface: str) -> None:
    """Undo `join_namespace`, and what is there of one that was cut short."""
    with Netlink() as links:
        _remove_link(links, interface)


def is_joined(interface: str) -> bool:
    """Say whether a pod's network is whole."""
    with Netlink() as links:
        return links.is_up(interface)


def interface_of(uid: str) -> str:
    """Return the name of a pod's interface on the bridge; at most 15 characters."""
    return "pyb" + hashlib.sha256(uid.encode()).hexdigest()[:11]


def remove_namespace(path: Path, interface: str) -> None:
    """Undo `create_namespace`, and what is there of one that was cut short.

    It is unmounted first: after a crash, a mounted one counts as a working sandbox.
    """
    with ExitStack() as held:
        with suppress(FileNotFoundError):
            held.enter_context(path.open())  # or the kernel would remove the link at the same time
        while _libc.umount2(str(path).encode(), MNT_DETACH) == 0:
            pass
        leave_namespace(interface)
    path.unlink(missing_ok=True)


def _create(
    path: Path, pod: IPv4Interface, gateway: IPv4Address, bridge: str, interface: str, machine: str
) -> None:
    """Runs in a thread of its own, which enters the new namespace and ends in it."""
    with Netlink() as outside:
        _unshare(path, CLONE_NEWNET, "net")
        _connect(outside, path, pod, gateway, bridge, interface, machine)


def unshare_to(path: Path, kind: int, name: str) -> None:
    """Make a namespace of a kind, such as `ipc`, held by a file."""
    path.touch()
    in_own_thread(_unshare, path, kind, name)


def in_namespaces(paths: Sequence[Path], work: Callable[[], None]) -> None:
    """Do something within namespaces that files hold; raise the OSError that it raised."""

    def enter() -> None:
        for path in paths:
            with path.open() as namespace:
                _check(_libc.setns(namespace.fileno(), 0), f"setns {path}")
        work()

    in_own_thread(enter)


def _unshare(path: Path, kind: int, name: str) -> None:
    """Runs in a thread of its own, which ends in the new namespace."""
    _check(_libc.unshare(kind), "unshare")
    source = f"/proc/self/task/{threading.get_native_id()}/ns/{name}"
    _check(
        _libc.mount(source.encode(), str(path).encode(), None, ctypes.c_ulong(MS_BIND), None),
        f"mount {path}",
    )


def _join(
    path: Path, pod: IPv4Interface, gateway: IPv4Address, bridge: str, name: str, machine: str
) -> None:
    """Runs in a thread of its own, which enters the namespace and ends in it."""
    with Netlink() as outside:
        with path.open() as namespace:
            _check(_libc.setns(namespace.fileno(), CLONE_NEWNET), f"setns {path}")
        _connect(outside, path, pod, gateway, bridge, name, machine)


def _connect(
    outside: Netlink,
    path: Path,
    pod: IPv4Interface,
    gateway: IPv4Address,
    bridge: str,
    interface: str,
    machine: str,
) -> None:
    """Join the namespace that this thread is in to the bridge; `outside` is where that one is.

    With the address of a `machine` that others may join, the pod's routes leave room for VXLAN from
    the start. The interface keeps its MTU: a bridge silently drops what one port cannot receive.
    """
    mtu_bytes = underlay_of(outside, IPv4Address(machine)).mtu_bytes if machine else 0
    with path.open() as namespace:
        mac = POD_MAC + pod.ip.packed
        outside.add_pair(interface, _there(outside, bridge), "eth0", mac, namespace.fileno())
    with Netlink() as inside:
        inside.set_up(_there(inside, "lo"))
        if pod.ip.is_loopback:
            route_loopback_addresses(inside)
        index = _there(inside, "eth0")
        inside.add_address(index, pod)
        inside.omit_ipv6_address(index)  # NetworkPolicy would not apply to it
        inside.set_up(index)
        if 0 < mtu_bytes < ETHERNET_MTU_BYTES + VXLAN_OVERHEAD_BYTES:
            inside.limit_network_mtu(index, pod.network, mtu_bytes - VXLAN_OVERHEAD_BYTES)
        inside.add_default_route(gateway, mtu_bytes if mtu_bytes < ETHERNET_MTU_BYTES else 0)
    outside.set_up(_there(outside, interface))


def _bridge_mac(name: str) -> bytes:
    return BRIDGE_MAC + hashlib.sha256(name.encode()).digest()[:5]


def _there(links: Netlink, name: str) -> int:
    """Return the number of a link that has to be there. Raises OSError."""
    index = links.index(name)
    if index is None:
        raise OSError(errno.ENODEV, f"interface {name} is gone")
    return index


def _remove_link(links: Netlink, name: str) -> None:
    """Remove a link unless it is gone, or just going."""
    index = links.index(name)
    if index is not None:
        try:
            links.remove_link(index)
        except OSError as error:
            if error.errno != errno.ENODEV:
                raise


def _passing_rule(bridge: str) -> tuple[str, ...]:
    return ("FORWARD", "-i", bridge, "-o", bridge, "-j", "ACCEPT")


def _let_pass(bridge: str) -> None:
    """Let pods reach each other where another engine makes the machine drop what it forwards."""
    iptables = shutil.which("iptables")
    if iptables is None:
        return
    rule = _passing_rule(bridge)
    command = [iptables, "--wait"]
    there = subprocess.run([*command, "-C", *rule], capture_output=True, check=False)
    if there.returncode != 0:
        # If iptables does not work here, pods still start; the proxy logs the error.
        subprocess.run([*command, "-I", *rule], capture_output=True, check=False)


def _forget_passing(bridge: str) -> None:
    """Undo `_let_pass`, as often as it was done."""
    iptables = shutil.which("iptables")
    if iptables is None:
        return
    command = [iptables, "--wait", "-D", *_passing_rule(bridge)]
    while subprocess.run(command, capture_output=True, check=False).returncode == 0:
        pass


def _check(result: int, what: str) -> None:
    if result != 0:
        number = ctypes.get_errno()
        raise OSError(number, f"{what}: {os.strerror(number)}")
