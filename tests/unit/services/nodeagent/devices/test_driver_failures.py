"""What a pod goes through when its DRA driver refuses a call, is missing or has been killed."""

import asyncio
from contextlib import asynccontextmanager
from dataclasses import replace
from pathlib import Path

import grpc
import pytest

from pybernetes.api.resource_v1 import ResourceClaim, ResourceSlice
from pybernetes.client.objects import ObjectsClient
from pybernetes.component.rpc.channel import dial
from pybernetes.linux.files import short_path
from pybernetes.machinery.errors import Unavailable
from pybernetes.rpc.csi.registration_pb2 import PluginInfo
from pybernetes.rpc.dra import v1_pb2
from pybernetes.services.nodeagent.config import Config
from pybernetes.services.nodeagent.devices.drivers import Drivers
from pybernetes.services.nodeagent.devices.pods import PodDevices
from pybernetes.services.nodeagent.devices.slices import PublishedSlices
from pybernetes.testing import dra_driver
from pybernetes.testing.dra_driver import NameDriver
from tests.support.object_store import ObjectRef
from tests.support.objects import FakeObjects
from tests.support.one_worker import one_worker
from tests.support.pod_bench import container
from tests.support.waiting import eventually

NAME = "names.example.com"
INFO = PluginInfo(name=NAME, supported_versions=["v1.DRAPlugin"])
SLICE = {"driver": NAME, "nodeName": "n"}
REASON = "FailedPrepareDynamicResources"


class FaultyDriver(NameDriver):
    """A driver that fails in the ways that its attributes name."""

    prepare_fault = ""
    unprepare_error = ""

    async def NodePrepareResources(self, request, context):
        response = v1_pb2.NodePrepareResourcesResponse()
        match self.prepare_fault:
            case "":
                return await super().NodePrepareResources(request, context)
            case "status":
                await context.abort(grpc.StatusCode.INTERNAL, "broken")
            case "error":
                response.claims["c"].error = "too hot"
            case "stranger":
                response.claims["c"].error = ""
                response.claims["x"].error = ""
        return response

    async def NodeUnprepareResources(self, request, context):
        if not self.unprepare_error:
            return await super().NodeUnprepareResources(request, context)
        response = v1_pb2.NodeUnprepareResourcesResponse()
        response.claims["c"].error = self.unprepare_error
        return response


@asynccontextmanager
async def registered(drivers, driver, directory, *others):
    """Serve a driver, and register it after `others`. It stays registered when it has stopped."""
    with short_path(directory) as short_directory:
        socket = Path(short_directory, f"{len(others)}.sock")
        async with dra_driver.running(driver, socket):
            client = await drivers.connect(INFO, str(socket))
            await drivers.changed([*others, client])
            yield client


@pytest.fixture
async def node(tmp_path):
    """A node with a driver. Its pod uses the ResourceClaim `gpu`, and has not been started."""
    async with one_worker(tmp_path) as node:
        # The fake runtime uses no devices, and a CRI runtime needs no CDI files.
        devices = PodDevices(node.client, replace(node.config, runtime="cri"))
        devices.on_change = lambda _uid: node.worker.retry_now()
        node.actions = replace(node.actions, devices=devices)
        node.driver = FaultyDriver(NAME, tmp_path / "cdi")
        node.config.data_dir.mkdir(exist_ok=True)
        main = container("main", "", resources={"claims": [{"name": "gpu"}]})
        entry = {"name": "gpu", "resourceClaimName": "gpu"}
        node.run("web", containers=[main], resourceClaims=[entry], restartPolicy="OnFailure")
        result = {"request": "one", "driver": NAME, "pool": "names", "device": "a"}
        user = {"resource": "pods", "name": "web", "uid": node.pod("web").metadata.uid}
        status = {"allocation": {"devices": {"results": [result]}}, "reservedFor": [user]}
        meta = {"name": "gpu", "namespace": "default", "uid": "c"}
        node.api.put(ResourceClaim, {"metadata": meta, "status": status})
        async with registered(devices.drivers, node.driver, tmp_path) as node.driver_client:
            yield node
            await node.driver_client.close()


@pytest.mark.parametrize(
    ("fault", "detail"),
    [
        ("status", ": rpc error: code = Internal desc = broken"),
        ("error", " failed for ResourceClaim gpu: too hot"),
        ("silence", " skipped 1 ResourceClaims"),
        ("stranger", " returned result for unknown claim UID x"),
    ],
)
async def test_a_pod_waits_until_its_claim_can_be_prepared(node, fault, detail):
    node.driver.prepare_fault = fault
    assert (await node.start("web")).phase == "Pending"
    prefix = "Failed to prepare dynamic resources: prepare dynamic resources: NodePrepareResources"
    assert await node.messages(REASON) == [prefix + detail]
    node.driver.prepare_fault = ""
    assert (await node.retried()).phase == "Running"


