import asyncio
from types import SimpleNamespace

import grpc
import pytest

from pybernetes.services.apiserver.backends.agents import Nodes
from pybernetes.transport import Server


@pytest.mark.parametrize("steps", range(4))
async def test_a_request_that_is_cancelled_twice_leaves_no_connection_open(steps):
    server = Server()
    address = f"127.0.0.1:{await server.listen('127.0.0.1:0')}"
    await server.start()
    nodes = Nodes(SimpleNamespace(find=lambda *_: None), None, None)
    channels = []
    started = asyncio.Event()

    async def request(*, follow):
        async with nodes.connection(address, "node") as channel:
            await channel.channel_ready()
            channels.append(channel)
            if follow:
                started.set()
                await asyncio.Event().wait()

    following = asyncio.create_task(request(follow=True))
    await started.wait()
    await request(follow=False)  # its connection becomes idle
    following.cancel()
    for _ in range(steps):
        await asyncio.sleep(0)
    following.cancel()
    await asyncio.wait([following])
    await nodes.close()
    states = [channel.get_state() for channel in channels]
    await server.stop(0)
    assert states == [grpc.ChannelConnectivity.SHUTDOWN] * 2
