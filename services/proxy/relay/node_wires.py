"""A `Wire` that also covers the nodes' own networks, each of which needs its own raw sockets.

Only a node's network has the node's IP, so a connection's local address tells which sockets to use.
"""

import select
import socket
from collections.abc import Collection, Iterator

from . import syn_filters
from .packets import Syn
from .wire import CreateAnySocket, Wire, host_socket, open_raw_sockets, read_syns


class NodeWires(Wire):
    """The raw sockets of the pod network, and those of each node."""

    def __init__(self, create: CreateAnySocket = host_socket) -> None:
        self._senders_by_node: dict[str, socket.socket] = {}
        self._copies_by_node: dict[str, socket.socket] = {}
        self._copies_by_fd: dict[int, socket.socket] = {}
        self._node_ports: Collection[int] = ()
        super().__init__(create)
        self._epoll = select.epoll()
        self._watch(self.copies)

    def add_node(self, node_ip: str, create: CreateAnySocket) -> None:
        """Cover a node's network. Raises OSError."""
        copies, sender = open_raw_sockets(create)
        syn_filters.copy_new_syns(copies, self._node_ports)
        self._copies_by_node[node_ip] = copies
        self._senders_by_node[node_ip] = sender
        self._watch(copies)

    def remove_node(self, node_ip: str) -> None:
        """Undo `add_node`, if it was called."""
        if (copies := self._copies_by_node.pop(node_ip, None)) is None:
            return
        self._epoll.unregister(copies)
        del self._copies_by_fd[copies.fileno()]
        copies.close()
        self._senders_by_node.pop(node_ip).close()

    def close(self) -> None:
        for node_ip in list(self._copies_by_node):
            self.remove_node(node_ip)
        self._epoll.close()
        super().close()

    def fileno(self) -> int:
        return self._epoll.fileno()

    def copy_syns(self, ports: Collection[int]) -> None:
        super().copy_syns(ports)
        # A node's network sees only that node's SYNs. Copying them all spares a new filter for
        # each node whenever a port comes or goes.
        node_ports = syn_filters.ALL_PORTS if ports else ()
        if node_ports == self._node_ports:
            return
        self._node_ports = node_ports
        for copies in self._copies_by_node.values():
            syn_filters.copy_new_syns(copies, self._node_ports)

    def syns(self, count_max: int) -> Iterator[Syn]:
        for fd, _ in self._epoll.poll(0):
            copies = self._copies_by_fd[fd]
            for syn in read_syns(copies, count_max):
                # A SYN to a node's 127.0.0.1 is not for the host's listener at that address.
                server_ip, _ = syn.server
                if copies is self._copies_by_node.get(server_ip, self.copies):
                    yield syn

    def _sender_at(self, local_ip: str) -> socket.socket:
        return self._senders_by_node.get(local_ip) or super()._sender_at(local_ip)

    def _watch(self, copies: socket.socket) -> None:
        self._copies_by_fd[copies.fileno()] = copies
        self._epoll.register(copies, select.EPOLLIN)
