"""Logs, exec, attach, port-forward and run, on the kubelet paths that other API servers use.

Source: kubelet, pkg/kubelet/server/server.go, and k8s.io/cri-streaming, pkg/streaming.
"""

import asyncio
from collections.abc import AsyncGenerator
from contextlib import aclosing, asynccontextmanager
from typing import Any, Final

import grpc

from pybernetes.api.core_v1 import Pod
from pybernetes.logs import get_logger
from pybernetes.machinery.errors import ApiError, BadRequest
from pybernetes.rpc.node import v1_pb2 as pb
from pybernetes.streaming.agent_errors import to_api_error
from pybernetes.streaming.console import PROTOCOL_HEADER
from pybernetes.transport.http.opening import HttpOpening
from pybernetes.transport.http.query import Query
from pybernetes.transport.http.reply import Disconnected, Reply
from pybernetes.transport.http.request import Request

from ..servicers.node import NodeAgent, PodLookup, container_names, has_terminal
from .local_calls import local_agent
from .responses import JSON_TYPE, TEXT_TYPE, RequestError, Response

RUN_TIMEOUT_S: Final = 4 * 3600.0
"""The time limit of `/run`; the same as the kubelet's connection timeout."""
LOG_STREAMS: Final = ("", "All", "Stdout", "Stderr")
LOG_OPTION_MINIMUMS: Final = {"tailLines": 0, "limitBytes": 1, "sinceSeconds": 1}
"""The minimum value of each numeric log option."""

log = get_logger("streams")


class Streams:
    """Handlers of the kubelet API's streaming endpoints.

    A handler's `segments` are the parts of the URL path after the endpoint's name. For exec, attach
    and run they are NAMESPACE/POD[/UID]/CONTAINER. Logs have no UID, and port-forward has no
    container.
    """

    def __init__(self, agent: NodeAgent, pods: PodLookup, tasks: asyncio.TaskGroup) -> None:
        self._agent = agent
        self._pods = pods
        self._local_stub = local_agent(agent, tasks)
        """Works like a gRPC stub, but calls `agent` within this process."""

    async def logs(self, request: Request, reply: Reply, segments: list[str]) -> None:
        """Stream a container's log, optionally following it."""
        namespace, name, container = segments
        options = _log_options(Query(request.query))
        pod = self._pods.find(namespace, name, "")  # "" matches any UID
        if pod is None:
            raise RequestError(404, f'pod "{name}" does not exist')
        if container not in container_names(pod):
            raise RequestError(404, f'container "{container}" not found in pod "{name}"')
        options.container.CopyFrom(_container_ref(pod, container))
        try:
            chunks = await self._agent.open_logs(options)
        except ApiError as error:
            raise RequestError(400, error.message) from None
        async with aclosing(chunks):
            reply.allow_pauses()  # the client may stop reading for a while, as a pager does
            reply.start(200, [("Content-Type", TEXT_TYPE)])
            async for chunk in chunks:
                await reply.write(chunk)
        reply.end()

    async def execute(self, request: Request, reply: Reply, segments: list[str]) -> None:
        """Handle `exec`."""
        command = Query(request.query).all("command")
        if not command:
            raise RequestError(400, "you must specify at least 1 command for the container")
        await self._run_session(request, reply, segments, command)

    async def attach(self, request: Request, reply: Reply, segments: list[str]) -> None:
        await self._run_session(request, reply, segments, [])

    async def forward(self, request: Request, reply: Reply, segments: list[str]) -> None:
        """Handle `portForward`."""
        from pybernetes.streaming.portforward import PortForward, ports_of

        pod = self._require_pod(*segments)
        ports = ports_of(Query(request.query).all("port"))
        protocols = _protocols(request)
        start = pb.ForwardStart(
            namespace=pod.metadata.namespace, pod=pod.metadata.name, pod_uid=pod.metadata.uid
        )
        async with _upgradable_connection(request, reply) as opening:
            await PortForward(start, ports, protocols).run(self._local_stub, opening)

    async def run(self, request: Request, reply: Reply, segments: list[str]) -> Response:
        """Run a command to completion and return its output."""
        *pod_path, container = segments
        pod = self._require_pod(*pod_path)
        command = Query(request.query).text("cmd").split(" ")
        call: Any = self._local_stub.Exec(timeout=RUN_TIMEOUT_S)
        start = pb.ExecStart(container=_container_ref(pod, container), command=command)
        outputs = {"stdout": bytearray(), "stderr": bytearray()}
        try:
            await call.write(pb.ExecInput(start=start))
            while True:
                output = await call.read()
                if output.WhichOneof("output") == "exit":
                    break
                for stream in outputs:
                    outputs[stream] += getattr(output, stream)
        except grpc.aio.AioRpcError as error:
            raise RequestError(500, to_api_error(error).message) from None
        finally:
            call.cancel()
        exit_status = output.exit
        if exit_status.error:
            raise RequestError(500, exit_status.error)
        if exit_status.code:
            text = outputs["stderr"].decode(errors="replace")
            raise RequestError(
                500, f"command '{' '.join(command)}' exited with {exit_status.code}: {text}"
            )
        return Response(b"".join(outputs.values()), JSON_TYPE)

    async def _run_session(
        self, request: Request, reply: Reply, segments: list[str], command: list[str]
    ) -> None:
        """Run an exec session, or an attach session if `command` is empty."""
        from pybernetes.streaming.exec import Session

        *pod_path, container = segments
        pod = self._require_pod(*pod_path)
        query = Query(request.query)
        tty = query.text("tty") == "1" if command else has_terminal(pod, container)
        start = pb.ExecStart(
            container=_container_ref(pod, container),
            command=command,
            tty=tty,
            stdin=query.text("input") == "1",
            stdout=query.text("output") == "1",
            stderr=query.text("error") == "1" and not tty,
        )
        if not (start.stdin or start.stdout or start.stderr):
            raise RequestError(400, "you must specify at least 1 of stdin, stdout, stderr")
        protocols = _protocols(request)
        async with _upgradable_connection(request, reply) as opening:
            await Session(start, protocols).run(self._local_stub, opening)

    def _require_pod(self, namespace: str, name: str, uid: str = "") -> Pod:
        pod = self._pods.find(namespace, name, uid)
        if pod is None:
            raise RequestError(404, "pod does not exist")
        return pod


