"""The volume manager counts mounts, and the volumes that pods need and have."""

from collections.abc import AsyncIterator, Callable
from pathlib import Path
from typing import Any

import msgspec
import pytest

from pybernetes.api.core_v1 import ConfigMap, Pod, PodStatus, Volume
from pybernetes.client.events import EventRecorder
from pybernetes.client.objects import ObjectsClient
from pybernetes.component.clock import SystemClock
from pybernetes.component.ids import SystemIds
from pybernetes.component.metrics import exposition
from pybernetes.component.rpc.channel import dial
from pybernetes.services.nodeagent.config import Config
from pybernetes.services.nodeagent.core.pods.environment import NotMounted, References
from pybernetes.services.nodeagent.core.volumes.kinds import Csi, Local
from pybernetes.services.nodeagent.core.volumes.plugins import plugin_of
from pybernetes.services.nodeagent.runtime.fake import FakeRuntime
from pybernetes.services.nodeagent.volumes.metrics import ACTUAL, DESIRED, VolumeMetrics
from pybernetes.services.nodeagent.volumes.pods import PodVolumes
from tests.support.builders import pod_tree
from tests.support.one_node import UNUSED_APISERVER
from tests.support.scrapes import Scrape

EMPTY = {"emptyDir": {}}
SETTINGS = {"configMap": {"name": "settings"}}
PRESENT = References(config_maps={"settings": msgspec.convert({"data": {"a": "b"}}, ConfigMap)})
MOUNTS = "storage_operation_duration_seconds_count"

NewAgent = Callable[[], PodVolumes]


@pytest.fixture
async def new_agent(tmp_path: Path) -> AsyncIterator[NewAgent]:
    config = Config(node_name="n", data_dir=tmp_path)
    clock = SystemClock()
    async with dial(UNUSED_APISERVER, None) as channel:
        client = ObjectsClient(channel, field_manager="test")
        recorder = EventRecorder(client, component="test", clock=clock, ids=SystemIds())
        yield lambda: PodVolumes(config, client, FakeRuntime(config, clock), recorder)


def pod_with(*sources: dict[str, Any]) -> Pod:
    volumes = [{"name": f"v{at}", **each} for at, each in enumerate(sources)]
    mounts = [{"name": each["name"], "mountPath": f"/{each['name']}"} for each in volumes]
    container = {"name": "main", "image": "x", "volumeMounts": mounts}
    unused = {"name": "unused", **EMPTY}
    tree = pod_tree(uid="u", containers=[container], volumes=[unused, *volumes])
    return msgspec.convert(tree, Pod)


def scrape(metrics: VolumeMetrics, *pods: Pod) -> Scrape:
    return Scrape(exposition(metrics.collect(pods)).decode())


def totals(volumes: PodVolumes, *pods: Pod) -> tuple[float, ...]:
    samples = scrape(volumes.metrics, *pods)
    return tuple(
        samples.sum("volume_manager_total_volumes", state=subject) for subject in (DESIRED, ACTUAL)
    )


async def bind(volumes: PodVolumes, pod: Pod, references: References = PRESENT) -> None:
    ready = await volumes.set_up(pod, references, "")
    await volumes.bind(pod, pod.spec.containers[0], {}, ready)


async def test_volume_mount_is_counted_once_across_container_restarts(new_agent: NewAgent) -> None:
    volumes = new_agent()
    pod = pod_with(EMPTY, EMPTY, SETTINGS)
    assert totals(volumes, pod) == (3, 0)
    await bind(volumes, pod)
    await bind(volumes, pod)
    assert totals(volumes, pod) == (3, 3)
    samples = scrape(volumes.metrics, pod)
    mounted = {"operation_name": "volume_mount", "status": "success"}
    assert samples.sum(MOUNTS, volume_plugin="kubernetes.io/empty-dir", **mounted) == 2
    assert samples.sum(MOUNTS, volume_plugin="kubernetes.io/configmap", **mounted) == 1
    await volumes.release("u")
    assert totals(volumes, msgspec.structs.replace(pod, status=PodStatus(phase="Failed"))) == (0, 0)


async def test_failed_mounts_are_counted_by_plugin(new_agent: NewAgent, tmp_path: Path) -> None:
    absent = {"hostPath": {"path": str(tmp_path / "absent"), "type": "Directory"}}
    volumes = new_agent()
    pod = pod_with(EMPTY, SETTINGS, absent)
    for references, actual in ((References(config_maps={"settings": None}), 0), (PRESENT, 2)):
        with pytest.raises(NotMounted):
            await bind(volumes, pod, references)
        assert totals(volumes, pod) == (3, actual)
    samples = scrape(volumes.metrics, pod)
    assert samples.sum(MOUNTS, status="fail-unknown") == 2
    for plugin in ("kubernetes.io/configmap", "kubernetes.io/host-path"):
        assert samples.sum(MOUNTS, status="fail-unknown", volume_plugin=plugin) == 1
    await volumes.remove("u")
    assert totals(volumes) == (0, 0)


async def test_a_restarted_agent_counts_the_volumes_of_running_pods(new_agent: NewAgent) -> None:
    pod = pod_with(EMPTY, SETTINGS)
    await bind(new_agent(), pod)
    restarted = new_agent()
    await restarted.refresh(pod, PRESENT, "")
    assert totals(restarted, pod) == (2, 2)
    assert scrape(restarted.metrics, pod).sum(MOUNTS) == 0


async def test_image_volume_mounts_are_counted(new_agent: NewAgent, tmp_path: Path) -> None:
    volumes = new_agent()
    image = {"image": {"reference": "app"}}
    pod = pod_with(image, image)
    (tmp_path / "volumes" / "u").mkdir(parents=True)
    (tmp_path / "volumes" / "u" / "v1").touch()  # in the way of the second mount point
    with pytest.raises(NotMounted, match='MountVolume.SetUp failed for volume "v1"'):
        await bind(volumes, pod)
    samples = scrape(volumes.metrics, pod)
    names = ("requested", "mounted_succeed", "mounted_errors")
    assert [samples.sum(f"kubelet_image_volume_{name}_total") for name in names] == [2, 1, 1]


def test_only_registered_csi_drivers_get_a_series() -> None:
    metrics = VolumeMetrics(has_driver="real".__eq__)
    for driver in ("real", "invented-1", "invented-2"):
        metrics.record_unresolved(pod_with({"csi": {"driver": driver}}), 0)
    plugins = scrape(metrics).values(MOUNTS, "volume_plugin")
    assert plugins == {"kubernetes.io/csi:real", "kubernetes.io/csi"}


def test_pvc_volume_plugin_is_derived_from_its_pv() -> None:
    pvc_volume = msgspec.convert({"name": "v", "persistentVolumeClaim": {"claimName": "c"}}, Volume)
    assert plugin_of(pvc_volume) == ""
    assert plugin_of(pvc_volume, Local("v", "/data")) == "kubernetes.io/local-volume"
    assert plugin_of(pvc_volume, Csi(name="v", driver="d", handle="h")) == "kubernetes.io/csi:d"
