"""CSI driver registration and volume mounting."""

import itertools
import os
from collections.abc import AsyncIterator
from pathlib import Path
from typing import Any

import grpc
import pytest

from pybernetes.api.core_v1 import Node, Secret
from pybernetes.api.storage_v1 import CSIDriver, CSINode, VolumeAttachment
from pybernetes.machinery.errors import Forbidden
from pybernetes.services.nodeagent.core.pods.environment import NotMounted, References
from pybernetes.services.nodeagent.runtime.protocol import Rejected
from pybernetes.services.nodeagent.volumes.csi.records import in_use
from pybernetes.services.nodeagent.volumes.csi.registry import NODE_IDS
from pybernetes.testing import csi_driver
from pybernetes.testing.csi_driver import FolderDriver
from tests.support.csi_bench import CLAIM, NAME, Bench, bound_pvc, pod, running_bench
from tests.support.waiting import eventually

pytestmark = pytest.mark.needs("root")
ATTACHMENT = "csi-5f555ef4fb6636bddd4a9635ffcf105dc9675d477504ab44cf6d3c4da8d8de54"


@pytest.fixture
async def bench(tmp_path: Path) -> AsyncIterator[Bench]:
    async with running_bench(tmp_path) as bench:
        yield bench


async def test_driver_is_registered_while_its_socket_exists(bench: Bench) -> None:
    async with csi_driver.running(bench.driver, bench.socket):
        await eventually(lambda: bench.driver.registered)
        assert bench.driver.registered[0].plugin_registered
        await eventually(lambda: bench.drivers())
        [entry] = bench.drivers()
        assert (entry.name, entry.node_id, entry.topology_keys) == (NAME, "here", (f"{NAME}/node",))
        assert bench.fake.get(Node, "n").metadata.labels == {f"{NAME}/node": "here"}
        assert bench.fake.get(Node, "n").metadata.annotations == {NODE_IDS: f'{{"{NAME}": "here"}}'}
    await eventually(lambda: not bench.drivers())
    assert bench.fake.get(Node, "n").metadata.annotations == {}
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
        await eventually(lambda: not in_use(bench.config.data_dir))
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


async def test_refused_token_or_secret_is_a_failed_mount(bench: Bench) -> None:
    async with csi_driver.running(bench.driver, bench.socket):
        await eventually(lambda: bench.driver.registered)
        spec = {"tokenRequests": [{"audience": "vault"}], "serviceAccountTokenInSecrets": True}
        bench.fake.put(CSIDriver, {"metadata": {"name": NAME}, "spec": spec})
        bench.fake.fail("Create", Forbidden("not for this audience"))
        with pytest.raises(NotMounted, match="token attributes: not for this audience$"):
            await bench.bind(pod("a", CLAIM), bound_pvc())
        references = bound_pvc(nodePublishSecretRef={"namespace": "default", "name": "key"})
        with pytest.raises(NotMounted, match='secret default/key: secrets "key" not found$'):
            await bench.bind(pod("a", CLAIM), references)
    assert bench.driver.published == []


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


async def test_csi_node_of_an_earlier_node_gets_the_new_owner(bench: Bench) -> None:
    owner = {"apiVersion": "v1", "kind": "Node", "name": "n", "uid": "earlier"}
    bench.fake.put(CSINode, {"metadata": {"name": "n", "ownerReferences": [owner]}})
    await bench.volumes.drivers.changed([])
    (new,) = bench.fake.get(CSINode, "n").metadata.owner_references
    assert new.uid == bench.fake.get(Node, "n").metadata.uid
