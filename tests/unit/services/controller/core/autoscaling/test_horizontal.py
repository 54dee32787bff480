"""The HPA reconciler: scaling decisions, status conditions and failure Events."""

from dataclasses import replace
from datetime import UTC, datetime, timedelta
from typing import Any

import msgspec
import pytest

from pybernetes.api.autoscaling_v2 import HorizontalPodAutoscaler
from pybernetes.api.core_v1 import Pod
from pybernetes.machinery import timestamps
from pybernetes.machinery.releases import DEFAULT, NEWEST, Release
from pybernetes.machinery.resource import Resource
from pybernetes.services.controller.core.actions import Patch, RecheckAt, RecordEvent
from pybernetes.services.controller.core.autoscaling.attempts import TryPatch
from pybernetes.services.controller.core.autoscaling.behavior import History
from pybernetes.services.controller.core.autoscaling.horizontal import (
    Observed,
    Settings,
    reconcile,
)
from pybernetes.services.controller.core.autoscaling.metrics import Reading
from pybernetes.services.controller.core.autoscaling.replicas import ReadinessDelays, Sample
from pybernetes.services.controller.core.autoscaling.targets import TargetScale, scale_type
from tests.support.builders import pod_tree

NOW = datetime(2026, 1, 1, 12, tzinfo=UTC)
SETTINGS = Settings(15, 300, 0.1, ReadinessDelays(300, 30))
DEPLOYMENTS = Resource("apps", "v1", "Deployment", "deployments", True)
CPU = {
    "type": "Resource",
    "resource": {"name": "cpu", "target": {"type": "Utilization", "averageUtilization": 50}},
}
QPS = {
    "type": "Pods",
    "pods": {"metric": {"name": "qps"}, "target": {"type": "AverageValue", "averageValue": "10"}},
}
JOBS = {
    "type": "Object",
    "object": {
        "describedObject": {"kind": "Service", "name": "queue", "apiVersion": "v1"},
        "metric": {"name": "jobs"},
        "target": {"type": "Value", "value": "10"},
    },
}
LENGTH = {
    "type": "External",
    "external": {
        "metric": {"name": "length", "selector": {"matchLabels": {"queue": "a"}}},
        "target": {"type": "AverageValue", "averageValue": "10"},
    },
}


def hpa(*metrics: Any, status: Any = None, **spec: Any) -> HorizontalPodAutoscaler:
    target = {"apiVersion": "apps/v1", "kind": "Deployment", "name": "web"}
    defaults = {"scaleTargetRef": target, "minReplicas": 2, "maxReplicas": 10, "metrics": metrics}
    tree = {
        "metadata": {"name": "web", "namespace": "ns", "uid": "h"},
        "spec": defaults | spec,
        "status": status or {},
    }
    return msgspec.convert(tree, HorizontalPodAutoscaler)


def scale(replicas: int, selector: str = "app=web") -> TargetScale:
    tree = {
        "metadata": {"name": "web", "namespace": "ns", "uid": "d"},
        "spec": {"replicas": replicas},
        "status": {"replicas": replicas, "selector": selector},
    }
    return msgspec.convert(tree, scale_type(DEPLOYMENTS))


def pods(count: int) -> list[Pod]:
    started = timestamps.format(NOW - timedelta(hours=1))
    ready = {"type": "Ready", "status": "True", "lastTransitionTime": started}
    status = {"phase": "Running", "startTime": started, "conditions": [ready]}
    trees = [pod_tree(f"p{i}", requests={"cpu": "1"}) | {"status": status} for i in range(count)]
    return msgspec.convert(trees, list[Pod])


def used(*milli: int) -> Reading:
    return Reading({f"p{i}": Sample(each, NOW, 15) for i, each in enumerate(milli)})


def observed(
    autoscaler: HorizontalPodAutoscaler, target: TargetScale | None, *readings: Reading, **more: Any
) -> Observed:
    inputs = {
        "error": "",
        "pods": pods(target.spec.replicas if target else 0),
        "selecting_hpas": ["ns/web"],
    }
    rest: dict[str, Any] = {"history": History(), "settings": SETTINGS, "now": NOW}
    return Observed(autoscaler, target, readings=readings, **(inputs | rest | more))


def actions(inputs: Observed, error_message: str = "") -> list[Any]:
    result = []
    for action in reconcile(inputs):
        result.append(action)
        if isinstance(action, TryPatch):
            action.outcome.error = error_message
    assert result[-1] == RecheckAt(NOW + timedelta(seconds=15))
    return result[:-1]


