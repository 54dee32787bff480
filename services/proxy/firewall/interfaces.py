"""Lists the host's interfaces that have an IPv4 address, and tells which belong to a cluster."""

import errno
from collections.abc import Collection, Iterable
from ipaddress import IPv4Address, IPv4Network
from typing import NamedTuple

from pybernetes.linux import links
from pybernetes.linux.netlink import Netlink

from ..core.firewall import INTERFACE_PREFIX


class Interface(NamedTuple):
    """A network interface of the host."""

    number: int
    """The kernel's index, which stays when the interface is renamed."""
    name: str
    is_bridge: bool
    addresses: tuple[IPv4Address, ...]

    def is_pod_bridge(self, pods: IPv4Network) -> bool:
        """Return whether the pods of this network are attached to it."""
        return self.is_bridge and any(address in pods for address in self.addresses)

    def belongs_to_cluster(self, pod_networks: Collection[IPv4Network]) -> bool:
        """Return whether it is a bridge or a VXLAN device of one of these clusters."""
        has_our_name = self.name.startswith(INTERFACE_PREFIX.decode())
        # A node agent that was started by hand may have given its bridge any name.
        return has_our_name or any(self.is_pod_bridge(pods) for pods in pod_networks)


def list_interfaces(kernel: Netlink, also: Iterable[int] = ()) -> list[Interface]:
    """Return the interfaces with an address, except `lo`. Blocks. Raises OSError.

    `also` has the indexes of further interfaces, which are listed if they exist.
    """
    addresses_by_index: dict[int, list[IPv4Address]] = {index: [] for index in also}
    for index, address in kernel.all_addresses():
        addresses_by_index.setdefault(index, []).append(address.ip)
    interfaces = []
    for index, addresses in sorted(addresses_by_index.items()):
        try:
            link = links.link_of(kernel, index)
        except OSError as error:
            if error.errno == errno.ENODEV:
                continue
            raise
        if link.name != "lo":
            interface = Interface(
                number=index,
                name=link.name,
                is_bridge=link.kind == "bridge",
                addresses=tuple(addresses),
            )
            interfaces.append(interface)
    return interfaces
