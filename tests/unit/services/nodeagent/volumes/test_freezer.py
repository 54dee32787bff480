"""What a freeze holds back, and what it waits for."""

import asyncio

import pytest

from pybernetes.api.core_v1 import PersistentVolumeClaimVolumeSource, Pod, PodSpec, Volume
from pybernetes.api.meta_v1 import ObjectMeta
from pybernetes.component.clock import SystemClock
from pybernetes.machinery.errors import Unavailable
from pybernetes.services.nodeagent.config import Config
from pybernetes.services.nodeagent.runtime.fake import FakeRuntime
from pybernetes.services.nodeagent.volumes import freezer as freezing

CLAIM = Volume(name="data", persistent_volume_claim=PersistentVolumeClaimVolumeSource())
PODS = [
    Pod(metadata=ObjectMeta(uid=uid, name=uid, namespace="shop"), spec=PodSpec(volumes=volumes))
    for uid, volumes in (("db", (CLAIM,)), ("web", ()))
]


@pytest.fixture
def freezer(tmp_path):
    runtime = FakeRuntime(Config(node_name="node", data_dir=tmp_path), SystemClock())
    freezer = freezing.Freezer(runtime, tmp_path)
    freezer.pods = lambda: PODS
    return freezer


async def test_only_pods_with_a_pvc_and_removals_wait(freezer):
    done = []

    async def change(uid):
        async with freezer.changing(uid):
            done.append(uid)

    async with asyncio.TaskGroup() as tasks, freezer.frozen():
        await [tasks.create_task(change(uid)) for uid in ("db", "", "web")][-1]
        assert done == ["web"]
    assert done == ["web", "db", ""]


async def test_a_probe_that_a_freeze_overlaps_is_repeated(freezer):
    results = ["passed", "timed out"]

    async def probe():
        if len(results) == 2:
            async with freezer.frozen():
                pass
        return results.pop()

    assert await freezer.undisturbed("db", probe) == "passed"


async def test_a_freeze_names_the_pod_that_keeps_starting(freezer, monkeypatch):
    monkeypatch.setattr(freezing, "BUSY_S", 0)
    async with freezer.changing("web"), freezer.frozen() as containers:
        assert containers == 0
    async with freezer.changing("db"):
        with pytest.raises(Unavailable, match="the pod shop/db is still starting"):
            await freezer.frozen().__aenter__()
