"""A gateway server in the test's event loop, with clients and backends that the test scripts."""

import asyncio
import datetime
import random
import ssl
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress
from dataclasses import replace
from functools import cache
from typing import Any, Final

from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec

from pybernetes.api.discovery_v1 import EndpointSlice
from pybernetes.client.informer import Informer, Informers
from pybernetes.client.objects import ObjectsClient
from pybernetes.component.rpc.channel import dial
from pybernetes.services.proxy.core.gateway import model
from pybernetes.services.proxy.core.load import Load
from pybernetes.services.proxy.gateway.limits import GatewayLimits
from pybernetes.services.proxy.gateway.server import Address, GatewayServer
from pybernetes.services.proxy.relay.sockets import Network
from pybernetes.testing.ports import free_port
from pybernetes.transport import key_pairs
from tests.support.waiting import eventually

from .objects import FakeObjects

HOST: Final = "127.0.0.1"
OWNER: Final = "Ingress default/shop"
GET: Final = b"GET / HTTP/1.1\r\nHost: shop\r\n\r\n"
OK: Final = b"HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\nok"


def target(service: str = "web", **fields: Any) -> model.Target:
    """Return a target for a Service of `Lab.endpoints`."""
    return model.Target(service=model.ServicePortRef("default", service, "http"), **fields)


def rule(path: str = "/", **fields: Any) -> model.Rule:
    """Return a rule for a path prefix; by default it forwards to the Service `web`."""
    defaults = {"owner": OWNER, "match": model.Match(path=path), "targets": (target(),)}
    return model.Rule(**(defaults | fields))  # type: ignore[arg-type]


@cache
def certificate(name: str) -> model.Certificate:
    """Return a self-signed certificate."""
    key = ec.generate_private_key(ec.SECP256R1())
    subject = x509.Name([x509.NameAttribute(x509.NameOID.COMMON_NAME, name)])
    start, end = (datetime.datetime(year, 1, 1, tzinfo=datetime.UTC) for year in (2020, 2120))
    builder = x509.CertificateBuilder(subject, subject, key.public_key(), 1, start, end)
    pem = serialization.Encoding.PEM
    return model.Certificate(
        chain=builder.sign(key, hashes.SHA256()).public_bytes(pem),
        key=key.private_bytes(pem, serialization.PrivateFormat.PKCS8, serialization.NoEncryption()),
    )


def client_context(*alpn: str) -> ssl.SSLContext:
    """Return a context that accepts any certificate."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname = False
    context.verify_mode = ssl.CERT_NONE
    context.set_alpn_protocols(alpn)
    return context


class Wire:
    """One end of a TCP connection."""

    def __init__(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        self.reader = reader
        self.writer = writer
        self.send = writer.write

    @property
    def peer_name(self) -> str:
        """The common name in the peer's certificate."""
        der = self.writer.get_extra_info("ssl_object").getpeercert(True)
        return x509.load_der_x509_certificate(der).subject.rfc4514_string().removeprefix("CN=")

    async def head(self) -> list[str]:
        """Read the next HTTP message head and return its lines."""
        return (await self.reader.readuntil(b"\r\n\r\n")).decode("latin-1").split("\r\n")[:-2]

    async def message(self) -> tuple[list[str], bytes]:
        """Return the next HTTP message's head and body. Trailers are appended to the head."""
        head = await self.head()
        body = b""
        fields = dict(line.lower().split(": ", 1) for line in head[1:])
        if "transfer-encoding" not in fields:
            return head, await self.reader.readexactly(int(fields.get("content-length", 0)))
        while size := int(await self.reader.readuntil(b"\r\n"), 16):
            body += (await self.reader.readexactly(size + 2))[:-2]
        while line := (await self.reader.readuntil(b"\r\n"))[:-2]:
            head.append(line.decode())
        return head, body

    async def status(self) -> int:
        """Read a response, and return its status code."""
        return int((await self.message())[0][0].split()[1])

    async def rest(self) -> bytes:
        """Read until the connection is closed or reset."""
        data = b""
        with suppress(ConnectionError):
            while chunk := await self.reader.read(1 << 20):
                data += chunk
        return data


class ScriptedBackend:
    """A listening port whose connections are handed to the test."""

    server: asyncio.Server
    port: int

    def __init__(self) -> None:
        self.accepted: asyncio.Queue[Wire] = asyncio.Queue()

    async def request(self) -> tuple[Wire, list[str], bytes]:
        """Return the next connection, and the head and body of its first request."""
        wire = await self.accepted.get()
        return wire, *await wire.message()


