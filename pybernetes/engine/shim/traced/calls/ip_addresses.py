"""Translates IP addresses, so that containers have their own ports on the host's network.

    a server binds                  and really gets
    all addresses                   the spec's `ip`, which is in 127/8
    localhost                       a private localhost: a second address, derived from `ip`
    either, on an IPv6-only socket  a free port of ::1, since IPv6 has no other loopback address

The containers with one IP share the directory `spec.ports`. A symlink there publishes each moved
server, so that its clients on localhost find it. Every other port of localhost is the host's.

    PORT, PORT-udp        points to the server's real IP
    PORT-6, PORT-udp-6    points to the real port of an IPv6-only server

On top of that, `Ports` moves the ports that the cluster cannot bind on the host.

An address is the bytes of a `struct sockaddr`.
"""

import errno
import os
from contextlib import suppress
from socket import AF_INET6, inet_aton, socket

from pybernetes.linux.high_ports import Ports, is_cluster_address

from ....spec import Spec
from ..actions import Action, Rewrite
from ..files import ResolvedFile
from ..thread import Thread, as_int
from . import sockaddr
from .file_arguments import file_of_descriptor

PRIVATE_LOCALHOST_OFFSET = 160
"""Subtracted from the IP's second byte: 127.200.0.5 has the private localhost 127.40.0.5.

No cluster chooses its addresses from the resulting range.
"""
UDP_SUFFIX = "-udp"
IPV6_ONLY_SUFFIX = "-6"
LOCAL_IPS = sockaddr.ANY_IPS + sockaddr.LOCALHOST_IPS
REMEMBERED_ADDRESSES_MAX = 4096

# Calls such as getsockname must return the address that the program gave, so it is remembered. A
# socket may have several. The key of each is the real endpoint of a peer, or one of these.
OWN_ADDRESS = b"own"
"""The address to which the socket is bound."""
PORT_NOT_YET_READ = b"any"
"""The socket was bound to port 0, and the program has not yet asked which port it got."""


