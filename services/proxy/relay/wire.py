"""The relay's access to single packets in the pod network, which ordinary sockets do not give.

It needs CAP_NET_RAW and CAP_NET_ADMIN in that network namespace. Root has both, and so does the
owner of a rootless cluster's namespaces.
"""

import errno
import fcntl
import socket
import struct
import sys
import termios
from collections.abc import Callable, Collection, Iterator
from contextlib import ExitStack, suppress
from typing import Final

from pybernetes.logs import get_logger

from ..core.table import LOOPBACK
from . import packets, syn_filters
from .packets import Address, Syn

RECEIVE_BYTES: Final = 4 << 20
"""The queue of copied SYNs, which holds about 10,000. Clients resend those that do not fit."""
SELF_TEST_TIMEOUT_S: Final = 2.0

_SOURCE_ADDRESS: Final = slice(12, 16)
"""A field of the IP header."""

_SO_RCVBUFFORCE: Final = 33
_SO_ORIGINAL_DST: Final = 80
_SOCKADDR_IN: Final = struct.Struct(">2xH4s8x")

# TCP_REPAIR exists to checkpoint connections. Source: linux/tcp.h.
_TCP_REPAIR: Final = 19
_TCP_REPAIR_QUEUE: Final = 20
_TCP_QUEUE_SEQ: Final = 21
_REPAIR_ON: Final = 1
_REPAIR_OFF_WITH_PROBE: Final = 0
_REPAIR_OFF: Final = -1
_RECEIVE_QUEUE: Final = 1
_SEND_QUEUE: Final = 2

CreateSocket = Callable[[int], socket.socket]
"""Returns a non-blocking IPv4 socket of a type, in some network namespace."""

CreateAnySocket = Callable[[int, int], socket.socket]
"""Returns a non-blocking IPv4 socket of a type and a protocol, in the pod network's namespace."""

log = get_logger("wire")


def host_socket(kind: int, protocol: int = 0) -> socket.socket:
    """Return a non-blocking socket in the proxy's own network namespace."""
    return socket.socket(socket.AF_INET, kind | socket.SOCK_NONBLOCK, protocol)


class Wire:
    """Two raw sockets: one receives copies of SYNs, and the other sends packets."""

    def __init__(self, create: CreateAnySocket = host_socket) -> None:
        """Open the sockets, and try them out. Raises OSError if the host does not allow that."""
        self._create = create
        with ExitStack() as cleanup:
            self.copies, self._sender = map(cleanup.enter_context, open_raw_sockets(create))
            self._hold_one_connection()
            syn_filters.copy_new_syns(self.copies, ports=())
            cleanup.pop_all()

    def close(self) -> None:
        """Close the sockets."""
        self.copies.close()
        self._sender.close()

    def fileno(self) -> int:
        """Return the descriptor that is readable while `syns` has any."""
        return self.copies.fileno()

    def copy_syns(self, ports: Collection[int]) -> None:
        """From now on, copy the new SYNs to these ports."""
        syn_filters.copy_new_syns(self.copies, ports)

    def syns(self, count_max: int) -> Iterator[Syn]:
        """Yield the copied SYNs that are waiting."""
        return read_syns(self.copies, count_max)

    def release(self, syn: Syn) -> None:
        """Pass a held SYN to its listener."""
        # The address chooses only the route. An external IP has none that leads to this host.
        _send(self._sender_at(syn.server[0]), packets.released(syn), LOOPBACK)

    def send(self, packet: bytes, destination_ip: str) -> None:
        """Send an IP packet. Like any packet, it may be lost."""
        source_ip = socket.inet_ntoa(packet[_SOURCE_ADDRESS])
        _send(self._sender_at(source_ip), packet, destination_ip)

    def _sender_at(self, local_ip: str) -> socket.socket:
        """Return the sending socket of the network namespace that has this address."""
        return self._sender

    def probe(self, sock: socket.socket, *, is_repeat: bool = False) -> None:
        """Make the remote end of a connection send an ACK. Raises OSError if it has ended.

        A repeat also sends the kernel's own probe, in case a firewall or a system other than Linux
        ignores ours.
        """
        remote = sock.getpeername()
        unacknowledged_bytes = queued_bytes(sock, termios.TIOCOUTQ)
        sock.setsockopt(socket.IPPROTO_TCP, _TCP_REPAIR, _REPAIR_ON)
        written = _next_sequence_number(sock, _SEND_QUEUE)
        received = _next_sequence_number(sock, _RECEIVE_QUEUE)
        off = _REPAIR_OFF_WITH_PROBE if is_repeat else _REPAIR_OFF
        sock.setsockopt(socket.IPPROTO_TCP, _TCP_REPAIR, off)
        # TCP_REPAIR clears this option, without which no new listener could bind the same port.
        sock.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        acknowledged = written - unacknowledged_bytes
        local = sock.getsockname()
        packet = packets.probe(local, remote, acknowledged=acknowledged, received=received)
        self.send(packet, remote[0])

    def original_destination(self, syn: Syn) -> Address:
        """Return the address that a SYN had before DNAT. Raises OSError."""
        # Only a connected socket can ask conntrack. In repair mode, it connects without a packet.
        with self._create(socket.SOCK_STREAM, 0) as sock:
            sock.setsockopt(socket.IPPROTO_TCP, _TCP_REPAIR, _REPAIR_ON)
            sock.bind(syn.server)
            sock.connect(syn.client)
            return original_destination(sock)

    def _hold_one_connection(self) -> None:
        """Hold, release and probe a connection on loopback. Raises OSError if that fails."""
        with ExitStack() as cleanup:
            listener = cleanup.enter_context(self._create(socket.SOCK_STREAM, 0))
            client = cleanup.enter_context(self._create(socket.SOCK_STREAM, 0))
            syn_filters.drop_new_syns(listener)
            listener.bind((LOOPBACK, 0))
            listener.listen()
            server = listener.getsockname()
            syn_filters.copy_new_syns(self.copies, ports=[server[1]])
            # Until now, the raw socket has received every TCP packet.
            for _ in read_syns(self.copies, sys.maxsize):
                pass
            with suppress(BlockingIOError):  # the connect is under way
                client.connect(server)
            self.copies.settimeout(SELF_TEST_TIMEOUT_S)
            syn = next(syn for syn in read_syns(self.copies, sys.maxsize) if syn.server == server)
            self.copies.setblocking(False)
            listener.setblocking(False)
            try:
                cleanup.enter_context(listener.accept()[0])
            except BlockingIOError:
                self.release(syn)
            else:
                raise OSError(errno.EOPNOTSUPP, "the kernel ignores socket filters")
            listener.settimeout(SELF_TEST_TIMEOUT_S)
            self.probe(cleanup.enter_context(listener.accept()[0]))


