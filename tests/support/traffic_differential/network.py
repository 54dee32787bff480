"""A network namespace in which the test opens sockets: a pod's, or the node's."""

import asyncio
import errno
import itertools
import socket
import struct
from pathlib import Path

from tests.support.machines.namespaces import entered, run_in

from .steps import Protocol

SOCKET_TYPES = {Protocol.TCP: socket.SOCK_STREAM, Protocol.UDP: socket.SOCK_DGRAM}
CLIENT_PORTS = range(11_000, 30_000)
"""Above the ports of servers, and below the NodePorts and the kernel's ephemeral ports."""
DROP_ALL = """
table ip vanished {
    chain input { type filter hook input priority 0; iif != lo drop; }
    chain output { type filter hook output priority 0; oif != lo drop; }
}
"""

Address = tuple[str, int]


class Network:
    def __init__(self, descriptor: int) -> None:
        self.descriptor = descriptor
        self.has_vanished = False
        self._client_ports = itertools.cycle(CLIENT_PORTS)
        lift_icmp_limit(descriptor)

    def bound_socket(self, protocol: Protocol, port: int) -> socket.socket:
        """Return a non-blocking socket at this port of all addresses."""
        with entered(self.descriptor, "net"):
            sock = socket.socket(socket.AF_INET, SOCKET_TYPES[protocol])
        try:
            sock.setblocking(False)
            sock.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, protocol is Protocol.TCP)
            sock.bind(("0.0.0.0", port))
        except OSError:
            sock.close()
            raise
        return sock

    def client_socket(self, protocol: Protocol) -> socket.socket:
        """Return a socket at a port that has long been unused.

        A port of the kernel's choice could meet the conntrack entry of an earlier client.
        """
        for port in itertools.islice(self._client_ports, len(CLIENT_PORTS)):
            try:
                return self.bound_socket(protocol, port)
            except OSError as error:
                if error.errno != errno.EADDRINUSE:
                    raise
        raise AssertionError("all client ports are in use")

    async def vanish(self) -> None:
        await self._run_nft(DROP_ALL)
        self.has_vanished = True

    async def reappear(self) -> None:
        if self.has_vanished:
            self.has_vanished = False
            await self._run_nft("delete table ip vanished")

    async def _run_nft(self, commands: str) -> None:
        await asyncio.to_thread(run_in, self.descriptor, "pod", "nft", "-f", "-", stdin=commands)


def lift_icmp_limit(namespace: int) -> None:
    """The kernel's rate limit on ICMP errors would turn most refusals of a sample into silence."""
    with entered(namespace, "net"):
        Path("/proc/sys/net/ipv4/icmp_ratemask").write_text("0")


def abort(sock: socket.socket) -> None:
    """Close a socket with a RST, after which conntrack soon forgets the connection."""
    if sock.fileno() >= 0:
        sock.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
        sock.close()
