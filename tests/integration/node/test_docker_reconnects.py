"""The Docker runtime reconnects after a proxy socket drops its connections to the engine."""

import asyncio
import uuid
from contextlib import suppress
from pathlib import Path

import pytest

from pybernetes.component.clock import SystemClock
from pybernetes.services.nodeagent.config import Config
from pybernetes.services.nodeagent.runtime.docker import runtime as docker
from pybernetes.services.nodeagent.runtime.docker.runtime import DockerRuntime
from pybernetes.services.nodeagent.runtime.protocol import ContainerConfig, SandboxConfig
from pybernetes.testing.ports import free_network
from tests.support.waiting import eventually

NETWORK = free_network()
ENGINE = "/var/run/docker.sock"
WITHIN_S = 60.0


class SocketProxy:
    """A Unix socket proxy to the Docker engine that can drop all connections."""

    def __init__(self, path: Path) -> None:
        self._path = path
        self._server: asyncio.Server | None = None
        self._open: set[asyncio.StreamWriter] = set()

    async def listen(self) -> None:
        self._server = await asyncio.start_unix_server(self._serve, self._path)

    async def disconnect(self) -> None:
        if self._server is not None:
            self._server.close()  # also removes the socket
            self._server = None
        for writer in list(self._open):
            writer.transport.abort()

    async def _serve(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        engine_reader, engine_writer = await asyncio.open_unix_connection(ENGINE)
        self._open |= {writer, engine_writer}
        async with asyncio.TaskGroup() as tasks:
            tasks.create_task(_copy(reader, engine_writer))
            tasks.create_task(_copy(engine_reader, writer))
        self._open -= {writer, engine_writer}


async def _copy(source: asyncio.StreamReader, target: asyncio.StreamWriter) -> None:
    with suppress(ConnectionError):
        while data := await source.read(65536):
            target.write(data)
            await target.drain()
    target.close()


@pytest.mark.docker
async def test_events_resume_after_reconnecting_to_docker(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    proxy = SocketProxy(tmp_path / "engine.sock")
    await proxy.listen()
    monkeypatch.setenv("DOCKER_HOST", f"unix://{tmp_path / 'engine.sock'}")
    config = Config(
        node_name=f"node-{uuid.uuid4().hex[:6]}",
        node_ip=f"{NETWORK}.1.1",
        cluster_cidr=f"{NETWORK}.0.0/16",
        data_dir=tmp_path / "node",
        bridge=f"pybt{uuid.uuid4().hex[:6]}",
    )
    uid = str(uuid.uuid4())
    notified = asyncio.Event()
    runtime = DockerRuntime(config, SystemClock())
    await runtime.start(lambda _uid: notified.set())
    follower = asyncio.create_task(runtime.run_events())
    try:
        async with asyncio.timeout(WITHIN_S):
            await runtime.create_sandbox(
                SandboxConfig(uid=uid, name="w", namespace="n", hostname="w", ip=f"{NETWORK}.1.2")
            )
            await notified.wait()
            await proxy.disconnect()
            await eventually(lambda: "Cannot connect" in runtime.fault)  # the second error
            notified.clear()
            await proxy.listen()
            await notified.wait()  # every pod is resynced after a reconnect
            notified.clear()
            command = ["sh", "-c", "exit 1"]
            await runtime.start_container(
                uid,
                ContainerConfig(name="main", attempt=0, image="python:3.14-slim", command=command),
            )
            await notified.wait()
        assert not follower.done()
        assert capsys.readouterr().err.count("level=warning") == 1
    finally:
        follower.cancel()
        with suppress(asyncio.CancelledError):
            await follower
        await runtime.remove_sandbox(uid)
        await runtime.close()
        await docker.cleanup(config)
        await proxy.disconnect()