def open_raw_sockets(create: CreateAnySocket) -> tuple[socket.socket, socket.socket]:
    """Return a socket that receives copies of TCP packets, and one that sends. Raises OSError."""
    with ExitStack() as cleanup:
        copies = cleanup.enter_context(create(socket.SOCK_RAW, socket.IPPROTO_TCP))
        sender = cleanup.enter_context(create(socket.SOCK_RAW, socket.IPPROTO_RAW))
        try:
            copies.setsockopt(socket.SOL_SOCKET, _SO_RCVBUFFORCE, RECEIVE_BYTES)
        except PermissionError:  # only root may exceed net.core.rmem_max
            copies.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, RECEIVE_BYTES)
        cleanup.pop_all()
    return copies, sender


def read_syns(copies: socket.socket, count_max: int) -> Iterator[Syn]:
    """Yield the SYNs that are waiting in a raw socket."""
    for _ in range(count_max):
        try:
            packet = copies.recv(packets.HEADERS_BYTES_MAX)
        except BlockingIOError:
            return
        if syn := packets.parse_syn(packet):
            yield syn


def _send(sender: socket.socket, packet: bytes, destination_ip: str) -> None:
    try:
        sender.sendto(packet, (destination_ip, 0))
    except OSError as error:
        log.debug("packet dropped", destination=destination_ip, error=str(error))


def original_destination(sock: socket.socket) -> Address:
    """Return the address that an accepted connection had before DNAT. Raises OSError."""
    sockaddr = sock.getsockopt(socket.IPPROTO_IP, _SO_ORIGINAL_DST, _SOCKADDR_IN.size)
    port, address = _SOCKADDR_IN.unpack(sockaddr)
    return socket.inet_ntoa(address), port


def close_silently_later(sock: socket.socket) -> None:
    """Make `close` send neither a FIN nor a reset."""
    sock.setsockopt(socket.IPPROTO_TCP, _TCP_REPAIR, _REPAIR_ON)


def queued_bytes(sock: socket.socket, queue: int) -> int:
    """Return the length of a socket's send queue (TIOCOUTQ) or receive queue (FIONREAD)."""
    return int.from_bytes(fcntl.ioctl(sock, queue, bytes(4)), sys.byteorder)


def _next_sequence_number(sock: socket.socket, queue: int) -> int:
    sock.setsockopt(socket.IPPROTO_TCP, _TCP_REPAIR_QUEUE, queue)
    return sock.getsockopt(socket.IPPROTO_TCP, _TCP_QUEUE_SEQ)
