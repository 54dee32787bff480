"""Device plugins: a small plugin on grpcio against a node agent."""

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Any

import grpc
import pytest

from pybernetes.api.core_v1 import Node, Pod
from pybernetes.linux.files import short_path
from pybernetes.rpc.deviceplugin import v1beta1_pb2 as pb
from pybernetes.rpc.deviceplugin import v1beta1_pb2_grpc as pb_grpc
from pybernetes.services.nodeagent.core.devices.cdi import Edits
from pybernetes.services.nodeagent.devices.plugin_socket import PluginSocket
from pybernetes.services.nodeagent.runtime.protocol import Rejected, StartError
from pybernetes.testing.ports import free_network
from tests.support import builders, pod_bench
from tests.support.pod_bench import SLEEP, PodBench, container

pytestmark = pytest.mark.quick

GPU = "example.com/gpu"
MESSAGE = "/dev/termination-log"


class Gpus(pb_grpc.DevicePluginServicer):
    """A device plugin with devices a, b and c.

    It prefers the last ones and fails to allocate `broken`.
    """

    def __init__(self) -> None:
        self.lists: asyncio.Queue[dict[str, str]] = asyncio.Queue()
        self.lists.put_nowait(dict.fromkeys("abc", "Healthy"))
        self.started: list[list[str]] = []
        self.mounts = {"/driver": "/etc/passwd"}
        """The node's paths, by their paths in the container."""

    async def GetDevicePluginOptions(self, request: Any, context: Any) -> Any:
        return pb.DevicePluginOptions(
            pre_start_required=True, get_preferred_allocation_available=True
        )

    async def ListAndWatch(self, request: Any, context: Any) -> AsyncIterator[Any]:
        while True:
            health_by_id = await self.lists.get()
            devices = [pb.Device(ID=id, health=health) for id, health in health_by_id.items()]
            yield pb.ListAndWatchResponse(devices=devices)

    async def GetPreferredAllocation(self, request: Any, context: Any) -> Any:
        [container_request] = request.container_requests
        response = pb.PreferredAllocationResponse()
        response.container_responses.add(
            deviceIDs=["unknown", *container_request.available_deviceIDs[::-1]]
        )
        return response

    async def Allocate(self, request: Any, context: Any) -> Any:
        [container_request] = request.container_requests
        response = pb.AllocateResponse()
        if "broken" in container_request.devices_ids:
            await context.abort(grpc.StatusCode.INTERNAL, "it is on fire")
        container_response = response.container_responses.add(
            envs={"GPUS": ",".join(container_request.devices_ids)}
        )
        container_response.devices.add(container_path="/dev/gpu", host_path="/dev/zero")
        for target, source in self.mounts.items():
            container_response.mounts.add(container_path=target, host_path=source, read_only=True)
        return response

    async def PreStartContainer(self, request: Any, context: Any) -> Any:
        self.started.append([*request.devices_ids])
        return pb.PreStartContainerResponse()


async def register(data_dir: Path, **fields: str) -> None:
    defaults = {"version": "v1beta1", "endpoint": "gpu.sock", "resource_name": GPU}
    (data_dir / "device-plugins").mkdir(parents=True, exist_ok=True)
    with short_path(data_dir / "device-plugins") as directory:
        async with grpc.aio.insecure_channel(f"unix:{directory}/kubelet.sock") as channel:
            request = pb.RegisterRequest(**defaults | fields)
            await pb_grpc.RegistrationStub(channel).Register(request, wait_for_ready=True)


@asynccontextmanager
async def registered(data_dir: Path) -> AsyncIterator[Gpus]:
    plugin = Gpus()
    server = grpc.aio.server()
    pb_grpc.add_DevicePluginServicer_to_server(plugin, server)
    (data_dir / "device-plugins").mkdir(parents=True, exist_ok=True)
    with short_path(data_dir / "device-plugins") as directory:
        server.add_insecure_port(f"unix:{directory}/gpu.sock")
        await server.start()
        try:
            await register(data_dir)
            yield plugin
        finally:
            await server.stop(0)


