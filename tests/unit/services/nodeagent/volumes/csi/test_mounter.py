"""CSI driver registration and volume mounting."""

import asyncio
import itertools
import os
from collections.abc import AsyncIterator, Sequence
from pathlib import Path
from typing import Any

import grpc
import msgspec
import pytest

from pybernetes.api.core_v1 import Node, PersistentVolume, PersistentVolumeClaim, Pod, Secret
from pybernetes.api.storage_v1 import CSIDriver, CSINode, CSINodeDriver, VolumeAttachment
from pybernetes.client.events import EventRecorder
from pybernetes.client.informer import Informers
from pybernetes.client.objects import ObjectsClient
from pybernetes.component.clock import SystemClock
from pybernetes.component.ids import SystemIds
from pybernetes.component.rpc.channel import dial
from pybernetes.services.nodeagent.config import Config
from pybernetes.services.nodeagent.core.pods.environment import NotMounted, References
from pybernetes.services.nodeagent.node.plugins import Plugins, registry_dir
from pybernetes.services.nodeagent.runtime.fake import FakeRuntime
from pybernetes.services.nodeagent.runtime.protocol import Rejected
from pybernetes.services.nodeagent.volumes.csi.mounter import in_use
from pybernetes.services.nodeagent.volumes.csi.registry import TYPE
from pybernetes.services.nodeagent.volumes.pods import PodVolumes
from pybernetes.testing import csi_driver
from pybernetes.testing.csi_driver import Feature, FolderDriver
from tests.support import builders
from tests.support.objects import FakeObjects
from tests.support.waiting import eventually

pytestmark = pytest.mark.needs("root")
NAME = "folders.example.com"
ATTACHMENT = "csi-5f555ef4fb6636bddd4a9635ffcf105dc9675d477504ab44cf6d3c4da8d8de54"


class _End(Exception):
    pass


class Bench:
    """A node's volume manager and a CSI driver."""

    def __init__(self, fake: FakeObjects, channel: Any, directory: Path) -> None:
        self.fake = fake
        self.config = Config(node_name="n", data_dir=directory / "n")
        self.disks = directory / "disks"
        self.disks.mkdir()
        client = ObjectsClient(channel, field_manager="test", timeout_s=5)
        self.client = client
        clock = SystemClock()
        recorder = EventRecorder(client, component="test", clock=clock, ids=SystemIds())
        runtime = FakeRuntime(self.config, clock)
        self.volumes = PodVolumes(self.config, client, runtime, recorder)
        self.woken: asyncio.Queue[str] = asyncio.Queue()
        self.volumes.on_change = self.woken.put_nowait
        self.driver = FolderDriver(
            NAME, self.disks, [Feature.STAGE_UNSTAGE_VOLUME, Feature.EXPAND_VOLUME]
        )
        self.socket = registry_dir(self.config) / "d.sock"

    def drivers(self) -> Sequence[CSINodeDriver]:
        """Return the drivers in the CSINode."""
        csi_nodes = self.fake.list(CSINode)
        return csi_nodes[0].spec.drivers if csi_nodes else ()

    async def bind(self, pod: Pod, references: References) -> Path:
        ready = await self.volumes.set_up(pod, references, "")
        bound = await self.volumes.bind(pod, pod.spec.containers[0], {}, ready)
        return Path(bound.mounts[0].source)


@pytest.fixture
async def bench(tmp_path: Path) -> AsyncIterator[Bench]:
    async with FakeObjects() as fake:
        fake.put(Node, {"metadata": {"name": "n", "uid": "1"}})
        channel = dial(fake.target, None)
        bench = Bench(fake, channel, tmp_path)
        try:
            async with asyncio.TaskGroup() as tasks:
                plugins = Plugins(bench.config, {TYPE: bench.volumes.drivers})
                tasks.create_task(plugins.run())
                informers = Informers(bench.client, tasks)
                informers.start()
                tasks.create_task(bench.volumes.drivers.run(informers))
                await eventually(bench.socket.parent.is_dir)
                yield bench
                raise _End
        except* _End:
            await channel.close()


