"""The gRPC methods Logs, Exec, Attach and PortForward of kube.core.v1.Pods.

Each turns its request into the query of the equivalent REST request, so that both share their
validation, admission and auditing. It then relays the stream to the pod's node agent.
"""

import asyncio
import codecs
from collections.abc import AsyncIterator, Collection, Coroutine
from contextlib import aclosing, asynccontextmanager
from typing import Any, Final

import grpc

from pybernetes.component.rpc.server import Context
from pybernetes.machinery.errors import BadRequest, Internal, Unavailable
from pybernetes.machinery.names import PORT_MAX
from pybernetes.machinery.resource import Json
from pybernetes.rpc.node import v1_pb2 as node_pb
from pybernetes.rpc.objects import v1_pb2 as pb
from pybernetes.streaming import exec as sessions
from pybernetes.streaming.idle import Idle
from pybernetes.streaming.tunnels import Tunnel, tunnel
from pybernetes.transport.http.query import Query
from pybernetes.transport.http.reply import Disconnected

from ..backends.agents import Nodes
from ..http import logs
from ..http.streams import Streams, console_start, forward_start
from . import descriptors
from .gate import Call
from .objects import ObjectsServicer
from .typed import check_options_size, parser

SWITCHING_PROTOCOLS: Final = 101
"""The HTTP status code that the audit log records for the equivalent REST session."""


class PodStreams:
    """Serves one of the four methods; `subresource` is "log", "exec", "attach" or "portforward"."""

    def __init__(
        self,
        objects: ObjectsServicer,
        streams: Streams,
        nodes: Nodes,
        request_class: Any,
        subresource: str,
    ) -> None:
        self._objects = objects
        self._streams = streams
        self._nodes = nodes
        self._parse = parser(request_class)
        self._subresource = subresource

    def handler(self) -> grpc.RpcMethodHandler[bytes, bytes]:
        """Return the method's handler."""
        if self._subresource == "log":
            return grpc.unary_stream_rpc_method_handler(self._serve_logs)
        is_forward = self._subresource == "portforward"
        return grpc.stream_stream_rpc_method_handler(
            self._serve_port_forward if is_forward else self._serve_console
        )

    @asynccontextmanager
    async def _admit_stream(
        self, request: Any, verb: str, query: Query, context: Context
    ) -> AsyncIterator[tuple[Call, Json, Collection[str]]]:
        """Authorize and admit a stream; yield its `Call`, its pod and its user's groups."""
        if not (request.namespace and request.name):
            raise BadRequest("namespace and name are required")
        ref = pb.ResourceRef(version="v1", resource="pods", subresource=self._subresource)
        ref.namespace = request.namespace
        ref.name = request.name
        async with self._objects.authorized(ref, verb, context, query=query) as (call, target):
            try:
                yield call, await self._streams.pod(target, query), target.groups
            except Disconnected as error:
                raise Unavailable(str(error)) from None

    async def _serve_logs(self, raw: bytes, context: Context) -> None:
        request = self._parse(raw)
        fields = ((field.name, str(value)) for field, value in request.ListFields())
        not_options = ("namespace", "name", "binary")
        query = Query([(name, value) for name, value in fields if name not in not_options])
        async with self._admit_stream(request, "get", query, context) as (call, pod, groups):
            log = await logs.open_log(pod, query, self._nodes, groups)
            if log is None:
                return call.record_response(204)
            decode = codecs.getincrementaldecoder("utf-8")("replace").decode
            async with aclosing(log):
                await call.start_stream()
                async for chunk in log:
                    if request.binary:
                        if chunk:
                            await _send_response(context, "LogsResponse", data=chunk)
                    elif text := decode(chunk):  # empty after an incomplete character
                        await _send_response(context, "LogsResponse", text=text)
            if rest := decode(b"", final=True):
                await _send_response(context, "LogsResponse", text=rest)

    async def _serve_console(self, _: Any, context: Context) -> None:
        """Serve Exec or Attach."""
        client_start = await self._read_start(context)
        is_exec = self._subresource == "exec"
        if client_start.command and not is_exec:
            raise BadRequest("command must be empty for Attach")
        flags = {
            "stdin": client_start.stdin,
            "stdout": True,
            "stderr": not client_start.tty,
            "tty": client_start.tty,
        }
        parameters = [("container", client_start.container)] if client_start.container else []
        parameters += [("command", argument) for argument in client_start.command]
        parameters += [(name, "true") for name, is_set in flags.items() if is_set]
        query = Query(parameters)
        async with self._admit_stream(client_start, "create", query, context) as (
            call,
            pod,
            groups,
        ):
            node, agent_start = console_start(pod, query, is_exec=is_exec)
            idle_timeout = Idle()
            async with self._nodes.agent(node, groups) as agent, idle_timeout.limited():
                session = await sessions.start_session(agent, agent_start)
                try:
                    await call.start_stream(SWITCHING_PROTOCOLS)
                    await _relay_both_ways(
                        self._relay_console_input(context, session, agent_start, idle_timeout),
                        _relay_console_output(context, session, idle_timeout, is_exec=is_exec),
                    )
                finally:
                    session.cancel()

    async def _relay_console_input(
        self, context: Context, session: Any, start: node_pb.ExecStart, idle_timeout: Idle
    ) -> None:
        async for request in self._later_messages(context, idle_timeout):
            if request.HasField("resize"):
                if not start.tty:
                    raise BadRequest("resize requires a terminal: set start.tty")
                size = node_pb.TerminalSize(
                    width=request.resize.width, height=request.resize.height
                )
                await sessions.send_input(session, node_pb.ExecInput(resize=size))
            elif not start.stdin:
                raise BadRequest("stdin requires start.stdin")
            else:
                await sessions.send_input(session, node_pb.ExecInput(stdin=request.stdin))
        if start.stdin:
            await sessions.send_input(session, node_pb.ExecInput(stdin_closed=True))

    async def _serve_port_forward(self, _: Any, context: Context) -> None:
        client_start = await self._read_start(context)
        if not 0 < client_start.port <= PORT_MAX:
            raise BadRequest(f"port must be between 1 and {PORT_MAX}, not {client_start.port}")
        query = Query([("ports", str(client_start.port))])
        async with self._admit_stream(client_start, "create", query, context) as (
            call,
            pod,
            groups,
        ):
            node, agent_start = forward_start(pod)
            agent_start.port = client_start.port
            idle_timeout = Idle()
            async with (
                self._nodes.agent(node, groups) as agent,
                tunnel(agent, agent_start) as connection,
            ):
                await call.start_stream(SWITCHING_PROTOCOLS)
                async with idle_timeout.limited():
                    await _relay_both_ways(
                        self._relay_tunnel_input(context, connection, idle_timeout),
                        _relay_tunnel_output(context, connection, idle_timeout),
                    )

    async def _relay_tunnel_input(
        self, context: Context, connection: Tunnel, idle_timeout: Idle
    ) -> None:
        async for request in self._later_messages(context, idle_timeout):
            await connection.write(request.data)
        await connection.end()

    async def _read_start(self, context: Context) -> Any:
        """Return the `start` of a stream's first message. Raises BadRequest."""
        raw = await context.read()
        first = None if raw is grpc.aio.EOF else self._parse(check_options_size(raw))
        if first is None or not first.HasField("start"):
            raise BadRequest("the first message must be `start`")
        return first.start

    async def _later_messages(self, context: Context, idle_timeout: Idle) -> AsyncIterator[Any]:
        """Yield the messages after `start`."""
        while (raw := await context.read()) is not grpc.aio.EOF:
            request = self._parse(raw)
            if request.HasField("start"):
                raise BadRequest("only the first message may be `start`")
            idle_timeout.touch()
            yield request


