"""The streams behind kubectl logs, exec, attach and port-forward, and the metrics behind top."""

import asyncio
import socket
from collections.abc import AsyncGenerator, AsyncIterator, Awaitable
from contextlib import aclosing, suppress
from datetime import timedelta
from typing import Any, Protocol

import grpc

from pybernetes.api.core_v1 import ContainerStatus, Pod
from pybernetes.component.clock import Clock, SystemClock
from pybernetes.component.rpc_server import peer_identity
from pybernetes.machinery import timestamps
from pybernetes.machinery.errors import BadRequest, Forbidden, NotFound, Unavailable
from pybernetes.rpc.node import v1_pb2 as pb
from pybernetes.rpc.node import v1_pb2_grpc as pb_grpc

from ..core.pods.logs import Piece, Selection
from ..core.pods.observed import ContainerRun, Phase
from ..extension import Extension
from ..node.meter import MeasuredUsage, Meter
from ..runtime import localhost
from ..runtime.protocol import ContainerRuntime, ExecSession, LogLine, StartError
from . import forward

ADMINISTRATORS = "system:masters"
"""Who may read logs and run commands: the API server, which asks on behalf of users."""

KNOWN_S = 10.0
"""An agent that has just started may take so long to hear which pods there are."""

Caller = grpc.aio.ServicerContext[Any, Any] | None
"""None: our own HTTPS API, which has judged who calls."""


class PodLookup(Protocol):
    """Where the pods of this node are found."""

    known: asyncio.Event
    """Set once it is known which pods there are: not yet when an agent has just started."""

    def find(self, namespace: str, name: str, uid: str) -> Pod | None:
        """Return a pod of this node; an empty uid means whichever pod has the name now."""
        ...


