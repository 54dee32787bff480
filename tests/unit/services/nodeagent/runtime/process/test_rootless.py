"""Probes through a runtime's own sockets, and the event for a pod on the host's network."""

import socket
from pathlib import Path

from pybernetes.api.core_v1 import GRPCAction
from pybernetes.component.rpc.server import RpcServer
from pybernetes.services.nodeagent.pods import grpc_probe
from pybernetes.services.nodeagent.runtime.process.files import PodFiles
from pybernetes.services.nodeagent.runtime.process.rootless import shared_network_warning
from pybernetes.testing.ports import free_port


async def test_a_grpc_probe_uses_the_socket_that_it_is_given() -> None:
    async def socket_for(_host: str) -> socket.socket:
        return socket.socket()

    action = GRPCAction(port=free_port())
    assert "failed to connect" in await grpc_probe.check(socket_for, action, "127.0.0.1")
    server = RpcServer(f"127.0.0.1:{action.port}", None)
    await server.start()
    try:
        assert await grpc_probe.check(socket_for, action, "127.0.0.1") == ""
    finally:
        await server.drain(0)


def test_explicit_host_network_sharing_warns_only_on_a_port_conflict(tmp_path: Path) -> None:
    files = PodFiles(tmp_path)
    assert shared_network_warning("", files, "web") == ""
    (run := files.run("web", 0)).path.mkdir(parents=True)
    assert shared_network_warning("", files, "web") == ""
    run.log.write_text("listening\n" * 1000 + "OSError: [Errno 98] Address already in use\n")
    assert "up --rootless-network isolated" in shared_network_warning("", files, "web")
