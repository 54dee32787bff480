"""The node lifecycle reconciler: missed heartbeats, conditions and taints."""

from datetime import UTC, datetime, timedelta
from typing import Any

import msgspec
import pytest

from pybernetes.api.core_v1 import Node, NodeStatus, Pod
from pybernetes.services.controller.core.actions import Patch, RecheckAt, RecordEvent
from pybernetes.services.controller.core.nodes.node_lifecycle import Observed, reconcile

NOW = datetime(2026, 1, 1, 12, tzinfo=UTC)
UNREACHABLE = "node.kubernetes.io/unreachable"


def node(ready: str = "True", tainted_s: int | None = None, **spec: Any) -> Node:
    """A node that has had the unreachable taints for `tainted_s` seconds."""
    kinds = ("Ready", "MemoryPressure", "DiskPressure", "PIDPressure")
    unknown = {"status": "Unknown"} if ready == "Unknown" else {"status": "False"}
    conditions = [{"type": each, **unknown} for each in kinds]
    conditions[0]["status"] = ready
    if tainted_s is not None:
        added = (NOW - timedelta(seconds=tainted_s)).isoformat()
        spec["taints"] = [
            {"key": UNREACHABLE, "effect": effect, "timeAdded": added}
            for effect in ("NoSchedule", "NoExecute")
        ]
    tree = {"metadata": {"name": "n"}, "spec": spec, "status": {"conditions": conditions}}
    return msgspec.convert(tree, Node)


def pod(*, ready: bool) -> Pod:
    conditions = [{"type": "Ready", "status": "True" if ready else "False"}]
    tree = {
        "metadata": {"name": "p", "namespace": "ns", "uid": "p"},
        "spec": {"nodeName": "n"},
        "status": {"phase": "Running", "conditions": conditions},
    }
    return msgspec.convert(tree, Pod)


def actions(subject: Node, *pods: Pod, heartbeat_age_s: float = 0) -> list[Any]:
    heartbeat_at = NOW - timedelta(seconds=heartbeat_age_s)
    return list(reconcile(Observed(subject, heartbeat_at, pods, 40, NOW)))


def taints(action: Patch) -> list[tuple[str, str]] | None:
    node_taints = action.tree["spec"]["taints"]
    return node_taints and [(each["key"].partition("/")[2], each["effect"]) for each in node_taints]


def test_healthy_node_is_requeued_for_the_end_of_its_grace_period() -> None:
    assert actions(node(), heartbeat_age_s=10) == [RecheckAt(NOW + timedelta(seconds=30))]


def test_new_node_gets_a_registered_node_event() -> None:
    event, _ = reconcile(Observed(node(), NOW, (), 40, NOW, is_new=True))
    assert isinstance(event, RecordEvent)
    assert event.message == "Node n event: Registered Node n in Controller"


def test_missed_heartbeats_set_the_node_conditions_to_unknown() -> None:
    patch, event = actions(node(), heartbeat_age_s=41)
    statuses = {each["type"]: each["status"] for each in patch.tree["status"]["conditions"]}
    assert set(statuses.values()) == {"Unknown"}
    assert patch.tree["status"]["conditions"][0]["reason"] == "NodeStatusUnknown"
    assert event.reason == "NodeNotReady"


def test_an_unknown_node_is_tainted_and_its_pods_not_ready() -> None:
    result = actions(node("Unknown"), pod(ready=True), heartbeat_age_s=41)
    assert result[0].tree["status"]["conditions"][0]["status"] == "False"
    assert isinstance(result[1], RecordEvent)
    assert taints(result[2]) == [("unreachable", "NoSchedule"), ("unreachable", "NoExecute")]
    assert len(result) == 3


def test_node_reporting_not_ready_is_tainted_but_its_pods_are_not_patched() -> None:
    result = actions(node("False"), pod(ready=True))
    assert taints(result[1]) == [("not-ready", "NoSchedule"), ("not-ready", "NoExecute")]
    assert all(act.subresource != "status" for act in result if isinstance(act, Patch))


def test_no_noexecute_taint_is_set_while_no_node_is_ready() -> None:
    for subject in (node("Unknown"), node("Unknown", tainted_s=1)):
        *_, patch = reconcile(Observed(subject, NOW, (), 40, NOW, any_ready_since=None))
        assert taints(patch) == [("unreachable", "NoSchedule")]


def test_noexecute_taint_waits_for_the_recovery_period_after_an_outage() -> None:
    last_heartbeat = NOW - timedelta(seconds=99)
    first_ready_at = NOW - timedelta(seconds=10)
    observed = Observed(
        node("Unknown"), last_heartbeat, (), 40, NOW, any_ready_since=first_ready_at, recovery_s=40
    )
    recheck, patch = reconcile(observed)
    assert recheck == RecheckAt(NOW + timedelta(seconds=30))
    assert taints(patch) == [("unreachable", "NoSchedule")]


def test_recovered_node_loses_its_taints() -> None:
    assert taints(actions(node("True", tainted_s=99))[1]) is None


def test_a_cordoned_node_is_tainted_and_foreign_taints_stay() -> None:
    cordoned = node(unschedulable=True, taints=[{"key": "gpu/x", "effect": "NoSchedule"}])
    assert taints(actions(cordoned)[1]) == [("x", "NoSchedule"), ("unschedulable", "NoSchedule")]


@pytest.mark.parametrize(
    ("key", "effect"),
    [
        ("unschedulable", "NoExecute"),
        ("memory-pressure", "NoExecute"),
        ("not-ready", "PreferNoSchedule"),
    ],
)
def test_a_well_known_key_with_another_effect_is_the_users_taint(key: str, effect: str) -> None:
    subject = node(
        unschedulable=True, taints=[{"key": f"node.kubernetes.io/{key}", "effect": effect}]
    )
    assert taints(actions(subject)[1]) == [(key, effect), ("unschedulable", "NoSchedule")]


def test_a_node_without_conditions_is_tainted_only_until_it_has_resources() -> None:
    admitted = node(taints=[{"key": "node.kubernetes.io/not-ready", "effect": "NoSchedule"}])
    bare = msgspec.structs.replace(admitted, status=NodeStatus())
    sized = msgspec.structs.replace(admitted, status=NodeStatus(allocatable={"pods": "7"}))
    assert not any(isinstance(each, Patch) for each in actions(bare))
    assert taints(actions(sized)[1]) is None


def test_a_node_that_was_not_ready_becomes_unknown_without_an_event() -> None:
    (patch,) = actions(node("False"), heartbeat_age_s=41)
    assert patch.tree["status"]["conditions"][0]["status"] == "Unknown"