def gpu_container(count: int, name: str = "main", script: str = SLEEP, **more: Any) -> Any:
    return container(name, script, resources={"limits": {GPU: str(count)}}, **more)


def counts(node: PodBench) -> tuple[str | None, str | None]:
    status = node.api.list(Node)[0].status
    return status.capacity.get(GPU), status.allocatable.get(GPU)


def health(pod: Pod) -> dict[str, str]:
    resource_statuses = [
        each
        for container_status in pod.status.container_statuses
        for each in container_status.allocated_resources_status
    ]
    return {
        each.resource_id: each.health for status in resource_statuses for each in status.resources
    }


@pytest.mark.needs("root")
async def test_pods_get_the_devices_of_a_plugin(tmp_path: Path) -> None:
    async with pod_bench.running(tmp_path, free_network(), "process") as node:
        async with registered(node.config.data_dir) as plugin:
            await node.watch_until(lambda: counts(node) == ("3", "3"))
            node.run("first", containers=[gpu_container(2)])
            await node.watch_until(lambda: node.pod("first").status.phase == "Running")
            assert health(node.pod("first")) == {"b": "Healthy", "c": "Healthy"}

            node.run("greedy", containers=[gpu_container(2)])
            await node.watch_until(lambda: node.pod("greedy").status.phase == "Failed")
            assert node.pod("greedy").status.reason == "UnexpectedAdmissionError"
            assert f"{GPU}. Requested: 2, Available: 1" in node.pod("greedy").status.message

            # This pod never gets a sandbox. Its device must be released for the pod "next".
            stuck = {"runtimeClassName": "unknown", "activeDeadlineSeconds": 1}
            node.run("stuck", containers=[gpu_container(1)], **stuck)
            await node.watch_until(lambda: node.pod("stuck").status.reason == "DeadlineExceeded")

            plugin.lists.put_nowait({"a": "Healthy", "b": "Healthy", "c": "Unhealthy"})
            await node.watch_until(lambda: counts(node) == ("3", "2"))
            await node.watch_until(lambda: health(node.pod("first"))["c"] == "Unhealthy")
        await node.watch_until(lambda: counts(node) == ("3", "0"))

        node.run("early", containers=[gpu_container(1)])
        await node.watch_until(lambda: node.pod("early").status.phase == "Failed")
        assert "no healthy devices present" in node.pod("early").status.message

        script = f"test -c /dev/gpu && test -s /driver && printf $GPUS > {MESSAGE}"
        async with registered(node.config.data_dir) as plugin:
            await node.watch_until(lambda: counts(node) == ("3", "3"))
            node.delete("first", grace_s=0)
            await node.watch_until(lambda: "Killing" in dict(node.events("first")))
            main = gpu_container(3, script=script, terminationMessagePath=MESSAGE)
            node.run("next", containers=[main])
            assert (await node.ended("next")).message == "c,b,a"
            assert plugin.started == [["c", "b", "a"]]


@pytest.mark.needs("root")
async def test_the_sources_of_a_plugins_mounts_are_like_host_paths(tmp_path: Path) -> None:
    missing = tmp_path / "not" / "there"
    async with (
        pod_bench.running(tmp_path, free_network(), "process") as node,
        registered(node.config.data_dir) as plugin,
    ):
        (node.config.data_dir / "device-plugins" / "version").write_text("7")
        plugin.mounts = {
            "/missing": str(missing),
            "/version": "/var/lib/kubelet/device-plugins/version",
        }
        await node.watch_until(lambda: counts(node) == ("3", "3"))
        script = f"(stat -c '%F %a' /missing; cat /version) > {MESSAGE}"
        main = gpu_container(1, script=script, terminationMessagePath=MESSAGE)
        node.run("web", containers=[main])
        assert (await node.ended("web")).message == "directory 755\n7"
    assert missing.is_dir()