class IpAddresses:
    """One tracer's translation. Each method concerns the socket in the call's first argument."""

    def __init__(self, spec: Spec) -> None:
        self._links_directory = spec.ports
        diverted_ports = spec.diverted_ports or f"{spec.ports}/diverted"
        self._ports = Ports(diverted_ports, spec.high_ports, spec.private_prefix)
        self._has_own_ip = bool(spec.ip)
        self._ip = inet_aton(spec.ip or "127.0.0.1")
        second_byte = (self._ip[1] - PRIVATE_LOCALHOST_OFFSET) % 256
        self._private_localhost = bytes([127, second_byte]) + self._ip[2:]
        self._given_addresses: dict[tuple[int, bytes], bytes] = {}
        """The latest addresses that programs gave, by the socket's inode and an address key."""

    def bind(self, thread: Thread, given: bytes) -> Action:
        """Replace the address to bind, and publish the server once the call succeeds.

        The first attempt uses an IPv4 address. Only its failure reveals an IPv6-only socket, and
        the call is then repeated with an IPv6 address. Returns None if the call can run unchanged.
        """
        if self._has_own_ip and sockaddr.port(given) == 0:
            self._remember(thread, PORT_NOT_YET_READ, given)
        is_udp = _is_udp(thread)
        needs_link = self._is_fixed_local_port(given)
        is_ipv6_retry = thread.repetitions > 0
        if is_ipv6_retry:
            real = _find_free_ipv6_address(given)
        else:
            real = self._choose_server_address(given, is_udp=is_udp)
        if real == given:
            return None

        def publish_or_repeat(result: int) -> int | None:
            """Given the kernel's result, return what the program sees, or None to repeat."""
            if needs_link and not is_ipv6_retry and _needs_real_ipv6(given, error_number=-result):
                return None
            if result != 0:
                return result
            self._remember(thread, OWN_ADDRESS, given)
            link = self._server_link(given, is_udp=is_udp)
            if is_ipv6_retry:
                self._replace_link(link + IPV6_ONLY_SUFFIX, target=str(sockaddr.port(real)))
            elif needs_link:
                self._replace_link(link, target=sockaddr.ipv4_text(real))
            return 0

        return Rewrite(arguments={1: real}, on_return=publish_or_repeat)

    def _choose_server_address(self, given: bytes, *, is_udp: bool) -> bytes:
        if not self._is_fixed_local_port(given):
            address = given
        elif sockaddr.ip(given) in sockaddr.ANY_IPS:
            address = sockaddr.with_ipv4(given, self._ip)
        else:
            address = sockaddr.with_ipv4(given, self._private_localhost)
        ipv4 = sockaddr.ipv4_text(address)
        if not ipv4:
            return address
        if is_udp:
            real_port = self._ports.real(ipv4, sockaddr.port(address), is_tcp=False)
        else:
            real_port = self._ports.divert_if_taken(ipv4, sockaddr.port(address))
        return sockaddr.with_port(address, real_port)

    def source_for(self, destination: bytes) -> bytes | None:
        """Return the address from which to connect, unless the kernel should choose."""
        real_ip = self._ports.real_host(sockaddr.ipv4_text(destination))
        if self._has_own_ip and is_cluster_address(real_ip):
            return sockaddr.with_port(sockaddr.with_ipv4(destination, self._ip), 0)
        return None

    def prepare_destination(self, thread: Thread, given: bytes) -> bytes:
        """Return the real address of a peer, and remember how the program named that peer."""
        is_udp = _is_udp(thread)
        server = given
        if self._is_fixed_local_port(given):
            server = self._find_local_server(given, is_udp=is_udp)
        elif self._ports.private_prefix and (named_ip := sockaddr.ipv4_text(given)):
            server = sockaddr.with_ipv4(given, inet_aton(self._ports.real_host(named_ip)))
        real = server
        if ipv4 := sockaddr.ipv4_text(server):
            real_port = self._ports.real(ipv4, sockaddr.port(server), is_tcp=not is_udp)
            real = sockaddr.with_port(server, real_port)
        if server != given:
            self._remember(thread, sockaddr.endpoint(real), given)
        return real

    def _find_local_server(self, given: bytes, *, is_udp: bool) -> bytes:
        """Return the address that a link publishes for a port of localhost, or else `given`."""
        link = self._server_link(given, is_udp=is_udp)
        if os.path.islink(link):
            return sockaddr.with_ipv4(given, inet_aton(os.readlink(link)))
        ipv6_link = link + IPV6_ONLY_SUFFIX
        is_ipv6 = not sockaddr.ipv4_text(given)
        if is_ipv6 and os.path.islink(ipv6_link):
            return sockaddr.with_port(given, int(os.readlink(ipv6_link)))
        return given

    def translate_back(self, thread: Thread, real: bytes, *, is_peer: bool) -> bytes:
        """Return the container's form of an address that the kernel has returned.

        Once that reveals the port of a socket that was bound to port 0, stale links are removed.
        """
        if self._given_addresses:
            inode = _socket_file(thread).status.st_ino
            if not is_peer and (inode, PORT_NOT_YET_READ) in self._given_addresses:
                del self._given_addresses[inode, PORT_NOT_YET_READ]
                self._remove_stale_links(thread, real)
            address_key = sockaddr.endpoint(real) if is_peer else OWN_ADDRESS
            if given := self._given_addresses.get((inode, address_key)):
                return given.ljust(len(real), b"\0")[: len(real)]
        address = real
        if ipv4 := sockaddr.ipv4_text(real):
            address = sockaddr.with_port(real, self._ports.nominal(ipv4, sockaddr.port(real)))
        if self._has_own_ip and sockaddr.ip(real).endswith(self._private_localhost):
            address = sockaddr.with_ipv4(address, sockaddr.LOCALHOST_IPV4)
        return address

    def _is_fixed_local_port(self, address: bytes) -> bool:
        """Return whether an address is a fixed port that a network namespace would keep apart."""
        if not self._has_own_ip:
            return False
        return sockaddr.port(address) != 0 and sockaddr.ip(address) in LOCAL_IPS

    def _remember(self, thread: Thread, address_key: bytes, given: bytes) -> None:
        inode = _socket_file(thread).status.st_ino
        self._given_addresses[inode, address_key] = given
        if len(self._given_addresses) > REMEMBERED_ADDRESSES_MAX:
            oldest_key = next(iter(self._given_addresses))
            del self._given_addresses[oldest_key]

    def _server_link(self, address: bytes, *, is_udp: bool) -> str:
        suffix = UDP_SUFFIX if is_udp else ""
        return f"{self._links_directory}/{sockaddr.port(address)}{suffix}"

    def _replace_link(self, link: str, *, target: str) -> None:
        os.makedirs(self._links_directory, exist_ok=True)
        new_link = f"{self._links_directory}/new-{os.getpid()}"
        os.symlink(target, new_link)
        os.rename(new_link, link)

    def _remove_stale_links(self, thread: Thread, address: bytes) -> None:
        """Forget an earlier server with the port that the kernel has now chosen for a socket."""
        link = self._server_link(address, is_udp=_is_udp(thread))
        for stale_link in (link, link + IPV6_ONLY_SUFFIX):
            with suppress(FileNotFoundError):
                os.unlink(stale_link)


def _needs_real_ipv6(given: bytes, *, error_number: int) -> bool:
    """Return whether a bind has failed because an IPv6 address was replaced with an IPv4 one."""
    if sockaddr.family(given) != AF_INET6:
        return False
    if error_number == errno.EADDRINUSE:  # the server has bound 127.0.0.1 too
        return sockaddr.ip(given) == sockaddr.LOCALHOST_IPV6
    return error_number in (errno.EINVAL, errno.EADDRNOTAVAIL)


def _find_free_ipv6_address(given: bytes) -> bytes:
    with socket(AF_INET6) as probe:
        try:
            probe.bind(("::1", 0))
        except OSError:  # a host without ::1 has no IPv6 clients either, so any port will do
            return sockaddr.with_port(sockaddr.with_ipv6(given, sockaddr.ANY_IPV6), 0)
        free_port = probe.getsockname()[1]
    return sockaddr.with_port(sockaddr.with_ipv6(given, sockaddr.LOCALHOST_IPV6), free_port)


def _socket_file(thread: Thread) -> ResolvedFile:
    return file_of_descriptor(thread, as_int(thread.arguments[0]))


def _is_udp(thread: Thread) -> bool:
    return _socket_file(thread).read_attribute("system.sockprotoname").startswith(b"UDP")
