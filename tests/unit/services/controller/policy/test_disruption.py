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


def budget(spec: dict[str, Any], **status: Any) -> PodDisruptionBudget:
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


def look(seen: PodDisruptionBudget, *pods: Pod, **scales: int | str) -> list[Action]:
    return list(disruption.reconcile(disruption.Observed(seen, pods, scales, NOW)))


def written(actions: list[Action]) -> dict[str, Any]:
    [patch] = [action for action in actions if isinstance(action, Patch)]
    assert patch.subresource == "status"
    assert patch.is_versioned
    status: dict[str, Any] = patch.tree["status"]
    return status


def said(actions: list[Action]) -> list[str]:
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
def test_budgets_count_the_healthy_and_the_wanted(
    spec: dict[str, Any], healthy: int, scale: int, counts: tuple[int, int, int, int]
) -> None:
    status = written(look(budget(spec), *(pod(f"p{n}") for n in range(healthy)), web=scale))
    names = ("currentHealthy", "desiredHealthy", "expectedPods", "disruptionsAllowed")
    assert tuple(status[name] for name in names) == counts
    [condition] = status["conditions"]
    enough = ("True", "SufficientPods") if counts[3] else ("False", "InsufficientPods")
    assert (condition["status"], condition["reason"]) == enough
    assert (status["observedGeneration"], condition["observedGeneration"]) == (3, 3)


def test_pods_that_are_not_ready_or_going_are_not_healthy() -> None:
    going = pod("going", deletionTimestamp=ago(seconds=1))
    status = written(look(budget({"minAvailable": 1}), pod("a"), pod("b", ready=False), going))
    assert (status["currentHealthy"], status["disruptionsAllowed"]) == (1, 0)


def test_the_scales_of_all_controllers_are_added() -> None:
    found = (pod("a"), pod("b"), pod("c", owner="other"))
    assert written(look(budget({"maxUnavailable": 1}), *found, web=2, other=4))["expectedPods"] == 6


def test_an_evicted_pod_does_not_count_until_its_time_is_up() -> None:
    spec = {"minAvailable": 1}
    recent = budget(spec, disruptedPods={"a": ago(seconds=30), "gone": ago(seconds=30)})
    *_, patch, recheck = look(recent, pod("a"), pod("b"))
    status = written([patch])
    assert (status["currentHealthy"], status["disruptionsAllowed"]) == (1, 0)
    assert status["disruptedPods"] == {"a": "2026-01-01T11:59:30Z", "gone": None}
    assert recheck == RecheckAt(NOW + timedelta(seconds=90))
    late = look(budget(spec, disruptedPods={"a": ago(minutes=2)}), pod("a"), pod("b"))
    status = written(late)
    assert (status["currentHealthy"], status["disruptedPods"]) == (2, {"a": None})
    assert said(late) == ["NotDeleted"]


def test_nothing_may_go_while_the_scale_is_unknown() -> None:
    before = budget({"maxUnavailable": 1}, disruptionsAllowed=1, currentHealthy=2)
    actions = look(before, pod("a"), web="Job x has no scale")
    status = written(actions)
    assert status.keys() == {"disruptionsAllowed", "conditions"}
    assert status["disruptionsAllowed"] == 0
    [condition] = status["conditions"]
    assert (condition["reason"], condition["message"]) == ("SyncFailed", "Job x has no scale")
    assert said(actions) == ["CalculateExpectedPodCountFailed"]


def test_humans_hear_of_budgets_without_pods_and_pods_without_controller() -> None:
    assert said(look(budget({"minAvailable": 1}))) == ["NoPods"]
    assert said(look(budget({"minAvailable": "50%"}), pod("a", owner=""))) == ["UnmanagedPods"]
    assert said(look(budget({"minAvailable": 1}), pod("a", owner=""))) == []


def test_what_is_true_already_is_not_written_again() -> None:
    status = written(look(budget({"minAvailable": 1}), pod("a")))
    assert look(budget({"minAvailable": 1}, **status), pod("a")) == []


def test_a_pod_is_unmarked_two_minutes_after_nobody_deleted_it() -> None:
    def marked(since: str, reason: str = "EvictionByEvictionAPI", phase: str = "Running") -> Pod:
        target = {"type": "DisruptionTarget", "status": "True", "reason": reason}
        conditions = [{**target, "lastTransitionTime": since}]
        tree = {"metadata": {"name": "p"}, "status": {"phase": phase, "conditions": conditions}}
        return msgspec.convert(tree, Pod)

    def actions(of: Pod) -> list[Action]:
        return list(disruption.reconcile(disruption.DisruptedPod(of, NOW)))

    assert actions(marked(ago(seconds=30))) == [RecheckAt(NOW + timedelta(seconds=90))]
    [condition] = written(actions(marked(ago(minutes=3))))["conditions"]
    assert condition == {
        "type": "DisruptionTarget",
        "status": "False",
        "lastTransitionTime": "2026-01-01T12:00:00Z",
    }
    assert actions(marked(ago(minutes=3), reason="TerminationByKubelet")) == []
    assert actions(marked(ago(minutes=3), phase="Failed")) == []
