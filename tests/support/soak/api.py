"""The soak test's clients of the API server: REST, WebSocket and gRPC."""

import socket
import ssl
import struct
import threading
import time
from collections.abc import Iterator
from contextlib import closing, contextmanager
from functools import partial
from http.client import HTTPSConnection
from typing import Any

import orjson
import websocket

from pybernetes.machinery.resource import Json
from tests.support.apiserver_process import is_closed_by_server
from tests.support.local_cluster import LocalCluster
from tests.support.typed_client import TypedClient, secure_channel
from tests.support.waiting import STALL_S, until

HOST = "127.0.0.1"
CORE = "/api/v1/namespaces/default"
PODS = f"{CORE}/pods"
EVENTS = f"{CORE}/events"
CONNECTION_AGE_MAX_S = 5
"""A connection is not reused for longer, because its client certificate expires."""


class Api:
    """Requests as the administrator. Each thread has its own connection."""

    def __init__(self, cluster: LocalCluster) -> None:
        self._port = cluster.api_port
        self._files = cluster.admin
        self._connections: dict[int, tuple[HTTPSConnection, float]] = {}
        self._descriptors: Any = None

    def request(self, method: str, path: str, body: Any = None, **headers: str) -> tuple[int, Any]:
        """Return a response's status and its body, which is parsed if it is JSON."""
        thread = threading.get_ident()
        now_s = time.monotonic()
        connection, opened_s = self._connections.get(thread) or (self.connect(), now_s)
        if now_s - opened_s > CONNECTION_AGE_MAX_S or is_closed_by_server(connection):
            connection.close()
            connection = self.connect()
            opened_s = now_s
        self._connections[thread] = connection, opened_s
        fields = {name.replace("_", "-"): value for name, value in headers.items()}
        try:
            raw = None if body is None else orjson.dumps(body)
            connection.request(method, path, raw, {"Content-Type": "application/json", **fields})
            response = connection.getresponse()
            data = response.read()
        except BaseException:
            connection.close()
            raise
        is_json = "json" in response.getheader("Content-Type", "")
        return response.status, orjson.loads(data) if is_json else data.decode()

    def send(self, method: str, path: str, body: Any = None, **headers: str) -> Any:
        """Return the body of a request that must succeed."""
        status, tree = self.request(method, path, body, **headers)
        assert status < 300, f"{method} {path}: {status} {tree}"
        return tree

    def get(self, path: str) -> Any:
        return self.send("GET", path)

    def create(self, collection: str, tree: Json) -> str:
        """Create an object; return its path."""
        return f"{collection}/{self.send('POST', collection, tree)['metadata']['name']}"

    def put(self, collection: str, tree: Json) -> Any:
        return self.send("PUT", f"{collection}/{tree['metadata']['name']}", tree)

    def apply(self, collection: str, tree: Json) -> Any:
        path = f"{collection}/{tree['metadata']['name']}?fieldManager=soak&force=true"
        return self.send("PATCH", path, tree, Content_Type="application/apply-patch+yaml")

    def delete(self, *paths: str) -> None:
        """Delete objects and their dependents, and wait until they are gone."""
        for path in paths:
            self.send("DELETE", path)
        for path in paths:
            until(partial(self.status, path), 404, what=f"the deletion of {path}")

    def status(self, path: str) -> int:
        """Return the status of a GET."""
        return self.request("GET", path)[0]

    def connect(self, *, with_certificate: bool = True) -> HTTPSConnection:
        """Return a new connection."""
        context = self._context(with_certificate=with_certificate)
        return HTTPSConnection(HOST, self._port, context=context, timeout=STALL_S)

    def abandon(self, path: str) -> None:
        """Read the start of a streamed response, then reset the connection."""
        with closing(self.connect()) as connection:
            connection.request("GET", path)
            _reset_on_close(connection.sock)
            with connection.getresponse() as response:
                assert (response.status, len(response.read(1))) == (200, 1), path

    @contextmanager
    def websocket(self, path: str) -> Iterator[Any]:
        """Open a stream to a pod. It ends with a reset instead of a close frame."""
        stream: Any = websocket.create_connection(
            f"wss://{HOST}:{self._port}{path}",
            STALL_S,
            sslopt={"context": self._context(with_certificate=True)},
            subprotocols=["v5.channel.k8s.io"],
            http_no_proxy=[HOST],
        )
        try:
            _reset_on_close(stream.sock)
            yield stream
        finally:
            stream.shutdown()

    @contextmanager
    def grpc(self, *, with_certificate: bool = True) -> Iterator[TypedClient]:
        """Open a channel, whose calls are cancelled at the end. The first needs a certificate."""
        address = f"{HOST}:{self._port}"
        with secure_channel(address, self._files, with_certificate=with_certificate) as channel:
            client = TypedClient(channel, self._descriptors)
            for service in ("Pods", "ConfigMaps"):  # reflection, while its channel is open
                client.pool.FindServiceByName(f"kube.core.v1.{service}")
            self._descriptors = client.pool
            yield client

    def close(self) -> None:
        """Close the connections of all threads."""
        while self._connections:
            self._connections.popitem()[1][0].close()

    def _context(self, *, with_certificate: bool) -> ssl.SSLContext:
        context = ssl.create_default_context(cafile=self._files.ca)
        if with_certificate:
            context.load_cert_chain(self._files.cert, self._files.key)
        return context


def _reset_on_close(connection: Any) -> None:
    connection.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