def pod(name: str, source: dict[str, Any], **spec: Any) -> Pod:
    container = {"name": "main", "volumeMounts": [{"name": "v", "mountPath": "/data"}]}
    return builders.pod(
        name, node="n", containers=[container], volumes=[{"name": "v", **source}], **spec
    )


def bound_pvc(**overrides: Any) -> References:
    """Return a PVC that is bound to a PV of the driver."""
    meta = {"name": "data", "namespace": "default", "uid": "c"}
    pvc = {"metadata": meta, "spec": {"volumeName": "pv"}, "status": {"phase": "Bound"}}
    source = {"driver": NAME, "volumeHandle": "disk", **overrides}
    ref = {"namespace": "default", "name": "data", "uid": "c"}
    spec = {"csi": source, "claimRef": ref, "accessModes": ["ReadWriteOncePod"]}
    volume = {"metadata": {"name": "pv"}, "spec": spec}
    return References(
        claims={"data": msgspec.convert(pvc, PersistentVolumeClaim)},
        persistent_volumes={"pv": msgspec.convert(volume, PersistentVolume)},
    )


CLAIM = {"persistentVolumeClaim": {"claimName": "data"}}


async def test_driver_is_registered_while_its_socket_exists(bench: Bench) -> None:
    async with csi_driver.running(bench.driver, bench.socket):
        await eventually(lambda: bench.driver.registered)
        assert bench.driver.registered[0].plugin_registered
        await eventually(lambda: bench.drivers())
        [entry] = bench.drivers()
        assert (entry.name, entry.node_id, entry.topology_keys) == (NAME, "here", (f"{NAME}/node",))
        assert bench.fake.get(Node, "n").metadata.labels == {f"{NAME}/node": "here"}
    await eventually(lambda: not bench.drivers())
    with pytest.raises(NotMounted, match=f"driver name {NAME} not found in the list of registered"):
        await bench.bind(pod("a", CLAIM), bound_pvc())
    async with csi_driver.running(bench.driver, bench.socket):
        assert await bench.woken.get() == "a"


async def test_volume_limit_is_refreshed_at_the_csi_drivers_update_period(bench: Bench) -> None:
    def counts() -> list[int | None]:
        return [each.allocatable.count for each in bench.drivers() if each.allocatable]

    attachment_spec = {"attacher": NAME, "nodeName": "n", "source": {"persistentVolumeName": "pv"}}
    status = {"attached": False, "attachError": {"message": "full", "errorCode": 8}}
    attachment = {"metadata": {"name": ATTACHMENT}, "spec": attachment_spec, "status": status}
    bench.fake.put(VolumeAttachment, attachment)
    async with csi_driver.running(bench.driver, bench.socket):
        await eventually(lambda: counts() == [9])
        with pytest.raises(NotMounted, match="full"):
            await bench.bind(pod("a", CLAIM), bound_pvc())
        bench.driver.volumes_max = 3
        spec = {"nodeAllocatableUpdatePeriodSeconds": 1}
        bench.fake.put(CSIDriver, {"metadata": {"name": NAME}, "spec": spec})
        await eventually(lambda: counts() == [3])
        with pytest.raises(Rejected, match="volume attachment limit: full") as caught:
            await bench.bind(pod("a", CLAIM), bound_pvc())
        assert caught.value.reason == "VolumeAttachmentLimitExceeded"


