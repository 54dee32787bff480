"""DRA claims are prepared once for all their pods, and unprepared after the last one."""

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Any

import grpc
import msgspec
import pytest

from pybernetes.api.core_v1 import Pod
from pybernetes.api.resource_v1 import ResourceClaim, ResourceSlice
from pybernetes.client.objects import ObjectsClient
from pybernetes.component.rpc.channel import dial
from pybernetes.linux.files import short_path
from pybernetes.machinery.errors import Unavailable
from pybernetes.rpc.csi.registration_pb2 import PluginInfo
from pybernetes.rpc.dra import v1_pb2
from pybernetes.rpc.dra.health_pb2 import UNHEALTHY, DeviceHealth
from pybernetes.services.nodeagent.config import Config
from pybernetes.services.nodeagent.core.devices import cdi
from pybernetes.services.nodeagent.core.pods.environment import ConfigError
from pybernetes.services.nodeagent.devices import health as device_health
from pybernetes.services.nodeagent.devices.drivers import TYPE, Drivers
from pybernetes.services.nodeagent.devices.pods import PodDevices
from pybernetes.services.nodeagent.devices.slices import PublishedSlices
from pybernetes.services.nodeagent.node.plugins import Plugins, registry_dir
from pybernetes.testing import dra_driver
from pybernetes.testing.dra_driver import NameDriver
from pybernetes.testing.node_plugin import listening
from tests.support import builders
from tests.support.object_store import ObjectRef
from tests.support.objects import FakeObjects
from tests.support.waiting import eventually

NAME = "names.example.com"


class _End(Exception):
    pass


class Bench:
    """A node's devices; `restart` simulates a new agent on the same data directory."""

    def __init__(self, api: FakeObjects, client: ObjectsClient, directory: Path) -> None:
        self.api = api
        self.config = Config(node_name="n", data_dir=directory, runtime="cri")
        self.driver = NameDriver(NAME, directory / "cdi")
        self.socket = registry_dir(self.config) / "names.sock"
        self.socket.parent.mkdir()
        self._client = client
        self.restart()

    def restart(self) -> None:
        self.devices = PodDevices(self._client, self.config)
        self.woken: asyncio.Queue[str] = asyncio.Queue()
        self.devices.on_change = self.woken.put_nowait

    async def names(self, pod: Pod) -> list[str]:
        names, _ = await self.devices.edits(pod, pod.spec.containers[0])
        return names


@pytest.fixture
async def bench(tmp_path: Path) -> AsyncIterator[Bench]:
    async with FakeObjects() as fake:
        results = [{"request": "one", "driver": NAME, "pool": "names", "device": "a"}]
        users = [{"resource": "pods", "name": name, "uid": name} for name in ("web", "db")]
        status = {"allocation": {"devices": {"results": results}}, "reservedFor": users}
        meta = {"name": "shared", "namespace": "default", "uid": "c"}
        fake.put(ResourceClaim, {"metadata": meta, "status": status})
        channel = dial(fake.target, None)
        yield Bench(fake, ObjectsClient(channel, field_manager="test"), tmp_path)
        await channel.close()


def pod(name: str) -> Pod:
    container = {"name": "main", "resources": {"claims": [{"name": "gpu"}]}}
    entry = {"name": "gpu", "resourceClaimName": "shared"}
    return builders.pod(name, uid=name, containers=[container], resourceClaims=[entry])


async def test_driver_may_serve_only_v1beta1(tmp_path: Path) -> None:
    prepare = grpc.unary_unary_rpc_method_handler(
        NameDriver(NAME, tmp_path).NodePrepareResources,
        v1_pb2.NodePrepareResourcesRequest.FromString,
        v1_pb2.NodePrepareResourcesResponse.SerializeToString,
    )
    service = grpc.method_handlers_generic_handler(
        "k8s.io.kubelet.pkg.apis.dra.v1beta1.DRAPlugin", {"NodePrepareResources": prepare}
    )
    info = PluginInfo(name=NAME, supported_versions=["v1beta1.DRAPlugin"])
    with short_path(tmp_path) as directory:
        socket = Path(directory, "driver.sock")
        async with listening(
            NameDriver(NAME),
            socket,
            lambda _, server: server.add_generic_rpc_handlers([service]),
        ):
            driver = await Drivers().connect(info, str(socket))
            devices = await driver.prepare(v1_pb2.Claim(uid="c", name="gpu"))
            await driver.close()
    assert [each.device_name for each in devices] == ["gpu"]


