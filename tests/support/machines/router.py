"""The network of a lab: one namespace with a bridge for each subnet, which routes between them."""

import os
from contextlib import AbstractContextManager

from pybernetes.primitives.dataclass import dataclass

from .namespaces import entered, new_network, run_in

SUBNETS = ("192.0.2", "198.51.100")
"""Two /24 networks that are reserved for documentation (RFC 5737)."""
INTERFACE = "lan"
"""The interface name of the machine's end of the link."""
FILTER = """
flush ruleset
add table bridge lab
add chain bridge lab forward { type filter hook forward priority 0; }
add table ip lab
add chain ip lab forward { type filter hook forward priority 0; }
"""


@dataclass(frozen=True, slots=True)
class Port:
    """A machine's port on the router."""

    subnet: int
    host: int
    """The last octet of the machine's IP address."""

    @property
    def address(self) -> str:
        """The machine's address."""
        return f"{SUBNETS[self.subnet]}.{self.host}"

    @property
    def mac(self) -> str:
        """The machine's MAC address."""
        return f"02:00:00:00:{self.subnet:02x}:{self.host:02x}"

    @property
    def gateway(self) -> str:
        """The router's address in that subnet."""
        return f"{SUBNETS[self.subnet]}.1"

    @property
    def link(self) -> str:
        """The router's end of the link."""
        return f"port{self.host}"


class Router:
    """A router without an uplink.

    It reaches every running machine, despite partitions between them.
    """

    def __init__(self) -> None:
        self._net = new_network()
        setup = ["link set lo up"]
        for number, subnet in enumerate(SUBNETS):
            setup += [
                f"link add subnet{number} address 02:00:00:00:{number:02x}:01 up type bridge",
                f"address add {subnet}.1/24 dev subnet{number}",
            ]
        self.run("ip", "-batch", "-", stdin="\n".join(setup))
        with self.network(), open("/proc/sys/net/ipv4/ip_forward", "w") as forwarding:
            forwarding.write("1")

    def close(self) -> None:
        """Release the network namespace."""
        os.close(self._net)

    def network(self) -> AbstractContextManager[None]:
        """Put this thread into the router's network namespace."""
        return entered(self._net, "net")

    def run(self, *command: str, stdin: str = "") -> str:
        """Run a command on the router; the bridges are subnet0 and subnet1.

        Raises AssertionError.
        """
        return run_in(self._net, "router", *command, stdin=stdin)

    def plug(self, port: Port, pid: int) -> None:
        """Link the network namespace of a process to its subnet."""
        peer = f"{INTERFACE} address {port.mac} netns {pid}"
        link = f"link add {port.link} master subnet{port.subnet} up type veth peer {peer}"
        self.run("ip", *link.split())

    def unplug(self, port: Port) -> None:
        """Take a link down."""
        self.run("ip", "link", "set", port.link, "down")

    def remove(self, port: Port) -> None:
        """Delete a link."""
        self.run("ip", "link", "delete", port.link)

    def drop(self, *directions: tuple[Port | None, Port | None]) -> None:
        """Silently drop the IP packets of each (source, destination); None is any machine.

        ARP still passes, or a cut in one direction would soon block the other too.
        """
        rules = []
        for source, destination in directions:
            bridged = routed = ""
            if source:
                bridged += f" iifname {source.link}"
                routed += f" ip saddr {source.address}"
            if destination:
                bridged += f" oifname {destination.link}"
                routed += f" ip daddr {destination.address}"
            rules.append(f"add rule bridge lab forward{bridged} ether type != arp drop\n")
            rules.append(f"add rule ip lab forward{routed} drop\n")
        self.run("nft", "-f", "-", stdin=FILTER + "".join(rules))