async def test_a_volume_is_staged_once_and_published_for_each_pod(bench: Bench) -> None:
    (bench.disks / "disk").mkdir()
    bench.fake.put(Secret, {"metadata": {"name": "key"}, "data": {"a": "YQ=="}})
    references = bound_pvc(nodePublishSecretRef={"namespace": "default", "name": "key"})
    async with csi_driver.running(bench.driver, bench.socket):
        await eventually(lambda: bench.driver.registered)
        with pytest.raises(NotMounted, match='for volume "pv" : volume disk has GET error'):
            await bench.bind(pod("a", CLAIM), references)
        attachment_spec = {
            "attacher": NAME,
            "nodeName": "n",
            "source": {"persistentVolumeName": "pv"},
        }
        status = {"attached": True, "attachmentMetadata": {"port": "7"}}
        attachment = {"metadata": {"name": ATTACHMENT}, "spec": attachment_spec, "status": status}
        bench.fake.put(VolumeAttachment, attachment)
        first = await bench.bind(pod("a", CLAIM), references)
        second = await bench.bind(pod("b", CLAIM), references)
        (first / "file").write_text("text")
        assert (second / "file").read_text() == "text"
        request = bench.driver.published[0]
        assert (request.publish_context, request.secrets) == ({"port": "7"}, {"a": "a"})
        await bench.volumes.remove("a")
        assert bench.driver.staged == {"disk"}
        assert in_use(bench.config.data_dir) == [f"kubernetes.io/csi/{NAME}^disk"]
        await bench.volumes.remove("b")
        assert in_use(bench.config.data_dir) == []
        assert bench.driver.staged == set()
    assert os.listdir(bench.disks / "disk") == ["file"]
    assert bench.volumes.pods() == set()


async def test_inline_volume_gets_pod_info_and_is_removed_with_the_pod(bench: Bench) -> None:
    source = {"csi": {"driver": NAME, "volumeAttributes": {"size": "1"}}}
    async with csi_driver.running(bench.driver, bench.socket):
        await eventually(lambda: bench.driver.registered)
        with pytest.raises(NotMounted, match="no CSIDriver object"):
            await bench.bind(pod("a", source), References())
        spec = {"podInfoOnMount": True, "volumeLifecycleModes": ["Ephemeral"]}
        bench.fake.put(CSIDriver, {"metadata": {"name": NAME}, "spec": spec})
        subject = pod("a", source)
        await bench.bind(subject, References())
        context = bench.driver.published[0].volume_context
        assert context["size"] == "1"
        assert context["csi.storage.k8s.io/pod.name"] == "a"
        assert context["csi.storage.k8s.io/ephemeral"] == "true"
        await bench.volumes.remove("a")
    assert bench.volumes.pods() == set()


async def test_volume_is_kept_until_its_driver_has_unpublished_it(bench: Bench) -> None:
    spec = {"attachRequired": False}
    bench.fake.put(CSIDriver, {"metadata": {"name": NAME}, "spec": spec})
    (bench.disks / "disk").mkdir()
    async with csi_driver.running(bench.driver, bench.socket):
        await eventually(lambda: bench.driver.registered)
        await bench.bind(pod("a", CLAIM), bound_pvc())
    await eventually(lambda: bench.volumes.driver(NAME) is None)
    with pytest.raises(OSError, match='UnmountVolume.TearDown failed for volume "v"'):
        await bench.volumes.remove("a")
    async with csi_driver.running(bench.driver, bench.socket):
        await eventually(lambda: bench.volumes.driver(NAME))
        await bench.volumes.remove("a")
    assert bench.volumes.pods() == set()


def failing_once(driver: FolderDriver, method: str, code: grpc.StatusCode) -> None:
    """Make the first call of a method fail, after it has done its work."""
    work = getattr(driver, method)
    calls = itertools.count()

    async def call(request: Any, context: Any) -> Any:
        reply = await work(request, context)
        return reply if next(calls) else await context.abort(code, "not now")

    setattr(driver, method, call)


async def test_driver_that_starts_after_its_registrar_is_asked_again(bench: Bench) -> None:
    failing_once(bench.driver, "NodeGetInfo", grpc.StatusCode.UNAVAILABLE)
    async with csi_driver.running(bench.driver, bench.socket):
        await eventually(lambda: bench.drivers())
    assert [each.plugin_registered for each in bench.driver.registered] == [False, True]


