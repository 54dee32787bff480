"""The PDB reconciler: status counts, allowed disruptions and Events."""

from datetime import UTC, datetime, timedelta
from typing import Any

import msgspec
import pytest

from pybernetes.api.core_v1 import Pod
from pybernetes.api.policy_v1 import PodDisruptionBudget
from pybernetes.services.controller.core.actions import Action, Patch, RecheckAt, RecordEvent
from pybernetes.services.controller.core.policy import disruption

NOW = datetime(2026, 1, 1, 12, tzinfo=UTC)


def ago(**span: float) -> str:
    return (NOW - timedelta(**span)).isoformat()


def make_pdb(spec: dict[str, Any], **status: Any) -> PodDisruptionBudget:
    metadata = {"name": "guard", "namespace": "ns", "uid": "b", "generation": 3}
    return msgspec.convert(
        {"metadata": metadata, "spec": spec, "status": status}, PodDisruptionBudget
    )


def pod(name: str, *, ready: bool = True, owner: str = "web", **meta: Any) -> Pod:
    ref = {"apiVersion": "apps/v1", "kind": "ReplicaSet", "name": owner, "uid": owner}
    owners = [{**ref, "controller": True}] if owner else []
    metadata = {"name": name, "uid": name, "ownerReferences": owners, **meta}
    conditions = [{"type": "Ready", "status": str(ready)}]
    return msgspec.convert(
        {"metadata": metadata, "status": {"phase": "Running", "conditions": conditions}}, Pod
    )


def reconcile(pdb: PodDisruptionBudget, *pods: Pod, **scales: int | str) -> list[Action]:
    return list(disruption.reconcile(disruption.Observed(pdb, pods, scales, NOW)))


def written_status(actions: list[Action]) -> dict[str, Any]:
    [patch] = [action for action in actions if isinstance(action, Patch)]
    assert patch.subresource == "status"
    assert patch.is_versioned
    status: dict[str, Any] = patch.tree["status"]
    return status


def event_reasons(actions: list[Action]) -> list[str]:
    return [action.reason for action in actions if isinstance(action, RecordEvent)]


@pytest.mark.parametrize(
    ("spec", "healthy", "scale", "counts"),
    [
        ({"minAvailable": 1}, 1, 1, (1, 1, 1, 0)),
        ({"minAvailable": 1}, 3, 5, (3, 1, 3, 2)),
        ({"minAvailable": "50%"}, 3, 5, (3, 3, 5, 0)),
        ({"maxUnavailable": 1}, 3, 3, (3, 2, 3, 1)),
        ({"maxUnavailable": 1}, 3, 5, (3, 4, 5, 0)),
        ({"maxUnavailable": "30%"}, 5, 5, (5, 3, 5, 2)),
        ({"maxUnavailable": 9}, 2, 2, (2, 0, 2, 2)),
        ({"minAvailable": 0}, 0, 0, (0, 0, 0, 0)),
        ({}, 2, 2, (2, 0, 2, 2)),
    ],
)
def test_status_counts_healthy_desired_and_expected_pods(
    spec: dict[str, Any], healthy: int, scale: int, counts: tuple[int, int, int, int]
) -> None:
    status = written_status(
        reconcile(make_pdb(spec), *(pod(f"p{n}") for n in range(healthy)), web=scale)
    )
    names = ("currentHealthy", "desiredHealthy", "expectedPods", "disruptionsAllowed")
    assert tuple(status[name] for name in names) == counts
    [condition] = status["conditions"]
    expected = ("True", "SufficientPods") if counts[3] else ("False", "InsufficientPods")
    assert (condition["status"], condition["reason"]) == expected
    assert (status["observedGeneration"], condition["observedGeneration"]) == (3, 3)


