"""Pods and the NoExecute taints of their devices."""

from datetime import UTC, datetime, timedelta
from typing import Any

import msgspec
import pytest

from pybernetes.api.core_v1 import Pod
from pybernetes.api.resource_v1 import ResourceClaim, ResourceSlice
from pybernetes.services.controller.core.actions import Delete, Patch, RecheckAt, RecordEvent
from pybernetes.services.controller.core.devices.eviction import (
    Observed,
    no_execute_taints,
    reconcile,
)

NOW = datetime(2026, 1, 1, 12, tzinfo=UTC)
SINCE = NOW - timedelta(seconds=60)
BROKEN = {"key": "broken", "value": "yes", "effect": "NoExecute", "timeAdded": SINCE}
EVENT = ("Normal", "DeviceTaintManagerEviction")


def pod(node: str = "n", phase: str = "Running", **meta: Any) -> Pod:
    tree = {
        "metadata": {"name": "job", "uid": "job", **meta},
        "spec": {"nodeName": node},
        "status": {"phase": phase, "conditions": [{"type": "Ready", "status": "True"}]},
    }
    return msgspec.convert(tree, Pod)


def claim(*tolerations: dict[str, Any], device: str = "gpu-0") -> ResourceClaim:
    given = {"driver": "gpus", "pool": "n", "device": device, "tolerations": tolerations}
    status = {"allocation": {"devices": {"results": [given]}}}
    return msgspec.convert({"metadata": {"name": "c"}, "status": status}, ResourceClaim)


def pool(*taints: dict[str, Any]) -> ResourceSlice:
    devices = [{"name": "gpu-0", "taints": taints}, {"name": "gpu-1"}]
    spec = {"driver": "gpus", "pool": {"name": "n"}, "devices": devices}
    return msgspec.convert({"metadata": {"name": "s"}, "spec": spec}, ResourceSlice)


def after(
    found: Pod, *claims: ResourceClaim, taint: dict[str, Any] = BROKEN, is_awaited: bool = False
) -> list[Any]:
    return list(reconcile(Observed(found, claims, no_execute_taints(pool(taint)), is_awaited, NOW)))


def test_a_pod_leaves_and_says_why() -> None:
    found = pod()
    announced, explained, deleted = after(found, claim())
    assert announced == RecordEvent(found, *EVENT, "Marking for deletion")
    assert isinstance(explained, Patch)
    assert explained.tree["status"]["conditions"] == [
        {"type": "Ready", "status": "True"},
        {
            "type": "DisruptionTarget",
            "status": "True",
            "lastTransitionTime": "2026-01-01T12:00:00Z",
            "reason": "DeletionByDeviceTaintManager",
            "message": "Device Taint manager: deleting due to NoExecute taint",
        },
    ]
    assert deleted == Delete(found)


@pytest.mark.parametrize(
    ("found", "used", "taint"),
    [
        (pod(), claim(device="gpu-1"), BROKEN),
        (pod(), claim(), BROKEN | {"effect": "NoSchedule"}),
        (pod(node=""), claim(), BROKEN),
        (pod(phase="Succeeded"), claim(), BROKEN),
        (pod(deletionTimestamp=NOW), claim(), BROKEN),
    ],
    ids=["another device", "only for new claims", "not placed", "ended", "going"],
)
def test_a_pod_stays(found: Pod, used: ResourceClaim, taint: dict[str, Any]) -> None:
    assert after(found, used, taint=taint) == []


def tolerating(**fields: Any) -> dict[str, Any]:
    return {"key": "broken", "operator": "Exists", "effect": "NoExecute", **fields}


@pytest.mark.parametrize(
    ("tolerations", "stays_s"),
    [
        ([tolerating()], None),
        ([tolerating(key="")], None),
        ([tolerating(operator="Equal", value="yes")], None),
        ([tolerating(effect="", tolerationSeconds=1)], None),
        ([tolerating(tolerationSeconds=90)], 30),
        ([tolerating(tolerationSeconds=90), tolerating(tolerationSeconds=70)], 10),
        ([tolerating(tolerationSeconds=90), tolerating()], None),
        ([tolerating(tolerationSeconds=30)], 0),
        ([tolerating(tolerationSeconds=-5)], 0),
        ([tolerating(operator="Equal", value="no")], 0),
        ([tolerating(key="hot")], 0),
        ([tolerating(effect="NoSchedule")], 0),
    ],
)
def test_tolerations_let_a_pod_stay(tolerations: list[dict[str, Any]], stays_s: int | None) -> None:
    actions = after(pod(), claim(*tolerations))
    if stays_s is None:
        assert actions == []
    elif stays_s:
        assert actions == [RecheckAt(NOW + timedelta(seconds=stays_s))]
    else:
        assert isinstance(actions[-1], Delete)


def test_the_first_claim_to_end_counts() -> None:
    patient, short = (claim(tolerating(tolerationSeconds=s)) for s in (100, 80))
    assert after(pod(), patient, short) == [RecheckAt(NOW + timedelta(seconds=20))]


def test_a_deletion_that_was_awaited_is_called_off() -> None:
    found = pod()
    called_off = RecordEvent(found, *EVENT, "Cancelling deletion")
    assert after(found, claim(device="gpu-1"), is_awaited=True) == [called_off]
