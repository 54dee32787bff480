"""The node agent's gRPC service, which the API server and the node's own HTTPS API call.

It serves kubectl logs, exec, attach, port-forward and top, and freezes PVs for `pybernetes save`.
"""

import asyncio
import socket
from collections.abc import AsyncGenerator, AsyncIterator
from contextlib import AbstractContextManager, aclosing, suppress
from datetime import timedelta
from typing import Any, Protocol

import grpc

from pybernetes.api.core_v1 import ContainerStatus, Pod
from pybernetes.component.clock import Clock, SystemClock
from pybernetes.component.rpc.server import peer_identity
from pybernetes.machinery import diagnosed_messages, timestamps
from pybernetes.machinery.errors import (
    ApiError,
    BadRequest,
    Forbidden,
    Internal,
    NotFound,
    Unavailable,
)
from pybernetes.rpc.node import v1_pb2 as pb
from pybernetes.rpc.node import v1_pb2_grpc as pb_grpc

from ..boundaries import contain_errors, raise_as
from ..core.pods.admission import is_terminal
from ..core.pods.logs import Piece, Selection
from ..core.pods.observed import ContainerRun, Phase
from ..core.pods.restarts import PULL_BACKOFF, PULL_FAILED
from ..node.meter import MeasuredUsage, Meter
from ..pods.extension import Extension
from ..runtime import localhost
from ..runtime.protocol import ContainerRuntime, ExecSession, LogLine
from ..volumes.freezer import Freezer
from . import forward
from .coalescing import coalesce
from .sessions import Sessions

ADMINISTRATORS = "system:masters"
"""The group that may read logs and run commands: the API server, acting for users."""

PULL_TEXTS = {
    PULL_FAILED: "image can't be pulled",
    PULL_BACKOFF: "trying and failing to pull image",
}
"""How a kubelet words these reasons in response to a request for a log."""
SYNC_TIMEOUT_S = 10.0
"""How long to wait for the pod informer to sync after the agent starts."""

Caller = grpc.aio.ServicerContext[Any, Any] | None
"""None for in-process calls from the HTTPS API, which has already authorized them."""


class PodLookup(Protocol):
    """Looks up the pods of this node."""

    synced: asyncio.Event
    """Set once the pod informer has synced."""

    def find(self, namespace: str, name: str, uid: str) -> Pod | None:
        """Return a pod of this node; an empty UID matches any pod with that name."""
        ...


