"""Volume expansion on the node, and how it fails."""

import asyncio
from collections.abc import AsyncIterator
from pathlib import Path
from typing import Any

import msgspec
import pytest
from grpc import StatusCode

from pybernetes.api.core_v1 import (
    ContainerStatus,
    Event,
    PersistentVolume,
    PersistentVolumeClaim,
    Pod,
    PodStatus,
)
from pybernetes.api.storage_v1 import CSIDriver
from pybernetes.contracts import local_volumes
from pybernetes.machinery.errors import Unavailable
from pybernetes.rules import volumes
from pybernetes.services.nodeagent.core.pods.environment import NotMounted, References
from pybernetes.services.nodeagent.core.volumes.expansion import NOT_REQUIRED
from pybernetes.services.nodeagent.volumes import background, expander
from pybernetes.testing import csi_driver
from pybernetes.testing.csi_driver import Feature, FolderDriver
from tests.support.csi_bench import CLAIM, NAME, Bench, pod, running_bench
from tests.support.waiting import eventually

pytestmark = pytest.mark.needs("root")
PENDING = {
    "allocatedResources": {"storage": "2Gi"},
    "allocatedResourceStatuses": {"storage": "NodeResizePending"},
    "conditions": [{"type": "FileSystemResizePending", "status": "True"}],
}
"""The status of a PVC once the resizer has done its half."""
FINISHED = {"capacity": {"storage": "2Gi"}, "allocatedResources": {"storage": "2Gi"}}
LARGER = PENDING | {"allocatedResources": {"storage": "3Gi"}}
FAILING = ["FileSystemResizePending", "NodeResizeError"]
OLD = pod("old", CLAIM)
NEW = pod("new", CLAIM)


class RefusingDriver(FolderDriver):
    """A driver whose expansions fail or hang on request."""

    def __init__(self, bench: Bench, *features: Any) -> None:
        super().__init__(NAME, bench.disks, features)
        self.error: StatusCode | None = None
        self.may_answer = asyncio.Event()
        self.may_answer.set()
        self.requested_gib: list[int] = []

    async def NodeExpandVolume(self, request: Any, context: Any) -> Any:
        self.requested_gib.append(request.capacity_range.required_bytes >> 30)
        await self.may_answer.wait()
        if self.error is not None:
            await context.abort(self.error, "no")
        return await super().NodeExpandVolume(request, context)


