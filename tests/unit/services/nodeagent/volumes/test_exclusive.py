"""ReadWriteOncePod on the node."""

from collections.abc import AsyncIterator
from pathlib import Path

import msgspec
import pytest

from pybernetes.api.core_v1 import ContainerStatus, PersistentVolume, PodStatus
from pybernetes.services.nodeagent.core.pods.environment import NotMounted, References
from tests.support.csi_bench import CLAIM, Bench, bound_pvc, pod, running_bench

FIRST = pod("first", CLAIM)
SECOND = pod("second", CLAIM)
REFUSAL = (
    '^MountVolume.SetUp failed for volume "pv" : volume uses the ReadWriteOncePod access mode and'
    " is already in use by another pod$"
)


@pytest.fixture
async def bench(tmp_path: Path) -> AsyncIterator[Bench]:
    async with running_bench(tmp_path) as bench:
        yield bench


def references(bench: Bench, mode: str = "ReadWriteOncePod", source: str = "local") -> References:
    ref = {"namespace": "default", "name": "data", "uid": "c"}
    spec = {source: {"path": str(bench.disks)}, "claimRef": ref, "accessModes": [mode]}
    pv = msgspec.convert({"metadata": {"name": "pv"}, "spec": spec}, PersistentVolume)
    return References(claims=bound_pvc().claims, persistent_volumes={"pv": pv})


@pytest.mark.parametrize("ending", ["release", "remove"])
async def test_second_pod_waits_until_the_first_has_ended(bench, ending):
    await bench.bind(FIRST, references(bench))
    assert bench.woken.get_nowait() == "first"
    with pytest.raises(NotMounted, match=REFUSAL):
        await bench.bind(SECOND, references(bench))
    await bench.bind(FIRST, references(bench))  # a container restarts
    await getattr(bench.volumes, ending)("first")
    assert bench.woken.get_nowait() == "second"
    await bench.bind(SECOND, references(bench))
    assert (bench.config.data_dir / "volumes").stat().st_mode & 0o777 == 0o700


async def test_restarted_agent_knows_the_holder_before_it_has_synced_it(bench):
    await bench.bind(FIRST, references(bench))
    with pytest.raises(NotMounted, match=REFUSAL):
        await bench.new_manager().set_up(SECOND, references(bench), "")


async def test_pods_that_an_older_release_started_keep_the_volume(bench):
    status = PodStatus(container_statuses=(ContainerStatus(name="main", container_id="fake://1"),))
    await bench.volumes.refresh(FIRST, references(bench), "")
    with pytest.raises(NotMounted, match=REFUSAL):
        await bench.bind(pod("third", CLAIM), references(bench))
    await bench.bind(msgspec.structs.replace(SECOND, status=status), references(bench))


@pytest.mark.parametrize(
    ("mode", "source"), [("ReadWriteOnce", "local"), ("ReadWriteOncePod", "hostPath")]
)
async def test_other_volumes_are_shared_as_with_a_kubelet(bench, mode, source):
    for subject in (FIRST, SECOND):
        ready = await bench.volumes.set_up(subject, references(bench, mode, source), "")
        assert ready.paths == {"v": bench.disks}