def test_unready_and_terminating_pods_are_not_healthy() -> None:
    terminating = pod("going", deletionTimestamp=ago(seconds=1))
    status = written_status(
        reconcile(make_pdb({"minAvailable": 1}), pod("a"), pod("b", ready=False), terminating)
    )
    assert (status["currentHealthy"], status["disruptionsAllowed"]) == (1, 0)


def test_expected_pods_sums_the_replicas_of_all_controllers() -> None:
    selected_pods = (pod("a"), pod("b"), pod("c", owner="other"))
    assert (
        written_status(reconcile(make_pdb({"maxUnavailable": 1}), *selected_pods, web=2, other=4))[
            "expectedPods"
        ]
        == 6
    )


def test_evicted_pod_is_not_healthy_until_the_deletion_timeout() -> None:
    spec = {"minAvailable": 1}
    recent = make_pdb(spec, disruptedPods={"a": ago(seconds=30), "gone": ago(seconds=30)})
    *_, patch, recheck = reconcile(recent, pod("a"), pod("b"))
    status = written_status([patch])
    assert (status["currentHealthy"], status["disruptionsAllowed"]) == (1, 0)
    assert status["disruptedPods"] == {"a": "2026-01-01T11:59:30Z", "gone": None}
    assert recheck == RecheckAt(NOW + timedelta(seconds=90))
    late = reconcile(make_pdb(spec, disruptedPods={"a": ago(minutes=2)}), pod("a"), pod("b"))
    status = written_status(late)
    assert (status["currentHealthy"], status["disruptedPods"]) == (2, {"a": None})
    assert event_reasons(late) == ["NotDeleted"]


def test_no_disruptions_are_allowed_while_the_scale_is_unknown() -> None:
    before = make_pdb({"maxUnavailable": 1}, disruptionsAllowed=1, currentHealthy=2)
    actions = reconcile(before, pod("a"), web="Job x has no scale")
    status = written_status(actions)
    assert status.keys() == {"disruptionsAllowed", "conditions"}
    assert status["disruptionsAllowed"] == 0
    [condition] = status["conditions"]
    assert (condition["reason"], condition["message"]) == ("SyncFailed", "Job x has no scale")
    assert event_reasons(actions) == ["CalculateExpectedPodCountFailed"]


def test_events_report_no_matching_pods_and_unmanaged_pods() -> None:
    assert event_reasons(reconcile(make_pdb({"minAvailable": 1}))) == ["NoPods"]
    assert event_reasons(reconcile(make_pdb({"minAvailable": "50%"}), pod("a", owner=""))) == [
        "UnmanagedPods"
    ]
    assert event_reasons(reconcile(make_pdb({"minAvailable": 1}), pod("a", owner=""))) == []


def test_unchanged_status_is_not_written() -> None:
    status = written_status(reconcile(make_pdb({"minAvailable": 1}), pod("a")))
    assert reconcile(make_pdb({"minAvailable": 1}, **status), pod("a")) == []


def test_stale_disruption_target_condition_is_reset_after_two_minutes() -> None:
    def marked(since: str, reason: str = "EvictionByEvictionAPI", phase: str = "Running") -> Pod:
        target = {"type": "DisruptionTarget", "status": "True", "reason": reason}
        conditions = [{**target, "lastTransitionTime": since}]
        tree = {"metadata": {"name": "p"}, "status": {"phase": phase, "conditions": conditions}}
        return msgspec.convert(tree, Pod)

    def actions(of: Pod) -> list[Action]:
        return list(disruption.reconcile(disruption.DisruptedPod(of, NOW)))

    assert actions(marked(ago(seconds=30))) == [RecheckAt(NOW + timedelta(seconds=90))]
    [condition] = written_status(actions(marked(ago(minutes=3))))["conditions"]
    assert condition == {
        "type": "DisruptionTarget",
        "status": "False",
        "lastTransitionTime": "2026-01-01T12:00:00Z",
    }
    assert actions(marked(ago(minutes=3), reason="TerminationByKubelet")) == []
    assert actions(marked(ago(minutes=3), phase="Failed")) == []
