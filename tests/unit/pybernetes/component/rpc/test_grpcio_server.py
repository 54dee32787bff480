"""grpc.aio behind a front-end listener: client identity, large messages and draining."""

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path

import grpc
import pytest

from pybernetes.cluster.pki.issuer import issue, make_ca
from pybernetes.component.clock import SystemClock
from pybernetes.component.rpc.grpcio_server import GrpcioServer
from pybernetes.component.rpc.server import MESSAGE_BYTES_MAX, failure, peer_identity
from pybernetes.component.tls import TlsFiles, channel_credentials, lenient_ssl_context
from pybernetes.transport.http.front import Front, require_client_certificate
from pybernetes.transport.methods import Methods

OPTIONS = [("grpc.enable_http_proxy", 0), ("grpc.max_receive_message_length", -1)]


class Shared:
    """A port that grpc.aio shares with HTTP, as it does without ngh2."""

    def __init__(self, directory: Path, tasks: asyncio.TaskGroup, needs_certificate: bool) -> None:
        ca = make_ca(directory)
        self.files = issue(ca, "dev", ("devs",), ("127.0.0.1",), directory)
        self.methods = Methods()
        self.rpc = GrpcioServer(self.methods, failure, MESSAGE_BYTES_MAX, MESSAGE_BYTES_MAX)
        self.entered = asyncio.Event()
        self.released = asyncio.Event()
        methods = {"Who": self.identify, "Echo": self.echo}
        handlers = {k: grpc.unary_unary_rpc_method_handler(v) for k, v in methods.items()}
        self.methods.add_generic_rpc_handlers(
            [grpc.method_handlers_generic_handler("Test", handlers)]
        )
        accept = require_client_certificate(self.rpc.relay) if needs_certificate else self.rpc.relay
        context = lenient_ssl_context(self.files)
        self.front = Front(self.page, tasks, SystemClock(), context=context, grpc=accept)

    async def page(self, request, reply) -> None:
        await reply.respond(404, (), b"")

    async def identify(self, request: bytes, context) -> bytes:
        identity = peer_identity(context)
        name = f"{identity.user} {identity.groups}" if identity else "nobody"
        return f"{name} at {context.peer().rpartition(':')[0]}".encode()

    async def echo(self, request: bytes, context) -> bytes:
        self.entered.set()
        await self.released.wait()
        return request

    def dial(self, files: TlsFiles | None) -> grpc.aio.Channel:
        anonymous = grpc.ssl_channel_credentials(self.files.ca.read_bytes())
        credentials = channel_credentials(files) if files else anonymous
        return grpc.aio.secure_channel(f"127.0.0.1:{self.front.port}", credentials, OPTIONS)


@asynccontextmanager
async def shared(directory: Path, *, needs_certificate: bool = False) -> AsyncIterator[Shared]:
    async with asyncio.TaskGroup() as tasks:
        server = Shared(directory, tasks, needs_certificate)
        await server.front.start("127.0.0.1:0")
        await server.rpc.start()
        try:
            yield server
        finally:
            await server.front.drain(0)
            await server.rpc.stop(0)


async def identify(channel: grpc.aio.Channel) -> str:
    async with channel:
        try:
            return (await channel.unary_unary("/Test/Who")(b"")).decode()
        except grpc.aio.AioRpcError as error:
            return error.code().name


@pytest.mark.core
@pytest.mark.parametrize(
    ("needs_certificate", "unauthenticated"),
    [(False, "nobody at ipv4:127.0.0.1"), (True, "UNAUTHENTICATED")],
)
async def test_handlers_get_the_client_identity_and_address(
    tmp_path: Path, needs_certificate: bool, unauthenticated: str
) -> None:
    async with shared(tmp_path / "ours", needs_certificate=needs_certificate) as port:
        assert await identify(port.dial(port.files)) == "dev ('devs',) at ipv4:127.0.0.1"
        assert await identify(port.dial(None)) == unauthenticated
        other = issue(make_ca(tmp_path / "other"), "dev", (), (), tmp_path / "other")
        assert (
            await identify(port.dial(TlsFiles(port.files.ca, other.cert, other.key)))
            == unauthenticated
        )


async def test_private_socket_cannot_be_reached_by_a_name(tmp_path: Path, monkeypatch) -> None:
    (tmp_path / "tmp").mkdir()
    monkeypatch.setattr("tempfile.tempdir", str(tmp_path / "tmp"))
    async with shared(tmp_path) as port:
        assert list((tmp_path / "tmp").iterdir()) == []
        assert await identify(port.dial(None)) == "nobody at ipv4:127.0.0.1"


async def test_without_a_temporary_directory_only_relayed_calls_are_served(
    tmp_path: Path, monkeypatch
) -> None:
    monkeypatch.setattr("tempfile.tempdir", str(tmp_path / "missing"))
    async with shared(tmp_path) as port:
        assert await identify(port.dial(None)) == "nobody at ipv4:127.0.0.1"
        address = port.rpc.relay.address.replace("\0", "unix-abstract:")
        assert await identify(grpc.aio.insecure_channel(address, OPTIONS)) == "UNAUTHENTICATED"


async def test_call_in_flight_finishes_during_drain(tmp_path: Path) -> None:
    message = bytes(range(256))
    async with shared(tmp_path) as port, port.dial(port.files) as channel:
        call = channel.unary_unary("/Test/Echo")(message)
        await port.entered.wait()
        await port.front.drain(600)  # does not wait for relayed connections
        async with asyncio.TaskGroup() as tasks:
            tasks.create_task(port.rpc.stop(600))
            asyncio.get_running_loop().call_soon(port.released.set)
            assert await call == message