class NodeAgent(pb_grpc.NodeAgentServicer):
    """The NodeAgent service of one node."""

    def __init__(
        self,
        *,
        runtime: ContainerRuntime,
        pods: PodLookup,
        node_ip: str = "127.0.0.1",
        clock: Clock | None = None,
        meter: Meter | None = None,
        extension: Extension | None = None,
    ) -> None:
        self._extension = extension
        self._runtime = runtime
        self._node_ip = node_ip
        self._pods = pods
        self._clock = clock or SystemClock()
        self._meter = meter or Meter(runtime, self._clock)

    async def Logs(self, request: pb.LogsRequest, context: Caller) -> AsyncIterator[pb.LogsChunk]:
        """Send a container's output, from before or as it comes."""
        authorize(context)
        async with aclosing(await self.open_logs(request)) as pieces:
            async for piece in pieces:
                yield pb.LogsChunk(data=piece)

    async def open_logs(self, request: pb.LogsRequest) -> AsyncGenerator[bytes, None]:
        """Return a container's output. Raises ApiError when there is none."""
        pod, name = await self._container(request.container)
        selection = self._selection(request)
        tail = request.tail_lines if request.HasField("tail_lines") else None
        follow = request.follow and not request.previous
        if self._extension and self._is_host_process(pod) and not request.previous:
            lines = self._extension.logs(pod, follow=follow, tail=tail)
        else:
            attempt = (await self._run(pod, name, previous=request.previous)).attempt
            lines = self._runtime.logs(pod.metadata.uid, name, attempt, follow=follow, tail=tail)
        return _selected(lines, selection, request.stream.lower().replace("all", ""))

    async def Exec(
        self, requests: AsyncIterator[pb.ExecInput], context: Caller
    ) -> AsyncIterator[pb.ExecOutput]:
        """Run a command inside a container; what it says comes before how it ended."""
        authorize(context)
        start = await _start(requests)
        if not start.command:
            raise BadRequest("you must specify at least 1 command for the container")
        pod, name = await self._container(start.container)
        self._require_container(pod)
        uid, command = pod.metadata.uid, list(start.command)
        session = self._runtime.exec(uid, name, command, tty=start.tty, stdin=start.stdin)
        async with aclosing(_converse(requests, session)) as outputs:
            async for output in outputs:
                yield output

    async def Attach(
        self, requests: AsyncIterator[pb.ExecInput], context: Caller
    ) -> AsyncIterator[pb.ExecOutput]:
        """Join the streams of a container's program until it ends or the caller goes."""
        authorize(context)
        start = await _start(requests)
        pod, name = await self._container(start.container)
        self._require_container(pod)
        session = self._runtime.attach(pod.metadata.uid, name, stdin=start.stdin)
        async with aclosing(_converse(requests, session)) as outputs:
            async for output in outputs:
                yield output

    async def Forward(
        self, requests: AsyncIterator[pb.ForwardInput], context: Caller
    ) -> AsyncIterator[pb.ForwardOutput]:
        """Carry one TCP connection to a pod's port, or to one of the node itself."""
        authorize(context)
        start = await _start(requests)
        if not 0 < start.port < 1 << 16:
            raise BadRequest(f"port {start.port} is not valid")
        try:
            made = await self._dial(start)
        except OSError as error:
            raise Unavailable(f"failed to connect to port {start.port}: {error}") from error
        async with aclosing(forward.carry(requests, made)) as outputs:
            async for output in outputs:
                yield output

    async def Usage(self, request: pb.UsageRequest, context: Caller) -> pb.UsageReply:
        """Tell what the node and some of its pods take of processors and memory."""
        authorize(context)
        measured = await self._meter.measure(set(request.pod_uids))
        pods = {uid: pb.PodUsage(uid=uid) for uid, _, _ in measured.runs}
        for run, taken in measured.runs.items():
            pods[run.uid].containers[run.container].CopyFrom(_usage(taken))
        return pb.UsageReply(
            window_s=measured.window_s, node=_usage(measured.node), pods=pods.values()
        )

    def _is_host_process(self, pod: Pod) -> bool:
        meta = pod.metadata
        return (
            self._extension is not None and self._extension.find(meta.namespace, meta.name) is pod
        )

    def _require_container(self, pod: Pod) -> None:
        if self._is_host_process(pod):
            raise BadRequest(f"pod {pod.metadata.name} shows a host process and has no container")

    async def _dial(self, start: pb.ForwardStart) -> socket.socket:
        """Connect as asked. Raises OSError."""
        if not start.pod:
            return await localhost.dial_first((self._node_ip,), start.port)
        pod = await self._find(start.namespace, start.pod, start.pod_uid)
        if self._is_host_process(pod):
            return await localhost.dial_first(("127.0.0.1", self._node_ip), start.port)
        uid = pod.metadata.uid
        if not start.at_pod_ip:
            return await self._runtime.dial(uid, start.port)
        sandbox = (await self._runtime.inspect(uid)).sandbox
        if sandbox is None:
            raise ConnectionRefusedError("the pod has no address")
        if made := await self._runtime.socket_for(sandbox.ip):
            return await localhost.connected(made, sandbox.ip, start.port)
        return await localhost.dial_first((sandbox.ip,), start.port)

    async def _find(self, namespace: str, name: str, uid: str) -> Pod:
        """Return a pod. Raises NotFound, once it is known which there are."""
        pod = self._pods.find(namespace, name, uid)
        if pod is None:
            with suppress(TimeoutError):
                async with asyncio.timeout(KNOWN_S):
                    await self._pods.known.wait()
            pod = self._pods.find(namespace, name, uid)
        if pod is None:
            raise NotFound(f'pod "{name}" in namespace "{namespace}" is not on this node')
        return pod

    async def _container(self, ref: pb.ContainerRef) -> tuple[Pod, str]:
        """Return the pod and the name of the container that is meant."""
        pod = await self._find(ref.namespace, ref.pod, ref.pod_uid)
        if ref.container:
            if ref.container not in container_names(pod):
                raise NotFound(f"container {ref.container} is not valid for pod {ref.pod}")
            return pod, ref.container
        if len(pod.spec.containers) != 1:
            choices = " ".join(each.name for each in pod.spec.containers)
            raise BadRequest(
                f"a container name must be specified for pod {ref.pod}, choose one of: [{choices}]"
            )
        return pod, pod.spec.containers[0].name

    async def _run(self, pod: Pod, name: str, *, previous: bool) -> ContainerRun:
        """Return the run whose output is asked for. Raises BadRequest when there is none."""
        observed = await self._runtime.inspect(pod.metadata.uid)
        runs = observed.runs.get(name, ())
        status = _status(pod, name)
        if previous:
            # The run in lastState. While the container waits to restart, that is the newest.
            last = status.last_state.terminated
            if not (runs and last and last.container_id == runs[-1].id):
                runs = runs[:-1]
            ended = [run for run in runs if run.phase is Phase.EXITED]
            if not ended:
                raise BadRequest(
                    f'previous terminated container "{name}" in pod "{pod.metadata.name}" not found'
                )
            return ended[-1]
        if runs:
            return runs[-1]
        subject, waiting = f'container "{name}" in pod "{pod.metadata.name}"', status.state.waiting
        if status.state.terminated is not None:
            raise BadRequest(f"{subject} is terminated, and its log is no longer on the node")
        reason = waiting.reason if waiting else "ContainerCreating"
        raise BadRequest(f"{subject} is waiting to start: {reason}")

    def _selection(self, request: pb.LogsRequest) -> Selection:
        since = None
        if request.since_time:
            try:
                since = timestamps.parse(request.since_time)
            except ValueError as error:
                raise BadRequest(f"sinceTime: Invalid value: {error}") from error
        elif request.HasField("since_seconds"):
            with suppress(OverflowError):  # longer than time has been: everything
                since = self._clock.now() - timedelta(seconds=request.since_seconds)
        size = request.limit_bytes if request.HasField("limit_bytes") else None
        return Selection(since=since, with_times=request.timestamps, bytes_left=size)