class Lab:
    """A gateway server with one address."""

    def __init__(
        self,
        objects: FakeObjects,
        slices: Informer[EndpointSlice],
        tasks: asyncio.TaskGroup,
        limits: GatewayLimits,
    ) -> None:
        self.network = Network()
        self.load = Load()
        self.reports: list[tuple[str, Address, OSError | None]] = []
        self.server = GatewayServer(
            self.network,
            slices,
            self.load,
            random.Random(1),
            tasks,
            lambda *report: self.reports.append(report),
            limits,
        )
        self.address = (HOST, free_port())
        self._objects = objects
        self._slices = slices
        self._wires: list[Wire] = []
        self._servers: list[asyncio.Server] = []

    def serve(self, *rules: model.Rule) -> None:
        """Serve rules for any host, without TLS."""
        self.listen(model.Listener(hosts=(model.VirtualHost(hostname="", rules=rules),)))

    def listen(self, *listeners: model.Listener, is_tls: bool = False) -> None:
        """Configure the gateway with these listeners."""
        port = model.Port(
            owner="test", number=80, addresses=(self.address,), is_tls=is_tls, listeners=listeners
        )
        self.server.apply("test", [port])

    async def endpoints(self, service: str, *ports: int) -> None:
        """Set a Service's endpoints to these loopback ports."""
        ports_by_name = {f"{service}-{port}": port for port in ports}
        labels = {"kubernetes.io/service-name": service}
        for name, port in ports_by_name.items():
            part = {
                "metadata": {"name": name, "labels": labels},
                "addressType": "IPv4",
                "ports": [{"name": "http", "port": port}],
                "endpoints": [{"addresses": [HOST]}],
            }
            self._objects.put(EndpointSlice, part, "default")
        for each in self._objects.list(EndpointSlice, "default"):
            if each.metadata.labels == labels and each.metadata.name not in ports_by_name:
                self._objects.remove(EndpointSlice, each.metadata.name, "default")
        await eventually(lambda: self._slices.revision >= self._objects.store.revision)

    async def backend(
        self, service: str = "web", *, tls_name: str = "", host: str = HOST
    ) -> ScriptedBackend:
        """Start a backend; it becomes the only endpoint of `service`, if that is not empty."""
        backend = ScriptedBackend()
        context = None
        if tls_name:
            context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
            pair = certificate(tls_name)
            key_pairs.load(context, (pair.chain, pair.key))

        def accept(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
            self._wires.append(Wire(reader, writer))
            backend.accepted.put_nowait(self._wires[-1])
            # the connection was accepted just before the server closed
            if not backend.server.is_serving():
                writer.transport.abort()

        backend.server = await asyncio.start_server(accept, host, 0, ssl=context)
        backend.port = backend.server.sockets[0].getsockname()[1]
        self._servers.append(backend.server)
        if service:
            await self.endpoints(service, backend.port)
        return backend

    async def client(self, data: bytes = b"", **tls: Any) -> Wire:
        """Connect, and send `data`. With `server_hostname`, use TLS."""
        if tls:
            tls.setdefault("ssl", client_context())
        wire = Wire(*await asyncio.open_connection(*self.address, **tls))
        self._wires.append(wire)
        wire.send(data)
        return wire

    async def close(self) -> None:
        """Close the test's own sockets."""
        for server in self._servers:
            server.close()
        for wire in self._wires:
            wire.writer.transport.abort()
        await self.server.drain()


class _Stop(Exception):
    """Stops the task group."""


@asynccontextmanager
async def gateway_lab(**limits: Any) -> AsyncIterator[Lab]:
    """Run a gateway server with these `GatewayLimits`."""
    async with FakeObjects() as objects, dial(objects.target, None) as channel:
        ready: asyncio.Future[Lab] = asyncio.get_running_loop().create_future()
        stop = asyncio.Event()

        async def run() -> None:
            try:
                async with asyncio.TaskGroup() as tasks:
                    informers = Informers(ObjectsClient(channel, field_manager="test"), tasks)
                    slices = informers.of(EndpointSlice)
                    informers.start()
                    await slices.synced.wait()
                    gateway_limits = replace(GatewayLimits(sweep_s=0.02), **limits)
                    ready.set_result(Lab(objects, slices, tasks, gateway_limits))
                    try:
                        await stop.wait()
                    finally:
                        await ready.result().close()
                    raise _Stop
            except* _Stop:
                pass

        running = asyncio.ensure_future(run())  # fixture setup and teardown run in different tasks
        try:
            yield await ready
        finally:
            stop.set()
            await running
