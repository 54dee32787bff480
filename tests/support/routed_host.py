"""Networks around this thread's network namespace, to test which packets it forwards."""

import os
import select
import socket
from contextlib import ExitStack
from itertools import count

from tests.support.local_cluster import run
from tests.support.own_network import own_network
from tests.support.waiting import until

PORT = 9000
PATIENCE_S = 0.005
"""The kernel delivers a packet over veth pairs before `sendto` returns."""


class RoutedHost:
    """Each network has the host at PREFIX.1, and one other machine at PREFIX.2."""

    def __init__(self, stack: ExitStack) -> None:
        self._stack = stack
        self._sockets: dict[str, socket.socket] = {}
        self._numbers = count()
        run("ip", "link", "set", "lo", "up")

    def attach(self, interface: str, prefix: str) -> None:
        """Add a network, such as `attach("lan", "192.0.2")`."""
        with open("/proc/thread-self/ns/net") as host, own_network():
            host_path = f"/proc/{os.getpid()}/fd/{host.fileno()}"
            script = f"""link add eth0 type veth peer {interface} netns {host_path}
                address add {prefix}.2/24 dev eth0
                link set eth0 up
                route add default via {prefix}.1"""
            run("ip", "-batch", "-", stdin=script)
            machine = self._stack.enter_context(socket.socket(type=socket.SOCK_DGRAM))
            machine.bind((f"{prefix}.2", PORT))
        run("ip", "address", "add", f"{prefix}.1/24", "dev", interface)
        run("ip", "link", "set", interface, "up")
        self._sockets[interface] = machine
        until(lambda: "state UP" in run("ip", "link", "show", interface))

    def forwards(self, source: str, destination: str) -> bool:
        """Return whether a datagram gets from one network's machine to another's."""
        receiver = self._sockets[destination]
        payload = str(next(self._numbers)).encode()
        self._sockets[source].sendto(payload, receiver.getsockname())
        while select.select([receiver], [], [], PATIENCE_S)[0]:
            if receiver.recv(99) == payload:
                return True
        return False