def container_names(pod: Pod) -> list[str]:
    """Return the names of all containers of a pod."""
    spec = pod.spec
    names = [each.name for each in (*spec.init_containers, *spec.containers)]
    return names + [each.name for each in spec.ephemeral_containers]


def has_terminal(pod: Pod, container: str) -> bool:
    """Return whether the program of a container speaks to a terminal."""
    spec = pod.spec
    terminals = {each.name for each in (*spec.init_containers, *spec.containers) if each.tty}
    terminals |= {each.name for each in spec.ephemeral_containers if each.tty}
    return container in terminals


async def _selected(
    lines: AsyncGenerator[LogLine, None], selection: Selection, stream: str
) -> AsyncGenerator[bytes, None]:
    """Yield what is wanted of a log; `stream` is empty for both."""
    async with aclosing(lines):
        async for line in lines:
            if stream and line.stream != stream:
                continue
            if data := selection.take(Piece(line.time, line.text)):
                yield data
            if selection.is_full:
                return


def _usage(taken: MeasuredUsage) -> pb.Usage:
    return pb.Usage(cpu_nanocores=taken.cpu_nanocores, memory_bytes=taken.memory_bytes)


async def _start(requests: AsyncIterator[Any]) -> Any:
    """Return what a conversation begins with. Raises BadRequest if that is something else."""
    first = await anext(requests, None)
    if first is None or first.WhichOneof("input") != "start":
        raise BadRequest("the first message must be `start`")
    return first.start


async def _converse(
    requests: AsyncIterator[pb.ExecInput], starting: Awaitable[ExecSession]
) -> AsyncGenerator[pb.ExecOutput, None]:
    """Say that it has begun, carry bytes both ways, and say last how it ended."""
    try:
        session = await starting
    except StartError as error:
        yield pb.ExecOutput(exit=pb.ExecExit(code=126, error=str(error)))
        return
    try:
        yield pb.ExecOutput(started=True)
        async with asyncio.TaskGroup() as tasks:
            carrying = tasks.create_task(_carry_input(requests, session), name="exec-input")
            try:
                async with aclosing(session.output()) as outputs:
                    async for stream, data in outputs:
                        if stream == "stderr":
                            yield pb.ExecOutput(stderr=data)
                        else:
                            yield pb.ExecOutput(stdout=data)
                yield pb.ExecOutput(exit=pb.ExecExit(code=await session.wait()))
            except GeneratorExit:  # the caller has gone
                return
            finally:
                carrying.cancel()
    finally:
        await session.close()


async def _carry_input(requests: AsyncIterator[pb.ExecInput], session: ExecSession) -> None:
    """Hand on what the caller sends until it sends no more, or the command takes no more."""
    with suppress(ConnectionError):
        async for message in requests:
            match message.WhichOneof("input"):
                case "stdin":
                    await session.write(message.stdin)
                case "stdin_closed":
                    await session.close_stdin()
                case "resize":
                    session.resize(message.resize.width, message.resize.height)


def _status(pod: Pod, name: str) -> ContainerStatus:
    status = pod.status
    every = (
        *status.init_container_statuses,
        *status.container_statuses,
        *status.ephemeral_container_statuses,
    )
    return next((each for each in every if each.name == name), ContainerStatus(name=name))


def authorize(context: Caller) -> None:
    """Let the API server in, and nobody else. Without TLS (tests) nobody can be told apart."""
    identity = peer_identity(context) if context is not None else None
    if identity is not None and ADMINISTRATORS not in identity.groups:
        raise Forbidden(f'user "{identity.user}" may not read logs or run commands on this node')