async def _relay_console_output(
    context: Context, session: Any, idle_timeout: Idle, *, is_exec: bool
) -> None:
    while (output := await session.read()) is not grpc.aio.EOF:
        idle_timeout.touch()
        match output.WhichOneof("output"):
            case "stdout" | "stderr" as name:
                await _send_response(context, "ExecResponse", **{name: getattr(output, name)})
            case "exit":
                if output.exit.error:
                    raise Internal(output.exit.error)
                if is_exec:
                    await _send_response(context, "ExecResponse", exitCode=output.exit.code)
                return
    raise Unavailable("the node agent ended the session before the process exited")


async def _relay_tunnel_output(context: Context, connection: Tunnel, idle_timeout: Idle) -> None:
    while data := await connection.read():
        idle_timeout.touch()
        await _send_response(context, "PortForwardResponse", data=data)


async def _relay_both_ways(
    inputs: Coroutine[Any, Any, None], outputs: Coroutine[Any, Any, None]
) -> None:
    """Run both directions until the output ends; raise the first error of either."""
    try:
        async with asyncio.TaskGroup() as tasks:
            sending = tasks.create_task(inputs, name="stream-input")
            await outputs
            sending.cancel()
    except ExceptionGroup as group:
        raise group.exceptions[0] from None


async def _send_response(context: Context, message_name: str, **fields: Any) -> None:
    """Send the client a protobuf message of the type that `message_name` names."""
    response = descriptors.message_class(f"kube.rpc.v1.{message_name}")(**fields)
    await context.write(response.SerializeToString())