class NodeAgent(pb_grpc.NodeAgentServicer):
    """The NodeAgent service of one node.

    `meter` measures CPU and memory usage. `freezer` keeps the PVs unchanged while they are saved.
    `extension` adds mirror pods that only represent processes of the host, and supplies their logs.
    """

    def __init__(
        self,
        *,
        runtime: ContainerRuntime,
        pods: PodLookup,
        tasks: asyncio.TaskGroup,
        node_ip: str = "127.0.0.1",
        clock: Clock | None = None,
        meter: Meter | None = None,
        extension: Extension | None = None,
        freezer: Freezer | None = None,
    ) -> None:
        self._freezer = freezer or Freezer(runtime)
        self._extension = extension
        self._runtime = runtime
        self._node_ip = node_ip
        self._pods = pods
        self._sessions = Sessions(tasks)
        self._clock = clock or SystemClock()
        self._meter = meter or Meter(runtime, self._clock)

    async def Logs(self, request: pb.LogsRequest, context: Caller) -> AsyncIterator[pb.LogsChunk]:
        """Stream a container's log."""
        authorize(context)
        async with aclosing(await self.open_logs(request)) as chunks:
            async for chunk in chunks:
                yield pb.LogsChunk(data=chunk)

    async def open_logs(self, request: pb.LogsRequest) -> AsyncGenerator[bytes]:
        """Return a container's log stream. Raises ApiError if there is none."""
        pod, name = await self._resolve_container(request.container)
        selection = self._selection(request)
        tail = request.tail_lines if request.HasField("tail_lines") else None
        follow = request.follow and not request.previous
        if self._extension and self._is_host_process(pod) and not request.previous:
            lines = self._extension.logs(pod, follow=follow, tail=tail)
        else:
            attempt = (await self._find_run(pod, name, previous=request.previous)).attempt
            lines = self._runtime.logs(pod.metadata.uid, name, attempt, follow=follow, tail=tail)
        stream = request.stream.lower().replace("all", "")  # "stdout", "stderr", or "" for both
        return coalesce(_select_lines(lines, selection, stream))

    async def Exec(
        self, requests: AsyncIterator[pb.ExecInput], context: Caller
    ) -> AsyncIterator[pb.ExecOutput]:
        """Run a command in a container; stream its output, then its exit code."""
        authorize(context)
        start = await _read_start(requests)
        if not start.command:
            raise BadRequest("you must specify at least 1 command for the container")
        pod, name = await self._resolve_container(start.container)
        self._refuse_host_process(pod)
        uid = pod.metadata.uid
        command = list(start.command)

        async def open_session() -> ExecSession:
            async with self._freezer.changing(uid):
                return await self._runtime.exec(
                    uid, name, command, tty=start.tty, stdin=start.stdin
                )

        opening = open_session()  # `serve` awaits this
        async with aclosing(self._sessions.serve((uid, name), start, opening, requests)) as outputs:
            async for output in outputs:
                yield output

    async def Attach(
        self, requests: AsyncIterator[pb.ExecInput], context: Caller
    ) -> AsyncIterator[pb.ExecOutput]:
        """Attach to a container until it exits or the client disconnects."""
        authorize(context)
        start = await _read_start(requests)
        pod, name = await self._resolve_container(start.container)
        self._refuse_host_process(pod)
        uid = pod.metadata.uid
        start.ClearField("command")
        opening = self._runtime.attach(uid, name, stdin=start.stdin)  # `serve` awaits this
        async with aclosing(self._sessions.serve((uid, name), start, opening, requests)) as outputs:
            async for output in outputs:
                yield output

    async def Forward(
        self, requests: AsyncIterator[pb.ForwardInput], context: Caller
    ) -> AsyncIterator[pb.ForwardOutput]:
        """Forward one TCP connection to a port of a pod or of the node."""
        authorize(context)
        start = await _read_start(requests)
        if not 0 < start.port < 1 << 16:
            raise BadRequest(f"port {start.port} is not valid")
        try:
            sock = await self._dial(start)
        except OSError as error:
            raise Unavailable(f"failed to connect to port {start.port}: {error}") from error
        async with aclosing(forward.relay(requests, sock)) as outputs:
            async for output in outputs:
                yield output

    async def Usage(self, request: pb.UsageRequest, context: Caller) -> pb.UsageReply:
        """Return the CPU and memory usage of the node and the requested pods."""
        authorize(context)
        measurement = await self._meter.measure(set(request.pod_uids))
        pods = {run.uid: pb.PodUsage(uid=run.uid) for run in measurement.runs}
        for run, usage in measurement.runs.items():
            pods[run.uid].containers[run.container].CopyFrom(_usage_message(usage))
        return pb.UsageReply(
            window_s=measurement.window_s, node=_usage_message(measurement.node), pods=pods.values()
        )

    async def Freeze(
        self, requests: AsyncIterator[pb.FreezeRequest], context: Caller
    ) -> AsyncIterator[pb.FreezeReply]:
        """Keep the node's PVs unchanged until the client ends its stream."""
        authorize(context)
        await self._pods.synced.wait()
        async with self._freezer.frozen() as containers:
            yield pb.FreezeReply(containers=containers)
            await anext(requests, None)

    def _is_host_process(self, pod: Pod) -> bool:
        """Return whether a pod only represents a process of the host, as in `pybernetes kind`."""
        meta = pod.metadata
        return (
            self._extension is not None and self._extension.find(meta.namespace, meta.name) is pod
        )

    def _refuse_host_process(self, pod: Pod) -> None:
        if self._is_host_process(pod):
            raise BadRequest(f"pod {pod.metadata.name} shows a host process and has no container")

    async def _dial(self, start: pb.ForwardStart) -> socket.socket:
        """Connect to the requested port. Raises OSError."""
        if not start.pod:
            return await self._dial_address(self._node_ip, start.port)
        pod = await self._find_pod(start.namespace, start.pod, start.pod_uid)
        if self._is_host_process(pod):
            return await localhost.dial_first(("127.0.0.1", self._node_ip), start.port)
        uid = pod.metadata.uid
        if not start.at_pod_ip:  # connect to localhost inside the pod
            return await self._runtime.dial(uid, start.port)
        sandbox = (await self._runtime.inspect(uid)).sandbox
        if sandbox is None:
            raise ConnectionRefusedError(f"the pod {diagnosed_messages.NO_POD_ADDRESS}")
        return await self._dial_address(sandbox.ip, start.port)

    async def _dial_address(self, ip: str, port: int) -> socket.socket:
        # The runtime returns a socket only if an ordinary one will not do.
        if sock := await self._runtime.socket_for(ip):
            return await localhost.connect_or_close(sock, ip, port)
        return await localhost.dial_first((ip,), port)

    async def _find_pod(self, namespace: str, name: str, uid: str) -> Pod:
        """Look up a pod, waiting for the informer to sync if needed. Raises NotFound."""
        pod = self._pods.find(namespace, name, uid)
        if pod is None:
            with suppress(TimeoutError):
                async with asyncio.timeout(SYNC_TIMEOUT_S):
                    await self._pods.synced.wait()
            pod = self._pods.find(namespace, name, uid)
        if pod is None:
            raise NotFound(f'pod "{name}" in namespace "{namespace}" is not on this node')
        return pod

    async def _resolve_container(self, ref: pb.ContainerRef) -> tuple[Pod, str]:
        """Resolve a ContainerRef to a pod and a container name."""
        pod = await self._find_pod(ref.namespace, ref.pod, ref.pod_uid)
        if ref.container:
            if ref.container not in container_names(pod):
                raise NotFound(f"container {ref.container} is not valid for pod {ref.pod}")
            return pod, ref.container
        if len(pod.spec.containers) != 1:
            choices = " ".join(container.name for container in pod.spec.containers)
            raise BadRequest(
                f"a container name must be specified for pod {ref.pod}, choose one of: [{choices}]"
            )
        return pod, pod.spec.containers[0].name

    async def _find_run(self, pod: Pod, name: str, *, previous: bool) -> ContainerRun:
        """Return the run whose log is requested. Raises BadRequest if there is none."""
        with _convert_runtime_errors("finding a log"):
            observed = await self._runtime.inspect(pod.metadata.uid)
        runs = observed.runs.get(name, ())
        status = _container_status(pod, name)
        if previous:
            # The "previous" run is the one in lastState. That is normally the second newest, but it
            # is the newest while the container waits to restart.
            last_terminated = status.last_state.terminated
            is_newest_in_last_state = (
                runs and last_terminated and last_terminated.container_id == runs[-1].id
            )
            if not is_newest_in_last_state:
                runs = runs[:-1]
            exited = [run for run in runs if run.phase is Phase.EXITED]
            if not exited:
                raise BadRequest(
                    f'previous terminated container "{name}" in pod "{pod.metadata.name}" not found'
                )
            return exited[-1]
        if runs:
            return runs[-1]
        subject = f'container "{name}" in pod "{pod.metadata.name}"'
        waiting = status.state.waiting
        if (ended := status.state.terminated) is not None:
            lost = ", and its log is no longer on the node" if ended.container_id else ""
            raise BadRequest(f"{subject} is terminated{lost}")
        if waiting is None and is_terminal(pod):
            raise BadRequest(f"{subject} is not available")
        reason = waiting.reason if waiting else "ContainerCreating"
        raise BadRequest(f"{subject} is waiting to start: {PULL_TEXTS.get(reason, reason)}")

    def _selection(self, request: pb.LogsRequest) -> Selection:
        """Return the filter that applies a request's start time, `timestamps` and `limitBytes`."""
        since = None
        if request.since_time:
            try:
                since = timestamps.parse(request.since_time)
            except ValueError as error:
                raise BadRequest(f"sinceTime: Invalid value: {error}") from error
        elif request.HasField("since_seconds"):
            with suppress(OverflowError):  # before the earliest datetime: no filtering
                since = self._clock.now() - timedelta(seconds=request.since_seconds)
        limit_bytes = request.limit_bytes if request.HasField("limit_bytes") else None
        return Selection(since=since, with_times=request.timestamps, bytes_left=limit_bytes)


