"""Cancelling a TLS connection at any moment logs nothing, and leaves nothing open."""

import asyncio
import gc
import select
import socket
import ssl
from collections.abc import Callable, Iterator
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import suppress

import pytest
import uvloop

from pybernetes.testing.ports import free_port
from pybernetes.transport import key_pairs
from pybernetes.transport.event_loop import EventLoop
from tests.support.gateway_lab import certificate
from tests.support.waiting import eventually

NAME = "server.test"
TIMEOUT_S = 60.0
ITERATIONS = range(1, 7)
"""The iterations of the loop in which a connection is cancelled. They cover the whole handshake."""


def complete_handshake(connection: socket.socket) -> None:
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    pair = certificate(NAME)
    key_pairs.load(context, (pair.chain, pair.key))
    with suppress(OSError), context.wrap_socket(connection, server_side=True) as secured:
        wait_for_close(secured)


def refuse_handshake(connection: socket.socket) -> None:
    with suppress(OSError):
        connection.recv(1)
        connection.sendall(b"HTTP/1.1 400 Bad Request\r\n\r\n")
        wait_for_close(connection)


def wait_for_close(connection: socket.socket) -> None:
    while connection.recv(4096):
        pass


class Server:
    """Serves one connection in a thread, so that it responds while the event loop is blocked."""

    def __init__(self, listener: socket.socket, threads: ThreadPoolExecutor) -> None:
        self.address = listener.getsockname()
        self._listener = listener
        self._threads = threads

    def serve(self, handle: Callable[[socket.socket], None]) -> Future[None]:
        def accept() -> None:
            connection, _ = self._listener.accept()
            with connection:
                connection.settimeout(2 * TIMEOUT_S)
                handle(connection)

        return self._threads.submit(accept)


@pytest.fixture
def server() -> Iterator[Server]:
    with socket.create_server(("127.0.0.1", 0)) as listener, ThreadPoolExecutor() as threads:
        listener.settimeout(TIMEOUT_S)
        yield Server(listener, threads)


class ClientContext(ssl.SSLContext):
    """Shows when the event loop has sent the ClientHello."""

    awaits_response = False

    def wrap_bio(self, *arguments, **options) -> ssl.SSLObject:
        self.awaits_response = True
        return super().wrap_bio(*arguments, **options)


def client_context() -> ClientContext:
    context = ClientContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname = False
    context.verify_mode = ssl.CERT_NONE
    return context


async def cancel_connection(address: tuple[str, int], iterations: int) -> list[str]:
    """Cancel a connection after so many iterations of the loop; return what the loop logs."""
    loop = asyncio.get_running_loop()
    logged: list[str] = []
    loop.set_exception_handler(lambda _loop, context: logged.append(context["message"]))
    sock = socket.create_connection(address)
    context = client_context()
    opening = loop.create_task(
        loop.create_connection(asyncio.Protocol, sock=sock, ssl=context, server_hostname=NAME)
    )
    for _ in range(iterations):
        await asyncio.sleep(0)
        if context.awaits_response:
            # As on a busy machine, the response arrives before the loop polls its sockets again.
            context.awaits_response = False
            select.select([sock], [], [], TIMEOUT_S)
    opening.cancel()
    with suppress(asyncio.CancelledError, ssl.SSLError):
        transport, _ = await opening
        transport.abort()
    del opening
    await asyncio.sleep(0)  # the loop may still hold the cancelled call
    gc.collect()  # an exception that nobody has retrieved is logged with its future's deletion
    return logged


@pytest.mark.parametrize("respond", [complete_handshake, refuse_handshake])
@pytest.mark.parametrize("iterations", ITERATIONS)
def test_a_cancelled_connection_is_closed_and_logs_nothing(server, respond, iterations):
    served = server.serve(respond)
    logged = uvloop.run(cancel_connection(server.address, iterations), loop_factory=EventLoop)
    assert logged == []
    served.result(TIMEOUT_S)


async def test_a_cancellation_does_not_wait_for_a_silent_server(server):
    served = server.serve(wait_for_close)
    context = client_context()
    opening = asyncio.create_task(asyncio.open_connection(*server.address, ssl=context))
    await eventually(lambda: context.awaits_response)
    opening.cancel()
    with pytest.raises(asyncio.CancelledError):
        await opening
    await asyncio.wrap_future(served)


async def test_a_host_name_is_resolved_and_sent_to_the_server(server):
    server.serve(complete_handshake)
    _, port = server.address
    _, writer = await asyncio.open_connection("localhost", port, ssl=client_context())
    assert writer.get_extra_info("ssl_object").server_hostname == "localhost"
    writer.transport.abort()


async def test_a_refused_connection_says_so():
    with pytest.raises(ConnectionRefusedError) as caught:
        await asyncio.open_connection("127.0.0.1", free_port(), ssl=client_context())
    assert caught.value.strerror == "Connection refused"


async def test_a_connection_uses_the_given_local_address(server):
    server.serve(complete_handshake)
    local_address = ("127.0.0.2", 0)
    _, writer = await asyncio.open_connection(
        *server.address, ssl=client_context(), local_addr=local_address
    )
    assert writer.get_extra_info("sockname")[0] == "127.0.0.2"
    writer.transport.abort()