@asynccontextmanager
async def _upgradable_connection(request: Request, reply: Reply) -> AsyncGenerator[HttpOpening]:
    """Provide a connection to upgrade, and close it afterwards."""
    opening = HttpOpening(request, reply, is_secure=True)
    try:
        yield opening
    except Disconnected:
        log.debug("client disconnected", path=request.path)
    await opening.close()


def _container_ref(pod: Pod, container: str) -> pb.ContainerRef:
    meta = pod.metadata
    return pb.ContainerRef(
        namespace=meta.namespace, pod=meta.name, container=container, pod_uid=meta.uid
    )


def _protocols(request: Request) -> list[str]:
    """Return the client's SPDY protocols. Raises RequestError if there is no upgrade."""
    if request.upgrade not in ("websocket", "spdy/3.1"):
        raise RequestError(400, "Upgrade request required")
    offered = request.header(PROTOCOL_HEADER).split(",")
    return [protocol.strip() for protocol in offered if protocol.strip()]


def _log_options(query: Query) -> pb.LogsRequest:
    """Parse the log options of a query. Raises RequestError."""
    tail = query.text("tail") or query.text("tailLines")
    try:
        numbers = {name: query.number(name) for name in LOG_OPTION_MINIMUMS}
        numbers["tailLines"] = int(tail) if tail not in ("", "all") else None
    except BadRequest, ValueError:
        raise RequestError(400, '{"message": "Unable to decode query."}') from None
    stream = query.text("stream")
    is_out_of_range = any(
        value is not None and value < LOG_OPTION_MINIMUMS[name] for name, value in numbers.items()
    )
    has_two_starts = query.text("sinceTime") and query.text("sinceSeconds")
    tails_one_stream = stream in ("Stdout", "Stderr") and tail
    if is_out_of_range or has_two_starts or stream not in LOG_STREAMS or tails_one_stream:
        raise RequestError(422, '{"message": "Invalid request."}')
    return pb.LogsRequest(
        follow=query.flag("follow"),
        previous=query.flag("previous"),
        timestamps=query.flag("timestamps"),
        since_time=query.text("sinceTime"),
        since_seconds=numbers["sinceSeconds"],
        tail_lines=numbers["tailLines"],
        limit_bytes=numbers["limitBytes"],
        stream=stream,
    )
