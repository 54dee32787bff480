"""The CRI client, and the listing of this node's resources in the runtime."""

from collections.abc import Awaitable, Mapping, Sequence
from typing import Any

import grpc
import orjson

from pybernetes.component.rpc.channel import dial
from pybernetes.rpc.cri import v1_pb2 as pb
from pybernetes.rpc.cri import v1_pb2_grpc as pb_grpc

from ...config import Config
from ...core.pods.observed import ContainerRun
from ..container_process import with_verified_pid
from ..protocol import StartError
from .messages import labels_of, limits_of, run_of

CALL_TIMEOUT_S = 120.0
"""The timeout of a CRI call, as in the kubelet."""
RpcError = grpc.aio.AioRpcError


class CriClient:
    """A connection to the runtime, with a cache of container PIDs."""

    def __init__(self, config: Config) -> None:
        self._config = config
        self.channel = dial(f"unix:{config.cri_socket.removeprefix('unix://')}", None)
        self.stub = pb_grpc.RuntimeServiceStub(self.channel)
        self.runtime = ""
        """The runtime's name, which prefixes container IDs."""
        self._pids: dict[str, int] = {}
        """PIDs of running containers by ID, cached because they need a large verbose response."""

    async def version(self) -> str:
        """Return the runtime's version. Raises ConnectionError."""
        try:
            response = await self.stub.Version(pb.VersionRequest(), timeout=CALL_TIMEOUT_S)
        except RpcError as error:
            text = f"no container runtime at --cri-socket {self._config.cri_socket}"
            raise ConnectionError(f"{text}: {error.details()}") from error
        self.runtime = response.runtime_name
        return str(response.runtime_version)

    async def status(self) -> pb.StatusResponse:
        """Return the runtime's verbose status."""
        return await self.stub.Status(pb.StatusRequest(verbose=True), timeout=CALL_TIMEOUT_S)

    async def has_systemd(self, status: pb.StatusResponse) -> bool:
        """Return whether the runtime uses the systemd cgroup driver."""
        request = pb.RuntimeConfigRequest()
        try:
            response = await self.stub.RuntimeConfig(request, timeout=CALL_TIMEOUT_S)
        except RpcError as error:
            if error.code() is not grpc.StatusCode.UNIMPLEMENTED:
                raise
            # A runtime without this RPC shows the setting in its verbose status.
            return '"SystemdCgroup":true' in status.info.get("config", "")
        return bool(response.linux.cgroup_driver == pb.SYSTEMD)

    async def sandboxes(self, uid: str = "") -> Sequence[pb.PodSandbox]:
        """Return this node's sandboxes, or those of a pod."""
        selector = pb.PodSandboxFilter(label_selector=labels_of(self._config, uid))
        request = pb.ListPodSandboxRequest(filter=selector)
        return (await self.stub.ListPodSandbox(request, timeout=CALL_TIMEOUT_S)).items

    async def containers(self, uid: str = "", name: str = "") -> Sequence[pb.Container]:
        """Return this node's containers, running or not; `uid` and `name` are optional filters."""
        selector = pb.ContainerFilter(label_selector=labels_of(self._config, uid))
        request = pb.ListContainersRequest(filter=selector)
        containers = (await self.stub.ListContainers(request, timeout=CALL_TIMEOUT_S)).containers
        return [container for container in containers if name in ("", container.metadata.name)]

    async def running_id(self, uid: str, name: str) -> str:
        """Return the ID of a running container. Raises StartError."""
        for container in await self.containers(uid, name):
            if container.state == pb.CONTAINER_RUNNING:
                return str(container.id)
        raise StartError("ContainerNotRunning", f"container {name} is not running")

    async def inspect_run(self, id: str) -> ContainerRun:
        """Return a container's observed state."""
        is_cached = id in self._pids
        request = pb.ContainerStatusRequest(container_id=id, verbose=not is_cached)
        response = await self.stub.ContainerStatus(request, timeout=CALL_TIMEOUT_S)
        if not is_cached:
            self._pids[id] = info_of(response.info).get("pid", 0)
        if response.status.state != pb.CONTAINER_RUNNING:
            self._pids.pop(id, None)
        limits = limits_of(response.status.resources.linux)
        run = run_of(response.status, self.runtime, self._pids.get(id, 0), limits)
        return with_verified_pid(run, id)

    async def has_terminal(self, id: str) -> bool:
        """Return whether a container has a TTY."""
        request = pb.ContainerStatusRequest(container_id=id, verbose=True)
        response = await self.stub.ContainerStatus(request, timeout=CALL_TIMEOUT_S)
        return bool(info_of(response.info)["runtimeSpec"]["process"].get("terminal"))


async def checked_call[T](reason: str, call: Awaitable[T]) -> T:
    """Await an RPC; raise StartError with `reason` if it fails."""
    try:
        return await call
    except RpcError as error:
        raise StartError(reason, error.details() or error.code().name) from error


def info_of(info: Mapping[str, str]) -> dict[str, Any]:
    """Parse the verbose `info` that containerd and CRI-O add to a status response."""
    return dict(orjson.loads(info.get("info", "{}")))
