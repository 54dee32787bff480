"""Logs and exec over gRPC, with the fake runtime."""

import asyncio
from collections.abc import AsyncIterator
from pathlib import Path
from typing import Any

import grpc
import msgspec
import pytest

from pybernetes.api.core_v1 import Pod
from pybernetes.component.clock import FakeClock
from pybernetes.component.rpc.server import RpcServer
from pybernetes.rpc.node import v1_pb2 as pb
from pybernetes.rpc.node import v1_pb2_grpc as pb_grpc
from pybernetes.services.nodeagent.config import Config
from pybernetes.services.nodeagent.runtime.fake import FakeRuntime, Program, World
from pybernetes.services.nodeagent.runtime.protocol import ContainerConfig, SandboxConfig
from pybernetes.services.nodeagent.servicers.node import NodeAgent
from tests.support.builders import pod_tree

pytestmark = pytest.mark.quick

CALL_S = 10.0
OUTPUT = b"one\ntwo\nthree"


class Pods:
    """One pod: container `a` has a log, `b` has not started, and the runtime has lost `gone`."""

    def __init__(self) -> None:
        containers = [{"name": name, "image": "app"} for name in ("a", "b", "gone")]
        ended = {"terminated": {"exitCode": 1, "containerID": "process://gone"}}
        status = {"containerStatuses": [{"name": "gone", "state": ended}]}
        manifest = pod_tree(uid="u", containers=containers) | {"status": status}
        self._pod = msgspec.convert(manifest, Pod)
        self.synced = asyncio.Event()
        self.looked_up = asyncio.Event()
        self.synced.set()

    def find(self, namespace: str, name: str, uid: str) -> Pod | None:
        self.looked_up.set()
        expected = ("default", "web")
        if not self.synced.is_set():
            return None
        return self._pod if (namespace, name) == expected and uid in ("", "u") else None


@pytest.fixture
async def pods() -> Pods:
    return Pods()


@pytest.fixture
async def agent(tmp_path: Path, pods: Pods) -> AsyncIterator[Any]:
    world = World(lambda _config: Program(output=OUTPUT))
    runtime = FakeRuntime(Config(data_dir=tmp_path), FakeClock(), world)
    await runtime.create_sandbox(
        SandboxConfig(uid="u", name="web", namespace="default", hostname="web", ip="10.0.0.2")
    )
    await runtime.start_container("u", ContainerConfig(name="a", attempt=0, image="app"))
    server = RpcServer("127.0.0.1:0", None)
    port: asyncio.Future[int] = asyncio.Future()
    stop = asyncio.Event()

    async def serve() -> None:
        async with asyncio.TaskGroup() as tasks:
            servicer = NodeAgent(runtime=runtime, pods=pods, tasks=tasks, clock=FakeClock())
            pb_grpc.add_NodeAgentServicer_to_server(servicer, server.server)
            port.set_result(await server.start())
            await stop.wait()
            await server.drain(0)

    serving = asyncio.create_task(serve())
    try:
        async with grpc.aio.insecure_channel(f"127.0.0.1:{await port}") as channel:
            yield pb_grpc.NodeAgentStub(channel)
    finally:
        stop.set()
        await serving


def ref(container: str = "a", pod: str = "web") -> pb.ContainerRef:
    return pb.ContainerRef(namespace="default", pod=pod, container=container)


async def logs(agent: Any, container: pb.ContainerRef, **options: Any) -> bytes:
    call = agent.Logs(pb.LogsRequest(container=container, **options), timeout=CALL_S)
    return b"".join([chunk.data async for chunk in call])


@pytest.mark.parametrize(
    ("options", "expected"),
    [
        ({}, OUTPUT),
        ({"tail_lines": 1}, b"three"),
        ({"tail_lines": 2}, b"two\nthree"),
        ({"tail_lines": 0}, b""),
        ({"limit_bytes": 5}, b"one\nt"),
        ({"since_seconds": 10**15}, OUTPUT),
        ({"since_time": "2030-01-01T00:00:00Z"}, b""),
        ({"timestamps": True, "tail_lines": 1}, b"2026-01-01T00:00:00.000000000Z three"),
    ],
)
async def test_log_options_select_the_output(
    agent: Any, options: dict[str, Any], expected: bytes
) -> None:
    assert await logs(agent, ref(), **options) == expected


@pytest.mark.parametrize(
    ("container", "options", "message"),
    [
        (ref(""), {}, "a container name must be specified for pod web, choose one of: [a b gone]"),
        (ref("c"), {}, "container c is not valid for pod web"),
        (ref(pod="no"), {}, 'pod "no" in namespace "default" is not on this node'),
        (ref("b"), {}, 'container "b" in pod "web" is waiting to start: ContainerCreating'),
        (
            ref("gone"),
            {},
            'container "gone" in pod "web" is terminated, and its log is no longer on the node',
        ),
        (
            ref("a"),
            {"previous": True},
            'previous terminated container "a" in pod "web" not found',
        ),
    ],
)
async def test_unavailable_logs_return_a_descriptive_error(
    agent: Any, container: pb.ContainerRef, options: dict[str, Any], message: str
) -> None:
    with pytest.raises(grpc.aio.AioRpcError) as caught:
        await logs(agent, container, **options)
    assert caught.value.details() == message


async def test_logs_request_waits_for_the_initial_pod_sync(agent: Any, pods: Pods) -> None:
    pods.synced.clear()
    request = asyncio.create_task(logs(agent, ref()))
    await pods.looked_up.wait()
    pods.synced.set()
    assert await request == OUTPUT


async def test_exec_forwards_stdin_and_returns_the_exit_code(agent: Any) -> None:
    async def requests() -> AsyncIterator[pb.ExecInput]:
        yield pb.ExecInput(start=pb.ExecStart(container=ref(), command=["cat"], stdin=True))
        yield pb.ExecInput(stdin=b"abc")
        yield pb.ExecInput(stdin_closed=True)

    responses = [each async for each in agent.Exec(requests(), timeout=CALL_S)]
    assert responses[0].started
    assert b"".join(each.stdout for each in responses) == b"cat\nabc"
    assert responses[-1].HasField("exit")
    assert responses[-1].exit.code == 0


async def test_exec_in_a_container_that_is_not_running_returns_an_error(agent: Any) -> None:
    async def requests() -> AsyncIterator[pb.ExecInput]:
        yield pb.ExecInput(start=pb.ExecStart(container=ref("b"), command=["ls"]))

    [response] = [each async for each in agent.Exec(requests(), timeout=CALL_S)]
    assert response.exit.error == 'container not found ("b")'
