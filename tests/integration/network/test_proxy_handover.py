"""Both sides of the handover of listening sockets, in one process."""

import asyncio
import socket
from contextlib import ExitStack

import pytest

from pybernetes.linux.files import socket_address
from pybernetes.services.proxy.relay import handover
from pybernetes.services.proxy.relay.sockets import Network, Place

pytestmark = pytest.mark.quick


async def noop():
    pass


def connect(path):
    connection = socket.socket(socket.AF_UNIX, socket.SOCK_SEQPACKET)
    with socket_address(path) as address:
        connection.connect(address)
    return connection


async def test_sockets_and_pending_clients_transfer_across_several_messages(tmp_path):
    path = tmp_path / ("long" * 30) / "proxy.sock"
    old = Network()
    new = Network()
    path.parent.mkdir()
    with ExitStack() as stack, handover.listening(path) as listener:
        port = stack.enter_context(socket.create_server(("127.77.0.0", 0))).getsockname()[1]
        places = [Place(f"127.77.1.{n}", port) for n in range(handover.SOCKETS_MAX + 1)]
        listeners = [stack.enter_context(old.listen(each)) for each in places]
        client = stack.enter_context(socket.create_connection(places[-1][:2]))
        async with asyncio.TaskGroup() as tasks:
            tasks.create_task(handover.wait_for_successor(listener, old.bound, noop))
            predecessor = await asyncio.to_thread(handover.Predecessor, connect(path), new.bound)
            inherited = [stack.enter_context(new.listen(each)) for each in places]
            await predecessor.release(noop)
        for each in listeners:
            each.close()
        assert [each.getsockname() for each in inherited] == [each[:2] for each in places]
        accepted, address = inherited[-1].accept()
        accepted.close()
        assert address == client.getsockname()


async def test_successor_stops_waiting_for_sync_when_its_predecessor_dies():
    successor_end, predecessor_end = socket.socketpair(socket.AF_UNIX, socket.SOCK_SEQPACKET)
    with predecessor_end:
        predecessor_end.send(b"[]")
        predecessor = handover.Predecessor(successor_end, Network().bound)
        assert await predecessor.lasts_until(noop)
    assert not await predecessor.lasts_until(asyncio.Event().wait)
    await predecessor.release(noop)