async def test_shared_claim_is_prepared_once_and_unprepared_by_the_last_pod(bench: Bench) -> None:
    web = pod("web")
    db = pod("db")
    with pytest.raises(ConfigError, match=f"DRA driver {NAME} is not registered"):
        await bench.names(web)
    assert bench.devices.pods() == set()

    async def follow() -> None:
        await Plugins(bench.config, {TYPE: bench.devices.drivers}).run()

    try:
        async with asyncio.TaskGroup() as tasks, dra_driver.running(bench.driver, bench.socket):
            watcher = tasks.create_task(follow())
            assert await bench.woken.get() == "web"
            assert await bench.names(web) == await bench.names(db) == [f"{NAME}/claim=c"]
            with pytest.raises(ConfigError, match="is not allowed to use ResourceClaim shared"):
                await bench.names(pod("stranger"))
            await bench.devices.release("web")
            assert [*bench.driver.prepared] == ["c"]

            watcher.cancel()
            bench.restart()
            assert bench.devices.pods() == {"db"}
            with pytest.raises(ConfigError, match="is not registered"):
                await bench.devices.release("db")
            tasks.create_task(follow())
            with pytest.raises(ConfigError, match="is not registered"):
                await bench.names(db)
            assert await bench.woken.get() == "db"
            await bench.devices.release("db")
            assert (bench.driver.prepared, bench.devices.pods()) == ({}, set())
            raise _End
    except* _End:
        pass


@asynccontextmanager
async def running_driver(bench: Bench) -> AsyncIterator[None]:
    """Run the device manager and the driver, after pod `web` has started waiting for it."""
    with pytest.raises(ConfigError, match="is not registered"):
        await bench.names(pod("web"))
    plugins = Plugins(bench.config, {TYPE: bench.devices.drivers})
    async with asyncio.TaskGroup() as tasks, dra_driver.running(bench.driver, bench.socket):
        running = [tasks.create_task(each) for each in (bench.devices.run(), plugins.run())]
        assert await bench.woken.get() == "web"
        yield
        for task in running:
            task.cancel()


async def test_container_status_shows_device_health_until_it_expires(bench: Bench) -> None:
    def health() -> list[tuple[str, str, str, str | None]]:
        [(container, status)] = bench.devices.health(pod("web"))
        return [(container, status.name, each.health, each.message) for each in status.resources]

    async with running_driver(bench):
        await bench.names(pod("web"))
        assert health() == [("main", "claim:gpu", "Unknown", None)]
        report = DeviceHealth(health=UNHEALTHY, message="é" * 600, health_check_timeout_seconds=1)
        report.device.pool_name = "names"
        report.device.device_name = "shared"
        bench.driver.health.put_nowait(report)
        assert await bench.woken.get() == "web"
        assert health() == [("main", "claim:gpu", "Unhealthy", "é" * 510 + "...")]
        assert await bench.woken.get() == "web"
        assert health() == [("main", "claim:gpu", "Unknown", None)]
    bench.restart()
    assert health() == [("main", "claim:gpu", "Unknown", None)]


async def test_a_recreated_claim_waits_until_the_old_one_is_unprepared(bench: Bench) -> None:
    async with running_driver(bench):
        await bench.names(pod("web"))
        tree = msgspec.to_builtins(bench.api.get(ResourceClaim, "shared", "default"))
        bench.api.store.delete(
            ObjectRef("resource.k8s.io", "resourceclaims", "default", "shared"), {}
        )
        tree["metadata"] = {"name": "shared", "namespace": "default", "uid": "new"}
        bench.api.put(ResourceClaim, tree)
        with pytest.raises(ConfigError, match="same name shared and different UID c still exists"):
            await bench.names(pod("db"))
        await bench.devices.release("web")
        assert await bench.woken.get() == "db"
        assert await bench.names(pod("db")) == [f"{NAME}/claim=new"]


async def test_newest_driver_instance_is_used_during_a_rolling_update(bench: Bench) -> None:
    newer = NameDriver(NAME, bench.config.data_dir / "newer")
    changed = asyncio.Queue[str]()
    async with running_driver(bench):
        bench.devices.drivers.on_driver = changed.put_nowait
        with short_path(bench.socket.parent) as short_dir:  # the full path is too long for a socket
            async with dra_driver.running(newer, Path(short_dir, "a" * 80)):
                await changed.get()
                await bench.names(pod("web"))
                assert ([*newer.prepared], bench.driver.prepared) == (["c"], {})
        await changed.get()
        await bench.devices.release("web")
        assert bench.devices.pods() == set()