class Agent:
    """The device manager of one node agent process."""

    def __init__(self, data_dir: Path) -> None:
        self.socket = PluginSocket(data_dir, lambda _uid: None)
        self._changed = asyncio.Event()
        self.socket.on_capacity = self._changed.set

    async def wait_for_counts(self, capacity: int, allocatable: int) -> None:
        while self.socket.counts() != {GPU: (capacity, allocatable)}:
            await self._changed.wait()
            self._changed.clear()

    async def allocate(self, uid: str, *mains: Any, inits: Any = ()) -> dict[str, str]:
        """Allocate devices for a pod and return the device IDs by container name."""
        assert self.socket.devices is not None
        pod = builders.pod(uid, uid=uid, containers=mains, initContainers=inits)
        await self.socket.devices.allocate(pod)
        edits_by_container = {each["name"]: Edits() for each in (*inits, *mains)}
        for name, edits in edits_by_container.items():
            await self.socket.devices.add_edits(uid, name, edits)
        return {name: edits.default_env["GPUS"] for name, edits in edits_by_container.items()}


@asynccontextmanager
async def running(data_dir: Path) -> AsyncIterator[Agent]:
    agent = Agent(data_dir)
    async with asyncio.TaskGroup() as tasks:
        task = tasks.create_task(agent.socket.run())
        await asyncio.sleep(0)  # the task starts listening before its first await
        yield agent
        task.cancel()


async def test_allocations_survive_a_restart_of_the_agent(tmp_path: Path) -> None:
    data_dir = tmp_path / ("long" * 30)
    async with running(data_dir) as agent, registered(data_dir):
        await agent.wait_for_counts(3, 3)
        inits = [gpu_container(1, "sidecar", restartPolicy="Always"), gpu_container(1, "init")]
        edits = await agent.allocate("web", gpu_container(1), inits=inits)
        assert edits == {"sidecar": "c", "init": "b", "main": "b"}
    async with running(data_dir) as agent:
        assert agent.socket.counts() == {GPU: (0, 0)}
        with pytest.raises(Rejected, match="no healthy devices present"):
            await agent.allocate("db", gpu_container(1))
        async with registered(data_dir):
            await agent.wait_for_counts(3, 3)
            assert await agent.allocate("db", gpu_container(1)) == {"main": "a"}
            assert await agent.allocate("web", gpu_container(1), inits=inits) == edits


async def test_a_pod_whose_plugin_is_disconnected_is_rejected(tmp_path: Path) -> None:
    refusal = f"no healthy devices present; cannot allocate unhealthy devices {GPU}"
    async with running(tmp_path) as agent:
        async with registered(tmp_path):
            await agent.wait_for_counts(3, 3)
            await agent.allocate("web", gpu_container(1))
        await agent.wait_for_counts(3, 0)
        with pytest.raises(StartError, match="is not registered"):  # admitted, so it waits
            await agent.allocate("web", gpu_container(1))
        with pytest.raises(Rejected, match=refusal):
            await agent.allocate("db", gpu_container(1))
    async with running(tmp_path) as agent:
        with pytest.raises(Rejected, match=refusal):
            await agent.allocate("web", gpu_container(1))


async def test_failed_allocate_releases_the_devices_of_the_pod(tmp_path: Path) -> None:
    async with running(tmp_path) as agent, registered(tmp_path) as plugin:
        plugin.lists.put_nowait(dict.fromkeys(("good", "broken"), "Healthy"))
        await agent.wait_for_counts(2, 2)
        with pytest.raises(Rejected, match="code = Internal desc = it is on fire"):
            await agent.allocate("web", gpu_container(1), gpu_container(1, "second"))
        assert await agent.allocate("db", gpu_container(1)) == {"main": "good"}


async def test_invalid_registration_is_rejected_with_a_reason(tmp_path: Path) -> None:
    cases = {
        'API version "v1alpha" is not supported': {"version": "v1alpha"},
        'ResourceName "cpu" is invalid': {"resource_name": "cpu"},
        'ResourceName "kubernetes.io/gpu" is invalid': {"resource_name": "kubernetes.io/gpu"},
        "must be a socket in the directory": {"endpoint": "../gpu.sock"},
    }
    async with running(tmp_path) as agent:
        assert agent.socket.devices is None
        for cause, fields in cases.items():
            with pytest.raises(grpc.aio.AioRpcError, match=cause):
                await register(tmp_path, **fields)
        assert agent.socket.counts() == {}