def replicas(result: list[Any]) -> int | None:
    patches = [act for act in result if isinstance(act, TryPatch)]
    return patches[0].tree["spec"]["replicas"] if patches else None


def status(result: list[Any]) -> dict[str, Any]:
    (patch,) = [act for act in result if isinstance(act, Patch) and act.subresource == "status"]
    return {key: value for key, value in patch.tree["status"].items() if value is not None}


def conditions(result: list[Any]) -> dict[str, str]:
    written = status(result)["conditions"]
    return {each["type"]: f"{each['status']} {each['reason']}" for each in written}


def events(result: list[Any]) -> list[str]:
    return [f"{act.reason}: {act.message}" for act in result if isinstance(act, RecordEvent)]


def test_high_cpu_utilization_scales_the_target_up() -> None:
    result = actions(observed(hpa(CPU), scale(3), used(900, 900, 900)))
    assert replicas(result) == 6
    reason = "cpu resource utilization (percentage of request) above target"
    assert events(result) == [f"SuccessfulRescale: New size: 6; reason: {reason}"]
    assert conditions(result) == {
        "AbleToScale": "True SucceededRescale",
        "ScalingActive": "True ValidMetricFound",
        "ScalingLimited": "False DesiredWithinRange",
    }
    current = {"averageUtilization": 90, "averageValue": "900m"}
    assert {key: value for key, value in status(result).items() if key != "conditions"} == {
        "currentMetrics": [{"type": "Resource", "resource": {"name": "cpu", "current": current}}],
        "currentReplicas": 3,
        "desiredReplicas": 6,
        "lastScaleTime": "2026-01-01T12:00:00Z",
    }


@pytest.mark.parametrize(("current", "expected", "word"), [(1, 2, "below"), (12, 10, "above")])
def test_min_and_max_replicas_apply_regardless_of_metrics(
    current: int, expected: int, word: str
) -> None:
    result = actions(observed(hpa(CPU), scale(current)))
    bound = "Min" if word == "below" else "Max"
    assert replicas(result) == expected
    assert events(result) == [
        f"SuccessfulRescale: New size: {expected}; "
        f"reason: Current number of replicas {word} Spec.{bound}Replicas"
    ]


def test_target_with_zero_replicas_disables_scaling() -> None:
    result = actions(observed(hpa(CPU), scale(0)))
    assert replicas(result) is None
    assert conditions(result)["ScalingActive"] == "False ScalingDisabled"


def test_scale_down_waits_for_the_stabilization_window() -> None:
    idle = observed(hpa(CPU), scale(8), used(*[100] * 8))
    assert conditions(actions(idle))["AbleToScale"] == "True ScaleDownStabilized"
    history = History(recommendations=((NOW - timedelta(seconds=200), 3),))
    assert replicas(actions(replace(idle, history=history))) == 3


def test_metric_with_the_highest_proposal_wins() -> None:
    inputs = observed(
        hpa(CPU, QPS, JOBS, LENGTH),
        scale(4),
        used(500, 500, 500, 500),
        used(10_000, 20_000, 10_000, 10_000),
        Reading(values_milli=(15_000,)),
        Reading(values_milli=(20_000, 50_000)),
    )
    result = actions(inputs)
    assert replicas(result) == 7
    name = (
        "external metric length(&LabelSelector{MatchLabels:map[string]string{queue: a,},"
        "MatchExpressions:[]LabelSelectorRequirement{},})"
    )
    assert events(result) == [f"SuccessfulRescale: New size: 7; reason: {name} above target"]
    assert [each[each["type"].lower()]["current"] for each in status(result)["currentMetrics"]] == [
        {"averageUtilization": 50, "averageValue": "500m"},
        {"averageValue": "12500m"},
        {"value": "15"},
        {"averageValue": "17500m"},
    ]


def test_missing_metrics_are_reported_and_prevent_scaling() -> None:
    error = "unable to fetch metrics from custom metrics API: no custom metrics API registered"
    result = actions(observed(hpa(QPS), scale(3), Reading(error=error)))
    text = f"unable to get metric qps: {error}"
    assert replicas(result) is None
    assert conditions(result)["ScalingActive"] == "False FailedGetPodsMetric"
    assert status(result)["currentMetrics"] == [{"type": ""}]
    assert events(result) == [
        f"FailedGetPodsMetric: {text}",
        "FailedComputeMetricsReplicas: invalid metrics (1 invalid out of 1), "
        f"first error is: failed to get pods metric value: {text}",
    ]


