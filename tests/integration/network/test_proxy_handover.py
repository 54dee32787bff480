"""Both sides of the handover of listening sockets, in one process."""

import asyncio
import socket
from contextlib import ExitStack

from pybernetes.component.files import socket_address
from pybernetes.services.proxy import handover
from pybernetes.services.proxy.sockets import Network, Place


async def nothing():
    pass


def connect(path):
    connection = socket.socket(socket.AF_UNIX, socket.SOCK_SEQPACKET)
    with socket_address(path) as address:
        connection.connect(address)
    return connection


async def test_more_sockets_than_fit_one_message_arrive_with_their_waiting_clients(tmp_path):
    path, old, new = tmp_path / ("long" * 30) / "proxy.sock", Network(), Network()
    path.parent.mkdir()
    with ExitStack() as held, handover.listening(path) as listener:
        port = held.enter_context(socket.create_server(("127.77.0.0", 0))).getsockname()[1]
        places = [Place(f"127.77.1.{n}", port) for n in range(handover.SOCKETS_MAX + 1)]
        served = [held.enter_context(old.listen(each)) for each in places]
        client = held.enter_context(socket.create_connection(places[-1][:2]))
        async with asyncio.TaskGroup() as tasks:
            tasks.create_task(handover.wait_for_successor(listener, old.bound, nothing))
            predecessor = await asyncio.to_thread(handover.Predecessor, connect(path), new.bound)
            taken = [held.enter_context(new.listen(each)) for each in places]
            await predecessor.release(nothing)
        for each in served:
            each.close()
        assert [each.getsockname() for each in taken] == [each[:2] for each in places]
        accepted, address = taken[-1].accept()
        accepted.close()
        assert address == client.getsockname()


async def test_a_successor_stops_waiting_for_the_api_server_when_its_predecessor_dies():
    ours, theirs = socket.socketpair(socket.AF_UNIX, socket.SOCK_SEQPACKET)
    with theirs:
        theirs.send(b"[]")
        predecessor = handover.Predecessor(ours, Network().bound)
        assert await predecessor.lasts_until(nothing)
    assert not await predecessor.lasts_until(asyncio.Event().wait)
    await predecessor.release(nothing)