async def test_mount_that_timed_out_is_finished_before_the_pod_starts(bench: Bench) -> None:
    spec = {"attachRequired": False, "fsGroupPolicy": "File"}
    bench.fake.put(CSIDriver, {"metadata": {"name": NAME}, "spec": spec})
    (bench.disks / "disk").mkdir()
    failing_once(bench.driver, "NodePublishVolume", grpc.StatusCode.DEADLINE_EXCEEDED)
    subject = pod("a", CLAIM, securityContext={"fsGroup": 2000})
    async with csi_driver.running(bench.driver, bench.socket):
        await eventually(lambda: bench.driver.registered)
        with pytest.raises(NotMounted, match="not now"):
            await bench.bind(subject, bound_pvc())
        group = (await bench.bind(subject, bound_pvc())).stat().st_gid
        await bench.volumes.remove("a")
    assert group == 2000


def grown(bench: Bench, **more_status: Any) -> References:
    """Return a PVC of 1Gi whose PV has been expanded to 2Gi."""
    bench.fake.put(CSIDriver, {"metadata": {"name": NAME}, "spec": {"attachRequired": False}})
    (bench.disks / "disk").mkdir()
    before = bound_pvc()
    [pvc] = before.claims.values()
    [volume] = before.persistent_volumes.values()
    assert pvc is not None
    assert volume is not None
    condition = {"type": "FileSystemResizePending", "status": "True"}
    status = {"phase": "Bound", "capacity": {"storage": "1Gi"}, "conditions": [condition]}
    tree = msgspec.to_builtins(pvc) | {"status": status | more_status}
    bench.fake.put(PersistentVolumeClaim, tree)
    spec = msgspec.structs.replace(volume.spec, capacity={"storage": "2Gi"})
    return References(
        claims={"data": bench.fake.get(PersistentVolumeClaim, "data", "default")},
        persistent_volumes={"pv": msgspec.structs.replace(volume, spec=spec)},
    )


@pytest.mark.parametrize("obstacle", ["read-only", "infeasible", "in use"])
async def test_volume_that_cannot_be_expanded_is_mounted(bench: Bench, obstacle: str) -> None:
    progress = "NodeResizeInfeasible" if obstacle == "infeasible" else "NodeResizePending"
    references = grown(bench, allocatedResourceStatuses={"storage": progress})
    source = {"claimName": "data", "readOnly": obstacle == "read-only"}
    if obstacle == "in use":
        failing_once(bench.driver, "NodeExpandVolume", grpc.StatusCode.FAILED_PRECONDITION)
    async with csi_driver.running(bench.driver, bench.socket):
        await eventually(lambda: bench.driver.registered)
        await bench.bind(pod("a", {"persistentVolumeClaim": source}), references)
        await bench.volumes.remove("a")
    status = bench.fake.get(PersistentVolumeClaim, "data", "default").status
    assert status.capacity == {"storage": "1Gi"}


async def test_mounted_volume_is_expanded_online(bench: Bench) -> None:
    after = grown(bench)
    async with csi_driver.running(bench.driver, bench.socket):
        await eventually(lambda: bench.driver.registered)
        await bench.bind(pod("a", CLAIM), bound_pvc())
        assert bench.driver.sizes == {}
        await bench.volumes.refresh(pod("a", CLAIM), after, "")
        assert bench.driver.sizes == {"disk": 2 << 30}
        pvc_status = bench.fake.get(PersistentVolumeClaim, "data", "default").status
        assert (pvc_status.capacity, pvc_status.conditions) == ({"storage": "2Gi"}, ())
        await bench.volumes.remove("a")


async def test_csi_node_of_an_earlier_node_gets_the_new_owner(bench: Bench) -> None:
    owner = {"apiVersion": "v1", "kind": "Node", "name": "n", "uid": "earlier"}
    bench.fake.put(CSINode, {"metadata": {"name": "n", "ownerReferences": [owner]}})
    await bench.volumes.drivers.changed([])
    (new,) = bench.fake.get(CSINode, "n").metadata.owner_references
    assert new.uid == bench.fake.get(Node, "n").metadata.uid