@pytest.mark.parametrize(("milli", "expected"), [(900, 6), (100, None)])
def test_one_failed_metric_prevents_scale_down(milli: int, expected: int | None) -> None:
    history = History(recommendations=((NOW, 1),))
    inputs = observed(hpa(CPU, QPS), scale(3), used(milli, milli, milli), Reading(error="no"))
    assert replicas(actions(replace(inputs, history=history))) == expected


@pytest.mark.parametrize(
    ("selector", "selecting_hpas", "condition"),
    [
        ("", ["ns/web"], "False InvalidSelector"),
        ("a b", ["ns/web"], "False InvalidSelector"),
        ("app=web", ["ns/other", "ns/web"], "False AmbiguousSelector"),
    ],
)
def test_invalid_or_ambiguous_selector_prevents_scaling(
    selector: str, selecting_hpas: list[str], condition: str
) -> None:
    inputs = observed(
        hpa(CPU), scale(3, selector), used(900, 900, 900), selecting_hpas=selecting_hpas
    )
    result = actions(inputs)
    assert replicas(result) is None
    assert conditions(result)["ScalingActive"] == condition
    assert len(events(result)) == 2


def test_failed_get_or_update_of_the_scale_is_reported() -> None:
    not_found = actions(observed(hpa(CPU), None, error='deployments.apps "web" not found'))
    assert conditions(not_found) == {"AbleToScale": "False FailedGetScale"}
    assert events(not_found) == ['FailedGetScale: deployments.apps "web" not found']
    rejected = actions(observed(hpa(CPU), scale(1)), error_message="no right")
    assert conditions(rejected) == {"AbleToScale": "False FailedUpdateScale"}
    reason = "Current number of replicas below Spec.MinReplicas"
    assert events(rejected) == [f"FailedRescale: New size: 2; reason: {reason}; error: no right"]


def test_nothing_is_written_when_nothing_changes() -> None:
    inputs = observed(hpa(CPU), scale(3), used(500, 500, 500))
    written = status(actions(inputs))
    again = replace(inputs, hpa=hpa(CPU, status=written), now=NOW)
    assert actions(again) == []


@pytest.mark.parametrize(
    "target", [{"type": "Value", "averageValue": "3"}, {"type": "AverageValue", "value": "3"}]
)
def test_object_metric_needs_the_value_that_its_target_type_names(target: dict[str, str]) -> None:
    metric = {"type": "Object", "object": JOBS["object"] | {"target": target}}
    result = actions(observed(hpa(metric), scale(3), Reading(values_milli=[70_000])))
    assert replicas(result) is None
    assert conditions(result)["ScalingActive"] == "False FailedGetObjectMetric"


@pytest.mark.parametrize(
    ("release", "where"),
    [(DEFAULT, "jobs: Service on ns queue/down"), (NEWEST, "jobs on Service ns/queue: down")],
)
def test_a_failed_object_metric_is_named_as_the_release_does(release: Release, where: str) -> None:
    settings = replace(SETTINGS, release=release)
    result = actions(observed(hpa(JOBS), scale(2), Reading(error="down"), settings=settings))
    assert events(result)[0] == f"FailedGetObjectMetric: unable to get metric {where}"


def test_scaled_to_zero_is_written_before_the_scale_so_that_a_crash_cannot_strand_it() -> None:
    autoscaler = hpa(LENGTH, minReplicas=0)
    settings = replace(SETTINGS, release=NEWEST)
    idle = History(((NOW, 0),))
    inputs = observed(autoscaler, scale(1), Reading(values_milli=[0]), history=idle)
    first, second, *_ = actions(replace(inputs, settings=settings))
    assert (conditions([first])["ScaledToZero"], replicas([second])) == ("True ScaledToZero", 0)


@pytest.mark.parametrize(("release", "expected"), [(DEFAULT, None), (NEWEST, 0)])
def test_an_hpa_without_a_generation_scales(release: Release, expected: int | None) -> None:
    result = actions(observed(hpa(CPU), scale(1), settings=replace(SETTINGS, release=release)))
    assert (replicas(result), status(result).get("observedGeneration")) == (2, expected)


def test_a_negative_external_metric_does_not_scale() -> None:
    history = History(((NOW - timedelta(hours=1), 6),))
    reading = Reading(values_milli=[-20_000])
    result = actions(observed(hpa(LENGTH), scale(6), reading, history=history))
    assert replicas(result) is None