@pytest.fixture
async def bench(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> AsyncIterator[Bench]:
    monkeypatch.setattr(expander, "POLL_S", 0.01)
    monkeypatch.setattr(background, "RETRY_INITIAL_S", 0.01)
    async with running_bench(tmp_path) as bench:
        spec = {"attachRequired": False, "requiresRepublish": True}
        bench.fake.put(CSIDriver, {"metadata": {"name": NAME}, "spec": spec})
        (bench.disks / "disk").mkdir()
        yield bench


@pytest.fixture
async def driver(bench: Bench, request: pytest.FixtureRequest) -> AsyncIterator[RefusingDriver]:
    """A driver, whose volume of 1Gi the pod `OLD` has mounted."""
    driver = RefusingDriver(bench, *getattr(request, "param", [Feature.EXPAND_VOLUME]))
    async with csi_driver.running(driver, bench.socket):
        await eventually(lambda: driver.registered)
        await bench.bind(OLD, store(bench, {}, size="1Gi"))
        yield driver
        driver.may_answer.set()
        for uid in bench.volumes.pods():
            await bench.volumes.remove(uid)


def store(
    bench: Bench,
    status: dict[str, Any],
    *,
    size: str = "2Gi",
    request: str = "",
    mode: str = "ReadWriteOnce",
    annotations: dict[str, str] | None = None,
    source: dict[str, Any] | None = None,
) -> References:
    """Store a PVC that began with 1Gi, and return it with its PV. Both get the annotations."""
    ref = {"name": "data", "namespace": "default", "uid": "c"}
    resources = {"requests": {"storage": request or size}}
    pvc = {
        "metadata": ref | {"annotations": annotations or {}},
        "spec": {"volumeName": "pv", "accessModes": [mode], "resources": resources},
        "status": {"phase": "Bound", "capacity": {"storage": "1Gi"}} | status,
    }
    bench.fake.put(PersistentVolumeClaim, pvc)
    source = source or {"csi": {"driver": NAME, "volumeHandle": "disk"}}
    spec = {"claimRef": ref, "accessModes": [mode], "capacity": {"storage": size}, **source}
    pv = {"metadata": {"name": "pv", "annotations": annotations or {}}, "spec": spec}
    return References(
        claims={"data": stored_pvc(bench)},
        persistent_volumes={"pv": msgspec.convert(pv, PersistentVolume)},
    )


def stored_pvc(bench: Bench) -> PersistentVolumeClaim:
    return bench.fake.get(PersistentVolumeClaim, "data", "default")


def progress(bench: Bench) -> tuple[str, str, list[str]]:
    """Return the PVC's capacity, resize status and conditions."""
    status = stored_pvc(bench).status
    conditions = sorted(condition.type for condition in status.conditions)
    resize_status = status.allocated_resource_statuses.get("storage", "")
    return status.capacity["storage"], resize_status, conditions


def events(bench: Bench, reason: str) -> dict[str, str]:
    """Return the messages of the events with a reason, by the name of their object."""
    matching = (event for event in bench.fake.list(Event) if event.reason == reason)
    return {event.involved_object.name: event.message for event in matching}


async def refresh(bench: Bench, references: References) -> None:
    """Sync the pod `OLD`, and wait for the try that this begins."""
    await bench.volumes.refresh(OLD, references, "")
    await eventually(lambda: not any(bench.volumes.expander.left()))


def restarted(subject: Pod) -> Pod:
    statuses = (ContainerStatus(name="main", container_id="fake://1"),)
    return msgspec.structs.replace(subject, status=PodStatus(container_statuses=statuses))


async def test_mounted_volume_is_marked_in_progress_and_then_finished(bench, driver):
    driver.may_answer.clear()
    await bench.volumes.refresh(OLD, store(bench, PENDING), "")
    await eventually(lambda: driver.requested_gib == [2])
    assert progress(bench) == ("1Gi", "NodeResizeInProgress", ["FileSystemResizePending"])
    driver.may_answer.set()
    await eventually(lambda: progress(bench) == ("2Gi", "", []))
    text = 'MountVolume.NodeExpandVolume succeeded for volume "pv" n'
    expected = {"old": text, "data": text}
    await eventually(lambda: events(bench, "FileSystemResizeSuccessful") == expected)


async def test_new_pod_starts_only_after_a_pending_expansion(bench, driver):
    await bench.volumes.remove("old")
    await bench.bind(NEW, store(bench, PENDING))
    assert progress(bench) == ("2Gi", "", [])
    assert driver.requested_gib == [2]


async def test_node_waits_until_the_resizer_has_done_its_half(bench, driver):
    resizing = PENDING | {"allocatedResourceStatuses": {"storage": "ControllerResizeInProgress"}}
    await refresh(bench, store(bench, resizing))
    assert driver.requested_gib == []
    store(bench, PENDING)
    await eventually(lambda: progress(bench) == ("2Gi", "", []))


@pytest.mark.parametrize("code", ["INVALID_ARGUMENT", "OUT_OF_RANGE", "NOT_FOUND"])
async def test_infeasible_size_is_tried_once_and_a_smaller_one_recovers(bench, driver, code):
    driver.error = StatusCode[code]
    references = store(bench, PENDING | {"allocatedResources": {"storage": "9Gi"}}, size="9Gi")
    await refresh(bench, references)
    assert progress(bench) == ("1Gi", "NodeResizeInfeasible", FAILING)
    rpc_error = f"rpc error: code = {code.title().replace('_', '')} desc = no"
    error = f"Expander.NodeExpand failed to expand the volume {rpc_error}"
    messages = {each.type: each.message for each in stored_pvc(bench).status.conditions}
    assert messages["NodeResizeError"] == f"failed to expand pvc with {error}"
    text = f'NodeExpandVolume.NodeExpandVolume failed for volume "pv" : {error}'
    await eventually(lambda: events(bench, "VolumeResizeFailed") == {"old": text})
    await bench.bind(NEW, references)
    driver.error = None
    conditions = msgspec.to_builtins(stored_pvc(bench).status.conditions)
    store(bench, PENDING | {"conditions": list(conditions)})
    await eventually(lambda: progress(bench) == ("2Gi", "", []))
    assert driver.requested_gib == [9, 2]


@pytest.mark.parametrize("code", [StatusCode.PERMISSION_DENIED, StatusCode.UNAVAILABLE])
async def test_other_error_is_retried_until_the_user_lowers_the_request(bench, driver, code):
    driver.error = code
    references = store(bench, PENDING)
    await refresh(bench, references)
    await eventually(lambda: len(driver.requested_gib) > 2)
    assert progress(bench) == ("1Gi", "NodeResizeInProgress", FAILING)
    with pytest.raises(NotMounted, match="^MountVolume.Setup failed while expanding volume for"):
        await bench.bind(NEW, references)
    store(bench, msgspec.to_builtins(stored_pvc(bench).status), request="1500Mi")
    await eventually(lambda: progress(bench) == ("1Gi", "NodeResizeInfeasible", FAILING))
    await bench.bind(NEW, references)


async def test_sync_of_a_pod_does_not_shorten_the_backoff(bench, driver, monkeypatch):
    monkeypatch.setattr(background, "RETRY_INITIAL_S", 100)
    driver.error = StatusCode.INTERNAL
    references = store(bench, PENDING)
    await refresh(bench, references)
    await refresh(bench, references)
    assert driver.requested_gib == [2]


async def test_volume_in_use_is_expanded_when_it_is_mounted_again(bench, driver):
    driver.error = StatusCode.FAILED_PRECONDITION
    references = store(bench, PENDING)
    await refresh(bench, references)
    await refresh(bench, references)
    assert driver.requested_gib == [2]
    await bench.bind(NEW, references)
    assert progress(bench) == ("1Gi", "NodeResizeInProgress", FAILING)
    for uid in ("old", "new"):
        await bench.volumes.remove(uid)
    driver.error = None
    await bench.bind(NEW, references)
    assert progress(bench) == ("2Gi", "", [])


async def test_container_restarts_while_an_expansion_hangs(bench, driver):
    driver.may_answer.clear()
    references = store(bench, PENDING)
    await bench.volumes.refresh(OLD, references, "")
    await eventually(lambda: driver.requested_gib)
    await bench.volumes.refresh(OLD, references, "")
    await bench.bind(OLD, references)
    await bench.new_manager().set_up(restarted(OLD), references, "")
    assert progress(bench) == ("1Gi", "NodeResizeInProgress", ["FileSystemResizePending"])


async def test_republish_gives_way_to_an_expansion_that_overtakes_it(bench, driver, monkeypatch):
    client = bench.volumes.driver(NAME)

    async def overtaken_features():
        monkeypatch.delattr(client, "features")
        await bench.bind(OLD, store(bench, PENDING))
        await eventually(lambda: driver.requested_gib)
        return await client.features()

    driver.may_answer.clear()
    monkeypatch.setattr(client, "features", overtaken_features)
    await bench.volumes.refresh(OLD, store(bench, {}, size="1Gi"), "")
    assert progress(bench) == ("1Gi", "NodeResizeInProgress", ["FileSystemResizePending"])


async def test_failed_status_write_is_retried(bench, driver):
    references = store(bench, PENDING)
    bench.fake.fail("Patch", Unavailable("down"))
    await bench.volumes.refresh(OLD, references, "")
    await eventually(lambda: progress(bench) == ("2Gi", "", []))
    assert driver.requested_gib == [2]


async def test_read_only_pod_starts_without_expanding(bench, driver):
    reader = pod("new", {"persistentVolumeClaim": {"claimName": "data", "readOnly": True}})
    await bench.volumes.remove("old")
    await bench.bind(reader, store(bench, PENDING))
    text = 'MountVolume.NodeExpandVolume failed for volume "pv" requested read-only file system'
    await eventually(lambda: events(bench, "FileSystemResizeFailed") == {"new": text, "data": text})
    assert driver.requested_gib == []


@pytest.mark.parametrize(
    ("mode", "annotations", "requested_gib"),
    [
        ("ReadWriteMany", {}, [2]),
        ("ReadWriteMany", {NOT_REQUIRED: "true"}, []),
        ("ReadWriteOnce", {}, []),
    ],
)
async def test_only_a_shared_volume_is_expanded_after_its_pvc_is_finished(
    bench, driver, mode, annotations, requested_gib
):
    references = store(bench, FINISHED, mode=mode, annotations=annotations)
    await refresh(bench, references)
    await refresh(bench, references)
    assert driver.requested_gib == requested_gib
    assert stored_pvc(bench) == references.claims["data"]


async def test_pv_that_the_driver_has_rounded_up_is_expanded_only_once(bench, driver, monkeypatch):
    monkeypatch.setattr(expander, "POLL_S", 1000)  # only a sync begins another try
    references = store(bench, PENDING, size="3Gi", request="2Gi", mode="ReadWriteMany")
    await refresh(bench, references)
    await refresh(bench, references)
    assert progress(bench) == ("2Gi", "", [])
    assert driver.requested_gib == [2]
    await refresh(bench, store(bench, LARGER, size="3Gi", mode="ReadWriteMany"))
    assert driver.requested_gib == [2, 3]


async def test_old_resizers_pvc_shows_no_progress_and_no_error(bench, driver):
    driver.error = StatusCode.OUT_OF_RANGE
    await refresh(bench, store(bench, {"conditions": PENDING["conditions"]}))
    assert progress(bench) == ("1Gi", "", ["FileSystemResizePending"])
    driver.error = None
    await eventually(lambda: progress(bench) == ("2Gi", "", []))


@pytest.mark.parametrize("driver", [[]], indirect=True)
async def test_driver_without_the_capability_fails_only_a_pending_expansion(bench, driver):
    await bench.bind(NEW, store(bench, {}))
    await bench.volumes.remove("new")
    with pytest.raises(NotMounted, match=f"NodeExpand is not supported by the CSI driver {NAME}"):
        await bench.bind(NEW, store(bench, PENDING))
    assert progress(bench) == ("1Gi", "NodeResizeInProgress", FAILING)


@pytest.mark.parametrize(
    ("provisioner", "capacity"), [("", "2Gi"), (local_volumes.PROVISIONER, "1Gi")]
)
async def test_local_directory_is_finished_unless_our_controller_does_it(
    bench, provisioner, capacity
):
    source = {"local": {"path": str(bench.disks)}}
    annotations = {volumes.PROVISIONED_BY: provisioner}
    await bench.bind(NEW, store(bench, PENDING, source=source, annotations=annotations))
    assert stored_pvc(bench).status.capacity == {"storage": capacity}
