"""A call fails in the usual way if its driver or plugin deregisters, and is closed."""

import asyncio
from contextlib import asynccontextmanager

import grpc
import pytest

from pybernetes.component.rpc.server import RpcServer
from pybernetes.linux.files import short_path
from pybernetes.rpc.dra import v1_pb2
from pybernetes.services.nodeagent.core.pods.environment import ConfigError
from pybernetes.services.nodeagent.devices import drivers as dra
from pybernetes.services.nodeagent.devices.plugin_rpc import Plugin, PluginError
from pybernetes.services.nodeagent.volumes.csi import driver as csi

CLOSED = "rpc error: code = Unavailable desc = the client connection is closing"
DRA_PACKAGE = dra.SERVICES["v1.DRAPlugin"]
METHODS = {
    f"{DRA_PACKAGE}.DRAPlugin": "NodeUnprepareResources",
    "csi.v1.Node": "NodeUnpublishVolume",
    "v1beta1.DevicePlugin": "Allocate",
}
CLIENTS = {
    "DRA": (
        lambda path: dra.Driver("a", path, DRA_PACKAGE),
        lambda client: client.unprepare(v1_pb2.Claim()),
        ConfigError,
    ),
    "CSI": (
        lambda path: csi.Driver("a", path, uses_kubelet_dir=False),
        lambda client: client.unpublish("volume", "/target"),
        ConfigError,
    ),
    "device plugin": (
        lambda path: Plugin("example.com/gpu", path),
        lambda client: client.allocate(["a"]),
        PluginError,
    ),
}


@asynccontextmanager
async def never_answering(directory):
    """Serve `METHODS`; yield the socket's path, and an event that a call sets."""
    called = asyncio.Event()

    async def hang(_request, _context):
        called.set()
        await asyncio.Event().wait()

    handler = grpc.unary_unary_rpc_method_handler(hang)
    with short_path(directory) as short:
        server = RpcServer(f"unix:{short}/plugin.sock", tls=None)
        for service, method in METHODS.items():
            handlers = grpc.method_handlers_generic_handler(service, {method: handler})
            server.server.add_generic_rpc_handlers([handlers])
        await server.start()
        try:
            yield f"{short}/plugin.sock", called
        finally:
            await server.drain(grace_s=0)


@pytest.mark.parametrize(("connect", "call", "error"), CLIENTS.values(), ids=CLIENTS)
async def test_closing_fails_the_calls_in_progress_and_later_ones(tmp_path, connect, call, error):
    async with never_answering(tmp_path) as (path, called):
        client = connect(path)
        calling = asyncio.create_task(call(client))
        await called.wait()
        await client.close()
        await asyncio.wait([calling])
        assert not calling.cancelled()
        with pytest.raises(error, match=CLOSED):
            calling.result()
        with pytest.raises(error, match=CLOSED):
            await call(client)


@pytest.mark.parametrize(("connect", "call", "_error"), CLIENTS.values(), ids=CLIENTS)
async def test_a_caller_can_still_be_cancelled(tmp_path, connect, call, _error):
    async with never_answering(tmp_path) as (path, called):
        client = connect(path)
        calling = asyncio.create_task(call(client))
        await called.wait()
        calling.cancel()
        await asyncio.wait([calling])
        await client.close()
        assert calling.cancelled()
