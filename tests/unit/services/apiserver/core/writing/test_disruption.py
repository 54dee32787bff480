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


def test_an_eviction_takes_one_disruption_and_leaves_its_name() -> None:
    status = disruption.spend(budget(2), "p", NOW, BUDGETS)["status"]
    assert status["disruptionsAllowed"] == 1
    assert status["disruptedPods"] == {"p": "2026-01-01T00:00:00Z"}


def test_a_spent_budget_says_how_many_it_needs_and_not_when_to_come_back() -> None:
    with pytest.raises(TooManyRequests) as refused:
        disruption.spend(budget(0, desiredHealthy=3, currentHealthy=2), "p", NOW, BUDGETS)
    assert refused.value.retry_after_s == 0
    [cause] = refused.value.details["causes"]
    assert (
        cause["message"] == "The disruption budget guard needs 3 healthy pods and has 2 currently"
    )


def test_a_budget_that_nobody_has_counted_yet_is_worth_another_try() -> None:
    with pytest.raises(TooManyRequests) as refused:
        disruption.spend(budget(2, observedGeneration=0), "p", NOW, BUDGETS)
    assert refused.value.retry_after_s == disruption.RETRY_S


def test_a_budget_below_zero_or_with_too_many_names_lets_nobody_go() -> None:
    with pytest.raises(Forbidden, match="disruptions allowed is negative"):
        disruption.spend(budget(-1), "p", NOW, BUDGETS)
    names = {f"p{number}": "2026-01-01T00:00:00Z" for number in range(2001)}
    with pytest.raises(Forbidden, match="map too big"):
        disruption.spend(budget(1, disruptedPods=names), "p", NOW, BUDGETS)


def test_pods_that_serve_nobody_cost_nothing() -> None:
    assert disruption.is_free(pod(phase="Pending"))
    assert not disruption.is_free(pod())
    enough = budget(desiredHealthy=1, currentHealthy=1)
    assert disruption.spares(enough, pod(ready="False"))
    assert not disruption.spares(enough, pod())
    short = budget(desiredHealthy=2, currentHealthy=1)
    assert not disruption.spares(short, pod(ready="False"))
    always = budget(desiredHealthy=2, currentHealthy=1, policy="AlwaysAllow")
    assert disruption.spares(always, pod(ready="False"))


def cause_of(status: dict[str, Any]) -> str:
    with pytest.raises(TooManyRequests) as refused:
        disruption.spend(budget(0, **status), "p", NOW, BUDGETS)
    [cause] = refused.value.details["causes"]
    text: str = cause["message"]
    return text.removeprefix("The disruption budget guard ")


def test_a_refusal_gives_the_reason_that_can_be_trusted() -> None:
    said = {"type": "DisruptionAllowed", "status": "False"}
    failed = [{**said, "reason": "SyncFailed", "message": "no scale"}]
    refuses = "does not allow evicting pods currently"
    assert cause_of({"conditions": failed}) == f"{refuses} because it failed sync: no scale"
    enough = {"currentHealthy": 3, "desiredHealthy": 2}
    assert cause_of(enough) == refuses
    other = [{**said, "reason": "Frozen", "message": "not today"}]
    assert cause_of({**enough, "conditions": other}) == f"{refuses} (Frozen): not today"


def test_who_spends_the_last_disruption_says_that_none_is_left() -> None:
    [said] = disruption.spend(budget(1), "p", NOW, BUDGETS)["status"]["conditions"]
    assert (said["status"], said["reason"], said["message"]) == ("False", "InsufficientPods", "")
    assert said["observedGeneration"] == 1


def test_only_the_pod_that_is_meant_is_marked() -> None:
    there = pod()
    there["metadata"] |= {"uid": "u", "resourceVersion": "7"}
    marked = disruption.marked(there, disruption.pinned({}, there), PODS, NOW)
    assert marked["status"]["conditions"][1] == {
        "type": "DisruptionTarget",
        "status": "True",
        "lastTransitionTime": "2026-01-01T00:00:00Z",
        "reason": "EvictionByEvictionAPI",
        "message": "Eviction API: evicting",
    }
    for other in ({"uid": "v"}, {"resourceVersion": "6"}):
        with pytest.raises(Conflict):
            disruption.marked(there, {"preconditions": other}, PODS, NOW)
