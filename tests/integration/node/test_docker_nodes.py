"""Several node agents over one Docker engine."""

import asyncio
import uuid
from collections.abc import AsyncIterator
from contextlib import AsyncExitStack, aclosing, suppress
from dataclasses import replace
from pathlib import Path

import aiodocker
import pytest

from pybernetes.component.clock import SystemClock
from pybernetes.services.nodeagent.config import Config
from pybernetes.services.nodeagent.core.pods.observed import Phase
from pybernetes.services.nodeagent.runtime.docker import runtime as docker
from pybernetes.services.nodeagent.runtime.docker.engine import (
    UNPROTECTED,
    connect,
    ensure_network,
    remove_network,
)
from pybernetes.services.nodeagent.runtime.docker.runtime import DockerRuntime
from pybernetes.services.nodeagent.runtime.process.network import (
    ensure_bridge,
    remove_bridge,
    with_prefix_of,
)
from pybernetes.services.nodeagent.runtime.protocol import (
    ContainerConfig,
    ExecSession,
    SandboxConfig,
)
from pybernetes.testing.ports import free_network

pytestmark = pytest.mark.docker

IMAGE = "python:3.14-slim"
NETWORK = free_network()
OTHER_NETWORK = free_network()
GREET = f"import socket; socket.create_connection(('{NETWORK}.2.2', 80), 5); print('hi')"
FOLLOWERS = 110
"""More than the 100 connections of aiohttp's default pool."""
SERVE = ["python3", "-m", "http.server", "80"]


@pytest.fixture
async def nodes(tmp_path: Path) -> AsyncIterator[list[tuple[Config, DockerRuntime]]]:
    """Start two agents concurrently, before the Docker network exists."""
    suffix = uuid.uuid4().hex[:6]
    first = Config(cluster_cidr=f"{NETWORK}.0.0/16", bridge=f"pybt{suffix}")
    configs = [
        replace(
            first,
            node_name=f"node-{number}-{suffix}",
            node_ip=f"{NETWORK}.{number}.1",
            data_dir=tmp_path / str(number),
        )
        for number in (1, 2)
    ]
    runtimes = [(config, DockerRuntime(config, SystemClock())) for config in configs]
    try:
        async with asyncio.TaskGroup() as tasks:
            for _, runtime in runtimes:
                tasks.create_task(runtime.start(lambda _uid: None))
        yield runtimes
    finally:
        for config, runtime in runtimes:
            await runtime.close()
            await docker.cleanup(config)


async def start_pod(runtime: DockerRuntime, uid: str, ip: str) -> None:
    await sandbox(runtime, uid, ip)
    await runtime.start_container(
        uid, ContainerConfig(name="main", attempt=0, image=IMAGE, command=SERVE)
    )


async def sandbox(runtime: DockerRuntime, uid: str, ip: str) -> None:
    await runtime.create_sandbox(
        SandboxConfig(uid=uid, name="web", namespace="default", hostname="web", ip=ip)
    )


async def run(runtime: DockerRuntime, uid: str, program: str) -> bytes:
    command = ["python3", "-c", program]
    session = await runtime.exec(uid, "main", command, tty=False, stdin=False)
    try:
        return b"".join([data async for _, data in session.output()])
    finally:
        await session.close()


async def networks() -> set[str]:
    async with aiodocker.Docker() as engine:
        return {each["Name"] for each in await engine.networks.list()}


async def test_nodes_share_the_docker_network_but_not_containers(
    nodes: list[tuple[Config, DockerRuntime]],
) -> None:
    (first_config, first), (second_config, second) = nodes
    first_uid = str(uuid.uuid4())
    second_uid = str(uuid.uuid4())
    await start_pod(second, second_uid, f"{NETWORK}.2.2")
    await start_pod(first, first_uid, f"{NETWORK}.1.2")
    assert await first.pods() == {first_uid}
    async with asyncio.timeout(10):
        while b"hi" not in await run(first, first_uid, GREET):
            pass  # the server is not up yet; each attempt is a new process
    await docker.cleanup(first_config)
    assert first_config.bridge in await networks()
    assert await second.pods() == {second_uid}
    await docker.cleanup(second_config)
    assert second_config.bridge not in await networks()


