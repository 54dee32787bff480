"""kubectl logs and exec through the API server to a fake node agent."""

import asyncio
import subprocess
import time
from collections.abc import AsyncIterator, Iterator
from typing import Any

import grpc
import pytest

from pybernetes.rpc.node import v1_pb2 as pb
from pybernetes.rpc.node import v1_pb2_grpc as pb_grpc
from pybernetes.transport.limits import CONNECT_TIMEOUT_S
from tests.support.apiserver_process import (
    ApiServerProcess,
    engines,
    running_apiserver,
)
from tests.support.fake_node import PODS, fake_node

pytestmark = pytest.mark.usefixtures("kubectl")

Context = grpc.aio.ServicerContext[Any, Any]


class FakeAgent(pb_grpc.NodeAgentServicer):
    """A node agent whose output is derived from the request."""

    async def Logs(self, request: pb.LogsRequest, context: Context) -> AsyncIterator[pb.LogsChunk]:
        if request.previous:
            await context.abort(grpc.StatusCode.NOT_FOUND, "previous container not found")
        lines = [f"{request.container.container} line {number}\n" for number in range(5)]
        if request.HasField("tail_lines"):
            lines = lines[-request.tail_lines :]
        for line in lines:
            yield pb.LogsChunk(data=line.encode())

    async def Exec(
        self, requests: AsyncIterator[pb.ExecInput], context: Context
    ) -> AsyncIterator[pb.ExecOutput]:
        start = (await anext(requests)).start
        if start.command[0] != "nonsense":
            yield pb.ExecOutput(started=True)
        match list(start.command):
            case ["echo", *words]:
                yield pb.ExecOutput(stdout=" ".join(words).encode() + b"\n")
                yield pb.ExecOutput(exit=pb.ExecExit(code=0))
            case ["cat"]:
                async for message in requests:
                    if message.WhichOneof("input") == "stdin_closed":
                        break
                    yield pb.ExecOutput(stdout=message.stdin)
                yield pb.ExecOutput(exit=pb.ExecExit(code=0))
            case ["fail", code]:
                yield pb.ExecOutput(stderr=b"it failed\n")
                yield pb.ExecOutput(exit=pb.ExecExit(code=int(code)))
            case _:
                await context.abort(grpc.StatusCode.INTERNAL, "no such command")


@pytest.fixture(scope="module", params=engines()[:1])
def api(
    request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory
) -> Iterator[ApiServerProcess]:
    with running_apiserver(tmp_path_factory.mktemp("api"), request.param) as server:
        yield server


@pytest.fixture
async def pod(api: ApiServerProcess) -> AsyncIterator[str]:
    """A pod on a node with the fake agent."""
    async with fake_node(api, FakeAgent()) as name:
        yield name


async def kubectl(
    api: ApiServerProcess, *arguments: str, stdin: bytes = b""
) -> tuple[int, str, str]:
    process = await asyncio.create_subprocess_exec(
        "kubectl",
        *arguments,
        env=api.environment(),
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
        stderr=subprocess.PIPE,
    )
    async with asyncio.timeout(30):
        out, err = await process.communicate(stdin)
    assert process.returncode is not None
    return process.returncode, out.decode(), err.decode()


async def test_logs_come_from_the_requested_container(api: ApiServerProcess, pod: str) -> None:
    code, out, _ = await kubectl(api, "logs", pod, "-c", "two", "--tail=2")
    assert (code, out) == (0, "two line 3\ntwo line 4\n")
    code, out, _ = await kubectl(api, "logs", "-f", pod, "-c", "one")
    assert (code, len(out.splitlines())) == (0, 5)


async def test_log_errors_name_the_missing_container(api: ApiServerProcess, pod: str) -> None:
    path = f"{PODS}/{pod}/log"
    status, error = await asyncio.to_thread(api.request, "GET", path)
    assert status == 400
    assert "choose one of: [one two]" in error["message"]
    _, error = await asyncio.to_thread(api.request, "GET", f"{path}?container=three")
    assert error["message"] == "container three is not valid for pod talker"
    code, _, err = await kubectl(api, "logs", pod, "-c", "one", "--previous")
    assert code != 0
    assert "previous container not found" in err


async def test_exec_streams_stdin_and_stdout(api: ApiServerProcess, pod: str) -> None:
    code, out, _ = await kubectl(api, "exec", pod, "-c", "one", "--", "echo", "hello", "you")
    assert (code, out) == (0, "hello you\n")
    sent = b"x" * 200_000 + b"\n"
    code, out, _ = await kubectl(api, "exec", "-i", pod, "-c", "one", "--", "cat", stdin=sent)
    assert (code, out) == (0, sent.decode())


async def test_exec_propagates_the_exit_code(api: ApiServerProcess, pod: str) -> None:
    code, _, err = await kubectl(api, "exec", pod, "-c", "one", "--", "fail", "7")
    assert code == 7
    assert "it failed" in err
    assert "command terminated with exit code 7" in err


async def test_exec_reports_a_command_that_cannot_start(api: ApiServerProcess, pod: str) -> None:
    code, _, err = await kubectl(api, "exec", pod, "-c", "one", "--", "nonsense")
    assert code != 0
    assert "no such command" in err


async def test_parallel_requests_wait_for_a_busy_agent(api: ApiServerProcess, pod: str) -> None:
    loop = asyncio.get_running_loop()
    path = f"{PODS}/{pod}/log?container=one&tailLines=1"
    requests = [loop.run_in_executor(None, api.request, "GET", path) for _ in range(4)]
    time.sleep(CONNECT_TIMEOUT_S + 0.5)  # stalls the agent, which is on this loop
    assert await asyncio.gather(*requests) == [(200, "one line 4\n")] * 4


async def test_error_names_the_unreachable_node(api: ApiServerProcess, pod: str) -> None:
    headers = {"Content-Type": "application/merge-patch+json"}
    patch = {"status": {"daemonEndpoints": {"kubeletEndpoint": {"Port": 1}}}}
    path = "/api/v1/nodes/node-1/status"
    await asyncio.to_thread(api.request, "PATCH", path, patch, headers=headers)
    code, _, err = await kubectl(api, "logs", pod, "-c", "one")
    assert code != 0
    assert 'error dialing backend: node "node-1"' in err