async def test_a_missing_claim_is_reported(node):
    node.api.store.delete(ObjectRef("resource.k8s.io", "resourceclaims", "default", "gpu"), {})
    assert (await node.start("web")).phase == "Pending"
    [message] = await node.messages(REASON)
    assert "prepare dynamic resources: fetch ResourceClaim gpu: " in message


async def test_a_container_restarts_without_its_driver_and_its_claim(node):
    await node.start("web")
    await node.actions.devices.drivers.changed([])
    node.api.fail("Get", Unavailable("the store has no quorum"))
    [main] = (await node.exit("main", 1)).container_statuses
    assert (main.restart_count, main.ready) == (1, True)


async def test_a_pod_succeeds_only_when_its_claim_is_unprepared(node):
    await node.start("web")
    node.driver.unprepare_error = "busy"
    status = await node.exit("main", 0)
    [main] = status.container_statuses
    assert (status.phase, main.state.terminated.reason) == ("Running", "Completed")
    [message] = await node.messages(REASON)
    assert message.endswith("NodeUnprepareResources failed for ResourceClaim gpu: busy")
    node.driver.unprepare_error = ""
    await node.watch_until(lambda: node.pod("web").status.phase == "Succeeded")
    assert node.driver.prepared == {}


async def test_a_deleted_pod_keeps_its_phase_until_its_driver_is_back(node):
    await node.start("web")
    drivers = node.actions.devices.drivers
    await drivers.changed([])
    node.delete("web")
    status = await node.updated()
    assert (status.phase, status.container_statuses[0].state.running) == ("Running", None)
    await drivers.changed([node.driver_client])
    await node.gone("web")
    assert node.driver.prepared == {}


async def test_a_force_deleted_pod_loses_its_sandbox_without_its_driver(node):
    await node.start("web")
    await node.actions.devices.drivers.changed([])
    node.worker.mark_removed()
    await node.settled()
    assert await node.runtime.pods() == set()
    assert [*node.driver.prepared] == ["c"]


async def test_a_killed_instance_gets_no_calls_and_the_last_one_loses_the_slices(tmp_path):
    drivers = Drivers()
    async with (
        FakeObjects() as api,
        dial(api.target, None) as channel,
        asyncio.TaskGroup() as tasks,
    ):
        client = ObjectsClient(channel, field_manager="test")
        slices = PublishedSlices(client, Config(node_name="n"), drivers, gone_s=0)
        async with registered(drivers, NameDriver(NAME, tmp_path / "cdi"), tmp_path) as older:
            api.put(ResourceSlice, {"metadata": {"name": "a"}, "spec": SLICE})
            loops = [tasks.create_task(run()) for run in (drivers.follow_connections, slices.run)]
            newer_driver = NameDriver(NAME, tmp_path / "cdi")
            async with registered(drivers, newer_driver, tmp_path, older) as newer:
                assert drivers.get(NAME) is newer
            await eventually(lambda: drivers.get(NAME) is older)
            assert len(api.list(ResourceSlice)) == 1
        await eventually(lambda: not api.list(ResourceSlice))
        assert drivers.names() == {NAME}
        for loop in loops:
            loop.cancel()
        await older.close()
        await newer.close()


async def test_a_lost_driver_takes_only_its_own_slices_with_it(tmp_path):
    def put_slice(name, driver_name):
        spec = SLICE | {"driver": driver_name}
        api.put(ResourceSlice, {"metadata": {"name": name}, "spec": spec})

    def slice_names():
        return [each.metadata.name for each in api.list(ResourceSlice)]

    drivers = Drivers()
    async with (
        FakeObjects() as api,
        dial(api.target, None) as channel,
        asyncio.TaskGroup() as tasks,
        registered(drivers, NameDriver(NAME, tmp_path / "cdi"), tmp_path) as driver,
    ):
        put_slice("left-over", "gone.example.com")
        client = ObjectsClient(channel, field_manager="test")
        slices = PublishedSlices(client, Config(node_name="n"), drivers, gone_s=0)
        loop = tasks.create_task(slices.run())
        await eventually(lambda: not slice_names())
        put_slice("early", "about-to-register.example.com")
        put_slice("own", NAME)
        await drivers.changed([])
        await eventually(lambda: "own" not in slice_names())
        assert slice_names() == ["early"]
        loop.cancel()
        await driver.close()