async def test_health_is_followed_past_the_closing_of_a_driver(
    bench: Bench, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The plugin watcher closes a driver before it tells the device manager."""
    monkeypatch.setattr(device_health, "RETRY_S", 0)
    async with running_driver(bench):
        driver = bench.devices.drivers.get(NAME)
        await driver.close()
        following = asyncio.create_task(device_health.follow(driver, lambda _key, _health: None))
        for _ in range(5):
            await asyncio.sleep(0)
        assert not following.done()
        following.cancel()
        await asyncio.wait([following])
        assert following.cancelled()


async def test_a_driver_does_not_wait_for_the_handler_of_another_type(bench: Bench) -> None:
    class Stalled(Drivers):
        """Like the handler of CSI drivers while the API server does not answer."""

        async def changed(self, plugins: Any) -> None:
            await asyncio.Event().wait()

    drivers = bench.devices.drivers
    plugins = Plugins(bench.config, {"CSIPlugin": Stalled(), TYPE: drivers})
    async with dra_driver.running(bench.driver, bench.socket), asyncio.TaskGroup() as tasks:
        watching = tasks.create_task(plugins.run())
        await eventually(lambda: drivers.connected_names() == {NAME})
        watching.cancel()


async def test_a_change_of_the_plugin_directory_resets_the_backoff(
    bench: Bench, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("pybernetes.services.nodeagent.node.plugins.RETRY_MAX_S", 3600)
    attempts = asyncio.Queue[None]()

    class Failing(Drivers):
        async def changed(self, plugins: Any) -> None:
            attempts.put_nowait(None)
            raise Unavailable("no API server")

    async with asyncio.TaskGroup() as tasks, asyncio.timeout(60):
        watching = tasks.create_task(Plugins(bench.config, {TYPE: Failing()}).run())
        for number in range(20):
            await attempts.get()
            (bench.socket.parent / str(number)).touch()
        for _ in range(2):  # the attempt for the last change, and a retry
            await attempts.get()
        watching.cancel()


async def test_resource_slices_of_an_unregistered_driver_are_deleted(tmp_path: Path) -> None:
    async with FakeObjects() as fake:
        for name, node in (("a", "n"), ("b", "other")):
            spec = {"driver": NAME, "nodeName": node}
            fake.put(ResourceSlice, {"metadata": {"name": name}, "spec": spec})
        channel = dial(fake.target, None)
        client = ObjectsClient(channel, field_manager="test")
        config = Config(node_name="n")
        slices = PublishedSlices(client, config, Drivers(), gone_s=0)
        written = asyncio.Event()
        fake.store.on_commit.append(written.set)
        try:
            async with asyncio.TaskGroup() as tasks:
                tasks.create_task(slices.run())
                await written.wait()
                assert [each.metadata.name for each in fake.list(ResourceSlice)] == ["b"]
                raise _End
        except* _End:
            await channel.close()


def device(name: str, **edits: Any) -> dict[str, Any]:
    return {"name": name, "containerEdits": edits}


def test_cdi_devices_resolve_to_the_edits_in_their_spec_files() -> None:
    nodes = [{"path": "/dev/gpu"}, {"path": "/dev/here", "hostPath": "/dev/there"}]
    library = {"hostPath": "/lib/gpu", "containerPath": "/gpu", "options": ["ro", "bind"]}
    file = {
        "kind": "example.com/gpu",
        "containerEdits": {"env": ["GPU=yes"], "additionalGids": [44]},
        "devices": [
            device("0", env=["A=1"], deviceNodes=nodes),
            device("1", mounts=[library]),
            device("2", hooks=[{"hookName": "createContainer"}]),
        ],
    }
    container_edits = cdi.edits(["example.com/gpu=0", "example.com/gpu=1"], [file])
    assert container_edits == cdi.Edits(
        env={"GPU": "yes", "A": "1"},
        mounts=[cdi.HostPath("/lib/gpu", "/gpu", read_only=True)],
        devices={"/dev/gpu": "/dev/gpu", "/dev/here": "/dev/there"},
        groups=[44],
    )
    with pytest.raises(ConfigError, match="example.com/gpu=2 has hooks"):
        cdi.edits(["example.com/gpu=2"], [file])
    with pytest.raises(ConfigError, match="unresolvable CDI devices example.com/gpu=3"):
        cdi.edits(["example.com/gpu=3"], [file])
