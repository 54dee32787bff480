"""Serves `healthCheckNodePort`, where load balancers check a node for ready endpoints.

Source: kube-proxy, pkg/proxy/healthcheck/service_health.go.
"""

import asyncio
import json
import socket
from collections.abc import Callable
from contextlib import suppress
from typing import Final

from ..core.table import Route

REQUEST_BYTES_MAX: Final = 8 << 10
REQUEST_TIMEOUT_S: Final = 5.0
CLIENTS_MAX: Final = 256
"""Maximum client connections; beyond this, the oldest is closed."""
ACCEPT_PAUSE_S: Final = 0.1
"""How long a listener pauses when out of file descriptors."""


class HealthChecks:
    """Responds to one HTTP request on each connection, whatever its path."""

    def __init__(self) -> None:
        self._loop = asyncio.get_running_loop()
        self._listeners: dict[socket.socket, Callable[[], Route]] = {}
        self._clients: dict[socket.socket, asyncio.TimerHandle] = {}
        """The open connections, oldest first, each with the timer that closes it."""

    def open(self, sock: socket.socket, route: Callable[[], Route]) -> None:
        """Serve a listening, non-blocking socket, and take ownership of it.

        `route` is called for each connection. Its result has the Service's `namespace/name`, and
        the current number of the Service's endpoints on this node.
        """
        self._listeners[sock] = route
        self._resume(sock)

    def close(self, sock: socket.socket) -> None:
        """Stop listening."""
        del self._listeners[sock]
        self._loop.remove_reader(sock)
        sock.close()

    def stop(self) -> None:
        """Close every socket."""
        for sock in list(self._listeners):
            self.close(sock)
        for client in list(self._clients):
            self._close_client(client)

    def _resume(self, sock: socket.socket) -> None:
        if sock in self._listeners:
            self._loop.add_reader(sock, self._accept, sock)

    def _accept(self, sock: socket.socket) -> None:
        try:
            client, _ = sock.accept()
        except BlockingIOError:
            return
        except OSError:
            self._loop.remove_reader(sock)
            self._loop.call_later(ACCEPT_PAUSE_S, self._resume, sock)
            return
        if len(self._clients) >= CLIENTS_MAX:
            self._close_client(next(iter(self._clients)))
        client.setblocking(False)
        self._clients[client] = self._loop.call_later(REQUEST_TIMEOUT_S, self._close_client, client)
        current_route = self._listeners[sock]()
        self._loop.add_reader(client, self._read, client, bytearray(), current_route)

    def _read(self, client: socket.socket, request: bytearray, route: Route) -> None:
        """Read more of a request. Once its head is complete, respond and close the connection."""
        with suppress(OSError):  # the client has disconnected
            try:
                received = client.recv(REQUEST_BYTES_MAX)
            except BlockingIOError:
                return
            request += received
            if b"\n\r\n" in request or b"\n\n" in request:
                head, body = _response(route)
                client.send(head if request.startswith(b"HEAD ") else head + body)
            elif received and len(request) < REQUEST_BYTES_MAX:
                return  # wait for the rest of the head
        self._close_client(client)

    def _close_client(self, client: socket.socket) -> None:
        self._clients.pop(client).cancel()
        self._loop.remove_reader(client)
        client.close()


def _response(route: Route) -> tuple[bytes, bytes]:
    namespace, _, name = route.service.partition("/")
    content = {
        "service": {"namespace": namespace, "name": name},
        "localEndpoints": route.local_endpoints,
        # the same event loop serves health checks and forwards traffic
        "serviceProxyHealthy": True,
    }
    body = json.dumps(content, indent="\t").encode()
    head = (
        f"HTTP/1.1 {'200 OK' if route.local_endpoints else '503 Service Unavailable'}\r\n"
        "Content-Type: application/json\r\n"
        "X-Content-Type-Options: nosniff\r\n"
        f"X-Load-Balancing-Endpoint-Weight: {route.local_endpoints}\r\n"
        f"Content-Length: {len(body)}\r\n"
        "Connection: close\r\n\r\n"
    )
    return head.encode(), body
