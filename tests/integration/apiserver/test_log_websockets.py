"""Pod logs over WebSockets, served by a fake node agent."""

import asyncio
import base64
import gc
from collections.abc import AsyncIterator
from typing import Any

import grpc
import pytest
from kubernetes import client, config
from kubernetes.stream import stream
from websocket import ABNF, WebSocket, WebSocketBadStatusException, create_connection

from pybernetes.rpc.node import v1_pb2 as pb
from pybernetes.rpc.node import v1_pb2_grpc as pb_grpc
from tests.support.apiserver_process import ADMIN, ApiServerProcess
from tests.support.fake_node import PODS, fake_node

pytestmark = [
    # The official client leaves its WebSockets to the garbage collector.
    pytest.mark.filterwarnings("ignore:unclosed:ResourceWarning"),
    pytest.mark.filterwarnings("ignore::pytest.PytestUnraisableExceptionWarning"),
]

TIMEOUT_S = 10
LOG = b"one\n" + bytes(range(256)) * 20


class FakeLogAgent(pb_grpc.NodeAgentServicer):
    """Serves one log; with follow, then blocks until the client disconnects."""

    def __init__(self) -> None:
        self.disconnected = asyncio.Event()

    async def Logs(
        self, request: pb.LogsRequest, context: grpc.aio.ServicerContext[Any, Any]
    ) -> AsyncIterator[pb.LogsChunk]:
        if request.previous:
            await context.abort(grpc.StatusCode.NOT_FOUND, "previous container not found")
        for start in range(0, len(LOG), 1_000):
            yield pb.LogsChunk(data=LOG[start : start + 1_000])
        if request.follow:
            try:
                await asyncio.Event().wait()
            finally:
                self.disconnected.set()


@pytest.fixture
async def agent(api: ApiServerProcess) -> AsyncIterator[FakeLogAgent]:
    fake_agent = FakeLogAgent()
    async with fake_node(api, fake_agent):
        yield fake_agent


def connect(api: ApiServerProcess, query: str = "", *protocols: str) -> WebSocket:
    files = api.certificates[ADMIN]
    return create_connection(
        f"wss://127.0.0.1:{api.port}{PODS}/talker/log?container=one{query}",
        subprotocols=list(protocols) or None,
        sslopt={"ca_certs": files.ca, "certfile": files.cert, "keyfile": files.key},
        timeout=TIMEOUT_S,
    )


def messages(socket: WebSocket) -> list[tuple[int, bytes]]:
    """Return the opcode and data of each message until the server closes the socket."""
    received = []
    while (message := socket.recv_data())[0] != ABNF.OPCODE_CLOSE:
        received.append(message)
    socket.close()
    return received


@pytest.mark.parametrize("protocols", [(), ("binary.k8s.io",), ("other", "binary.k8s.io")])
async def test_log_is_sent_as_binary_messages(
    api: ApiServerProcess, agent: FakeLogAgent, protocols: tuple[str, ...]
) -> None:
    socket = await asyncio.to_thread(connect, api, "", *protocols)
    assert socket.getsubprotocol() == (protocols[-1] if protocols else None)
    received = await asyncio.to_thread(messages, socket)
    assert received[0] == (ABNF.OPCODE_BINARY, b"")
    assert b"".join(data for _, data in received) == LOG


async def test_log_is_sent_as_base64_text_messages(
    api: ApiServerProcess, agent: FakeLogAgent
) -> None:
    protocols = ("base64.binary.k8s.io", "binary.k8s.io")
    socket = await asyncio.to_thread(connect, api, "", *protocols)
    assert socket.getsubprotocol() == protocols[0]
    received = await asyncio.to_thread(messages, socket)
    assert {kind for kind, _ in received} == {ABNF.OPCODE_TEXT}
    assert b"".join(base64.b64decode(data) for _, data in received) == LOG


async def test_log_is_followed_until_the_client_disconnects(
    api: ApiServerProcess, agent: FakeLogAgent
) -> None:
    for disconnect in (WebSocket.close, WebSocket.shutdown):
        agent.disconnected.clear()
        socket = await asyncio.to_thread(connect, api, "&follow=true")
        received = b""
        while len(received) < len(LOG):
            received += bytes(await asyncio.to_thread(socket.recv))
        assert received == LOG
        assert not agent.disconnected.is_set()
        await asyncio.to_thread(disconnect, socket)
        async with asyncio.timeout(TIMEOUT_S):
            await agent.disconnected.wait()


async def test_errors_are_http_responses_without_an_upgrade(
    api: ApiServerProcess, agent: FakeLogAgent
) -> None:
    for query, status in (("&previous=true", 404), ("&tailLines=-1", 422)):
        with pytest.raises(WebSocketBadStatusException) as raised:
            await asyncio.to_thread(connect, api, query)
        assert raised.value.status_code == status
    with pytest.raises(WebSocketBadStatusException, match="403"):
        await asyncio.to_thread(connect, api, "", "chat")


async def test_the_official_client_streams_a_log(
    api: ApiServerProcess, agent: FakeLogAgent
) -> None:
    def read() -> tuple[int | None, str]:
        config_file = api.environment()["KUBECONFIG"]
        with config.new_client_from_config(config_file=config_file) as api_client:
            call = client.CoreV1Api(api_client).read_namespaced_pod_log
            arguments: Any = {"container": "one", "_preload_content": False}
            session = stream(call, "talker", "default", **arguments)
            session.run_forever(timeout=TIMEOUT_S)
            result = session.returncode, session.read_all()
            session.close()
            api_client.rest_client.pool_manager.clear()
            return result

    code, text = await asyncio.to_thread(read)
    assert text.startswith("one\n")
    assert (len(text), code) == (len(LOG), 0)
    gc.collect()
