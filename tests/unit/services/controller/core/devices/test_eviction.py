"""Eviction of pods whose devices have NoExecute taints."""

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
    result = {"driver": "gpus", "pool": "n", "device": device, "tolerations": tolerations}
    status = {"allocation": {"devices": {"results": [result]}}}
    return msgspec.convert({"metadata": {"name": "c"}, "status": status}, ResourceClaim)


def pool(*taints: dict[str, Any]) -> ResourceSlice:
    devices = [{"name": "gpu-0", "taints": taints}, {"name": "gpu-1"}]
    spec = {"driver": "gpus", "pool": {"name": "n"}, "devices": devices}
    return msgspec.convert({"metadata": {"name": "s"}, "spec": spec}, ResourceSlice)


def actions_for(
    found: Pod,
    *claims: ResourceClaim,
    taint: dict[str, Any] = BROKEN,
    is_eviction_pending: bool = False,
) -> list[Any]:
    return list(
        reconcile(Observed(found, claims, no_execute_taints(pool(taint)), is_eviction_pending, NOW))
    )


def test_pod_is_evicted_with_a_disruption_target_condition() -> None:
    subject = pod()
    event, patch, deleted = actions_for(subject, claim())
    assert event == RecordEvent(subject, *EVENT, "Marking for deletion")
    assert isinstance(patch, Patch)
    assert patch.tree["status"]["conditions"] == [
        {"type": "Ready", "status": "True"},
        {
            "type": "DisruptionTarget",
            "status": "True",
            "lastTransitionTime": "2026-01-01T12:00:00Z",
            "reason": "DeletionByDeviceTaintManager",
            "message": "Device Taint manager: deleting due to NoExecute taint",
        },
    ]
    assert deleted == Delete(subject)


@pytest.mark.parametrize(
    ("found", "used", "taint"),
    [
        (pod(), claim(device="gpu-1"), BROKEN),
        (pod(), claim(), BROKEN | {"effect": "NoSchedule"}),
        (pod(node=""), claim(), BROKEN),
        (pod(phase="Succeeded"), claim(), BROKEN),
        (pod(deletionTimestamp=NOW), claim(), BROKEN),
    ],
    ids=["another device", "only for new claims", "unscheduled", "terminal", "terminating"],
)
def test_unaffected_or_inactive_pod_is_not_evicted(
    found: Pod, used: ResourceClaim, taint: dict[str, Any]
) -> None:
    assert actions_for(found, used, taint=taint) == []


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
def test_tolerations_delay_or_prevent_eviction(
    tolerations: list[dict[str, Any]], stays_s: int | None
) -> None:
    result = actions_for(pod(), claim(*tolerations))
    if stays_s is None:
        assert result == []
    elif stays_s:
        assert result == [RecheckAt(NOW + timedelta(seconds=stays_s))]
    else:
        assert isinstance(result[-1], Delete)


def test_earliest_deadline_among_resource_claims_wins() -> None:
    long, short = (claim(tolerating(tolerationSeconds=s)) for s in (100, 80))
    assert actions_for(pod(), long, short) == [RecheckAt(NOW + timedelta(seconds=20))]


def test_pending_eviction_is_cancelled_when_the_taint_no_longer_applies() -> None:
    subject = pod()
    cancelled = RecordEvent(subject, *EVENT, "Cancelling deletion")
    assert actions_for(subject, claim(device="gpu-1"), is_eviction_pending=True) == [cancelled]