def container_names(pod: Pod) -> list[str]:
    """Return the names of all containers of a pod."""
    spec = pod.spec
    names = [container.name for container in (*spec.init_containers, *spec.containers)]
    return names + [container.name for container in spec.ephemeral_containers]


def has_terminal(pod: Pod, name: str) -> bool:
    """Return whether a container has a TTY."""
    spec = pod.spec
    containers = (*spec.init_containers, *spec.containers)
    terminals = {container.name for container in containers if container.tty}
    terminals |= {container.name for container in spec.ephemeral_containers if container.tty}
    return name in terminals


async def _select_lines(
    lines: AsyncGenerator[LogLine], selection: Selection, stream: str
) -> AsyncGenerator[bytes]:
    """Yield the selected parts of a log; an empty `stream` means both streams."""
    with _convert_runtime_errors("reading a log"):
        async with aclosing(lines):
            async for line in lines:
                if stream and line.stream != stream:
                    continue
                if data := selection.take(Piece(line.time, line.text)):
                    yield data
                if selection.is_full:  # limitBytes is reached
                    return


def _convert_runtime_errors(what: str) -> AbstractContextManager[None]:
    """Return a context manager that turns errors other than ApiError into `Internal`."""
    return contain_errors(what, raise_as(Internal), passing=(ApiError,))


def _usage_message(usage: MeasuredUsage) -> pb.Usage:
    return pb.Usage(cpu_nanocores=usage.cpu_nanocores, memory_bytes=usage.memory_bytes)


async def _read_start(requests: AsyncIterator[Any]) -> Any:
    """Return a stream's `start` message. Raises BadRequest if it does not come first."""
    first = await anext(requests, None)
    if first is None or first.WhichOneof("input") != "start":
        raise BadRequest("the first message must be `start`")
    return first.start


def _container_status(pod: Pod, name: str) -> ContainerStatus:
    status = pod.status
    statuses = (
        *status.init_container_statuses,
        *status.container_statuses,
        *status.ephemeral_container_statuses,
    )
    return next((entry for entry in statuses if entry.name == name), ContainerStatus(name=name))


def authorize(context: Caller) -> None:
    """Allow only the API server. Without TLS, as in tests, all clients are allowed."""
    identity = peer_identity(context) if context is not None else None
    if identity is not None and ADMINISTRATORS not in identity.groups:
        raise Forbidden(f'user "{identity.user}" may not read logs or run commands on this node')
