"""Evictions and PodDisruptionBudgets (PDBs)."""

from datetime import UTC, datetime
from typing import Any

import pytest

from pybernetes.machinery.errors import Conflict, Forbidden, TooManyRequests
from pybernetes.machinery.resource import Resource
from pybernetes.services.apiserver.core.writing import disruption

NOW = datetime(2026, 1, 1, tzinfo=UTC)
BUDGETS = Resource("policy", "v1", "PodDisruptionBudget", "poddisruptionbudgets", namespaced=True)
PODS = Resource("", "v1", "Pod", "pods", namespaced=True)


def budget(allowed: int = 0, **status: Any) -> dict[str, Any]:
    policy = status.pop("policy", None)
    return {
        "metadata": {"name": "guard", "generation": 1},
        "spec": {"unhealthyPodEvictionPolicy": policy} if policy else {},
        "status": {"observedGeneration": 1, "disruptionsAllowed": allowed, **status},
    }


def pod(ready: str = "True", phase: str = "Running") -> dict[str, Any]:
    conditions = [{"type": "Ready", "status": ready}]
    return {"metadata": {"name": "p"}, "status": {"phase": phase, "conditions": conditions}}


def test_eviction_decrements_disruptions_allowed_and_records_the_pod() -> None:
    status = disruption.spend(budget(2), "p", NOW, BUDGETS)["status"]
    assert status["disruptionsAllowed"] == 1
    assert status["disruptedPods"] == {"p": "2026-01-01T00:00:00Z"}


def test_exhausted_pdb_reports_healthy_counts_without_retry_after() -> None:
    with pytest.raises(TooManyRequests) as raised:
        disruption.spend(budget(0, desiredHealthy=3, currentHealthy=2), "p", NOW, BUDGETS)
    assert raised.value.retry_after_s == 0
    [cause] = raised.value.details["causes"]
    assert (
        cause["message"] == "The disruption budget guard needs 3 healthy pods and has 2 currently"
    )


def test_pdb_with_stale_observed_generation_sets_retry_after() -> None:
    with pytest.raises(TooManyRequests) as raised:
        disruption.spend(budget(2, observedGeneration=0), "p", NOW, BUDGETS)
    assert raised.value.retry_after_s == disruption.RETRY_S


def test_negative_budget_or_too_many_disrupted_pods_is_forbidden() -> None:
    with pytest.raises(Forbidden, match="disruptions allowed is negative"):
        disruption.spend(budget(-1), "p", NOW, BUDGETS)
    names = {f"p{number}": "2026-01-01T00:00:00Z" for number in range(2001)}
    with pytest.raises(Forbidden, match="map too big"):
        disruption.spend(budget(1, disruptedPods=names), "p", NOW, BUDGETS)


def test_pending_or_unready_pods_can_bypass_the_pdb() -> None:
    assert disruption.can_ignore_pdb(pod(phase="Pending"))
    assert not disruption.can_ignore_pdb(pod())
    enough = budget(desiredHealthy=1, currentHealthy=1)
    assert disruption.allows_unhealthy(enough, pod(ready="False"))
    assert not disruption.allows_unhealthy(enough, pod())
    short = budget(desiredHealthy=2, currentHealthy=1)
    assert not disruption.allows_unhealthy(short, pod(ready="False"))
    always = budget(desiredHealthy=2, currentHealthy=1, policy="AlwaysAllow")
    assert disruption.allows_unhealthy(always, pod(ready="False"))


def cause_of(status: dict[str, Any]) -> str:
    with pytest.raises(TooManyRequests) as raised:
        disruption.spend(budget(0, **status), "p", NOW, BUDGETS)
    [cause] = raised.value.details["causes"]
    text: str = cause["message"]
    return text.removeprefix("The disruption budget guard ")


def test_rejection_cause_reflects_the_pdb_condition() -> None:
    condition = {"type": "DisruptionAllowed", "status": "False"}
    failed = [{**condition, "reason": "SyncFailed", "message": "no scale"}]
    message = "does not allow evicting pods currently"
    assert cause_of({"conditions": failed}) == f"{message} because it failed sync: no scale"
    enough = {"currentHealthy": 3, "desiredHealthy": 2}
    assert cause_of(enough) == message
    other = [{**condition, "reason": "Frozen", "message": "not today"}]
    assert cause_of({**enough, "conditions": other}) == f"{message} (Frozen): not today"


def test_last_disruption_sets_disruption_allowed_to_false() -> None:
    [condition] = disruption.spend(budget(1), "p", NOW, BUDGETS)["status"]["conditions"]
    assert (condition["status"], condition["reason"], condition["message"]) == (
        "False",
        "InsufficientPods",
        "",
    )
    assert condition["observedGeneration"] == 1


def test_disruption_target_is_set_only_if_preconditions_hold() -> None:
    existing = pod()
    existing["metadata"] |= {"uid": "u", "resourceVersion": "7"}
    marked = disruption.with_disruption_target(
        existing, disruption.with_version_precondition({}, existing), PODS, NOW
    )
    assert marked["status"]["conditions"][1] == {
        "type": "DisruptionTarget",
        "status": "True",
        "lastTransitionTime": "2026-01-01T00:00:00Z",
        "reason": "EvictionByEvictionAPI",
        "message": "Eviction API: evicting",
    }
    for other in ({"uid": "v"}, {"resourceVersion": "6"}):
        with pytest.raises(Conflict):
            disruption.with_disruption_target(existing, {"preconditions": other}, PODS, NOW)