async def test_leftover_docker_network_gets_the_new_cluster_cidr(
    nodes: list[tuple[Config, DockerRuntime]],
) -> None:
    config, _ = nodes[0]
    new_config = replace(
        config, cluster_cidr=f"{OTHER_NETWORK}.0.0/16", node_ip=f"{OTHER_NETWORK}.1.1"
    )
    runtime = DockerRuntime(new_config, SystemClock())
    try:
        await runtime.start(lambda _uid: None)
        await sandbox(runtime, str(uuid.uuid4()), f"{OTHER_NETWORK}.1.2")
    finally:
        await runtime.close()


async def test_node_with_the_same_name_in_another_cluster_is_untouched(
    nodes: list[tuple[Config, DockerRuntime]],
) -> None:
    config, runtime = nodes[0]
    uid = str(uuid.uuid4())
    await start_pod(runtime, uid, f"{NETWORK}.1.2")
    other_config = replace(
        config, bridge=f"{config.bridge[:-1]}x", data_dir=config.data_dir / "other"
    )
    other_runtime = DockerRuntime(other_config, SystemClock())
    try:
        assert await other_runtime.pods() == set()
        await other_runtime.remove_sandbox(uid)
        await docker.cleanup(other_config)
    finally:
        await other_runtime.close()
    state = await runtime.inspect(uid)
    assert [each.name for each in state.running()] == ["main"]


async def test_containers_are_stopped_when_their_sandbox_dies(
    nodes: list[tuple[Config, DockerRuntime]],
) -> None:
    config, runtime = nodes[0]
    uid = str(uuid.uuid4())
    await start_pod(runtime, uid, f"{NETWORK}.1.2")
    async with aiodocker.Docker() as engine:
        pause_container = engine.containers.container(f"{config.node_name}-{uid}")
        await pause_container.kill()
        await pause_container.show()  # Docker 28 updates its list after `kill` has returned
    assert (await runtime.inspect(uid)).sandbox is None
    await sandbox(runtime, uid, f"{NETWORK}.1.2")
    state = await runtime.inspect(uid)
    newest = state.newest("main")
    assert state.sandbox is not None
    assert newest is not None
    assert newest.phase is Phase.EXITED


async def test_exec_finishes_even_if_the_command_never_reads_stdin(
    nodes: list[tuple[Config, DockerRuntime]],
) -> None:
    runtime = nodes[0][1]
    uid = str(uuid.uuid4())
    await start_pod(runtime, uid, f"{NETWORK}.1.2")
    session = await runtime.exec(uid, "main", ["sh", "-c", "exit 7"], tty=False, stdin=True)
    try:
        async with asyncio.timeout(10), asyncio.TaskGroup() as tasks:
            writing = tasks.create_task(flood_stdin(session))
            assert [data async for _, data in session.output()] == []
            assert await session.wait() == 7
            writing.cancel()
    finally:
        await session.close()


async def flood_stdin(session: ExecSession) -> None:
    with suppress(ConnectionError):
        while True:
            await session.write(bytes(1 << 18))


async def test_followed_logs_do_not_block_other_calls(nodes):
    runtime = nodes[0][1]
    uid = str(uuid.uuid4())
    await sandbox(runtime, uid, f"{NETWORK}.1.2")
    command = ["sh", "-c", "echo hello; exec sleep 1000"]
    await runtime.start_container(
        uid, ContainerConfig(name="main", attempt=0, image=IMAGE, command=command)
    )
    async with asyncio.timeout(60), AsyncExitStack() as followers:
        for _ in range(FOLLOWERS):
            lines = runtime.logs(uid, "main", 0, follow=True)
            await anext(await followers.enter_async_context(aclosing(lines)))
        assert await runtime.pods() == {uid}


async def test_docker_network_gateway_mode_is_set_once_the_network_is_unused(nodes):
    """Docker before version 28 stores the option but ignores it."""
    config = replace(
        nodes[0][0], bridge=f"{nodes[0][0].bridge}g", cluster_cidr=f"{OTHER_NETWORK}.0.0/16"
    )
    node = with_prefix_of(f"{OTHER_NETWORK}.1.1", config.cluster_cidr)
    async with connect() as engine:

        async def has_mode():
            options = (await (await engine.networks.get(config.bridge)).show())["Options"]
            return UNPROTECTED.items() <= options.items()

        try:
            await ensure_network(engine, config, 27)
            ensure_bridge(config.bridge, node)
            await ensure_network(engine, config, 28)
            assert not await has_mode()
            # the bridge stays because it still has Docker's address
            remove_bridge(config.bridge, node)
            async with asyncio.TaskGroup() as tasks:
                for _ in nodes:
                    tasks.create_task(ensure_network(engine, config, 28))
            assert await has_mode()
        finally:
            await remove_network(engine, config.bridge)
