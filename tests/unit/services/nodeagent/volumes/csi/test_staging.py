"""Which calls a CSI driver gets when staging, publishing or unstaging fails."""

import asyncio
from collections.abc import AsyncIterator
from pathlib import Path
from typing import Any

import pytest
from grpc import StatusCode

from pybernetes.api.storage_v1 import VolumeAttachment
from pybernetes.services.nodeagent.core.pods.environment import NotMounted
from pybernetes.services.nodeagent.volumes.csi.records import in_use
from pybernetes.testing import csi_driver
from tests.support.csi_bench import CLAIM, NAME, Bench, bound_pvc, pod, running_bench
from tests.support.waiting import eventually

pytestmark = pytest.mark.needs("root")
ATTACHMENT = "csi-5f555ef4fb6636bddd4a9635ffcf105dc9675d477504ab44cf6d3c4da8d8de54"
IN_USE = [f"kubernetes.io/csi/{NAME}^disk"]


class Node:
    """A node with an attached volume, whose driver logs its calls and fails on request."""

    def __init__(self, bench: Bench) -> None:
        self.bench = bench
        self.calls: list[str] = []
        self.errors: dict[str, StatusCode] = {}
        for verb in ("Stage", "Publish", "Unpublish", "Unstage"):
            self._intercept(verb)

    def _intercept(self, verb: str) -> None:
        work = getattr(self.bench.driver, f"Node{verb}Volume")

        async def call(request: Any, context: Any) -> Any:
            self.calls.append(verb)
            if verb in self.errors:
                await context.abort(self.errors[verb], "not now")
            return await work(request, context)

        setattr(self.bench.driver, f"Node{verb}Volume", call)

    async def mount(self, name: str) -> None:
        await self.bench.bind(pod(name, CLAIM), bound_pvc())

    async def remove(self, name: str) -> None:
        await self.bench.volumes.remove(name)

    def in_use(self) -> list[str]:
        return in_use(self.bench.config.data_dir)

    async def wait_until_unused(self) -> None:
        await eventually(lambda: not self.in_use())
        assert self.bench.driver.staged == set()
        assert [*self.bench.config.data_dir.glob(f"csi/{NAME}/*")] == []


@pytest.fixture
async def node(tmp_path: Path) -> AsyncIterator[Node]:
    async with running_bench(tmp_path) as bench:
        node = Node(bench)
        (bench.disks / "disk").mkdir()
        attachment = {"metadata": {"name": ATTACHMENT}, "status": {"attached": True}}
        bench.fake.put(VolumeAttachment, attachment)
        async with csi_driver.running(bench.driver, bench.socket):
            await eventually(bench.drivers)
            yield node


async def test_pods_share_one_stage_call(node: Node) -> None:
    for name in "ab":
        await node.mount(name)
    await node.remove("a")
    await node.mount("c")
    for name in "bc":
        await node.remove(name)
    await node.wait_until_unused()
    assert [call for call in node.calls if "ublish" not in call] == ["Stage", "Unstage"]


async def test_node_reports_a_volume_as_soon_as_its_use_starts_and_ends(node: Node) -> None:
    reports = []
    node.bench.volumes.staging.on_use_changed = lambda: reports.append(node.in_use())
    await node.mount("a")
    await node.remove("a")
    await node.wait_until_unused()
    assert reports == [IN_USE, []]


async def test_driver_may_remove_the_staging_path_itself(node: Node) -> None:
    unstage = node.bench.driver.NodeUnstageVolume

    async def unstage_and_remove(request: Any, context: Any) -> Any:
        response = await unstage(request, context)
        await asyncio.to_thread(Path(request.staging_target_path).rmdir)
        return response

    node.bench.driver.NodeUnstageVolume = unstage_and_remove
    await node.mount("a")
    await node.remove("a")
    await node.wait_until_unused()


@pytest.mark.parametrize("code", [StatusCode.INVALID_ARGUMENT, StatusCode.DEADLINE_EXCEEDED])
async def test_pod_goes_although_unstaging_fails_and_the_next_stages_again(
    node: Node, code: StatusCode
) -> None:
    node.errors["Unstage"] = code
    await node.mount("a")
    await node.remove("a")
    assert node.bench.volumes.pods() == set()
    await eventually(lambda: node.calls.count("Unstage") >= 2)
    assert node.in_use() == IN_USE
    await node.mount("b")
    assert node.calls[-3:] == ["Unstage", "Stage", "Publish"]
    node.errors.clear()
    await node.remove("b")
    await node.wait_until_unused()


async def test_restarted_agent_unstages_the_volume_of_a_pod_that_is_gone(node: Node) -> None:
    bench = node.bench
    bench.unstager.cancel()
    await asyncio.wait([bench.unstager])
    await node.mount("a")
    await node.remove("a")
    assert (node.in_use(), bench.driver.staged) == (IN_USE, {"disk"})
    restarted = bench.new_manager()
    bench.tasks.create_task(restarted.staging.run())
    driver = bench.volumes.drivers.require(NAME)
    restarted.drivers._node_info[driver] = await driver.info()
    await restarted.drivers.changed([driver])
    await node.wait_until_unused()


@pytest.mark.parametrize(
    ("verb", "code", "calls"),
    [
        ("Stage", StatusCode.INVALID_ARGUMENT, "Stage"),
        ("Stage", StatusCode.DEADLINE_EXCEEDED, "Stage Unstage"),
        ("Publish", StatusCode.INTERNAL, "Stage Publish Unstage"),
        ("Publish", StatusCode.ABORTED, "Stage Publish Unpublish Unstage"),
    ],
)
async def test_failed_call_is_undone_only_if_its_result_is_unknown(
    node: Node, verb: str, code: StatusCode, calls: str
) -> None:
    node.errors[verb] = code
    with pytest.raises(NotMounted, match="not now"):
        await node.mount("a")
    assert node.in_use() == IN_USE
    await node.remove("a")
    await node.wait_until_unused()
    assert node.calls == calls.split()


async def test_refusal_to_stage_does_not_forget_a_volume_that_is_still_staged(node: Node) -> None:
    await node.mount("a")
    node.errors = {"Unstage": StatusCode.INTERNAL, "Stage": StatusCode.INTERNAL}
    await node.remove("a")
    await eventually(lambda: "Unstage" in node.calls)
    with pytest.raises(NotMounted, match="not now"):
        await node.mount("b")
    node.errors.clear()
    await node.remove("b")
    await node.wait_until_unused()
