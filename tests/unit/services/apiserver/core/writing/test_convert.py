"""Conversion between the versions of a built-in kind."""

import json

from pybernetes.services.apiserver.core.writing import convert
from tests.support import writes

PREFIX = "autoscaling.alpha.kubernetes.io/"


def test_status_of_an_hpa_survives_a_round_trip_through_v1():
    current = {"name": "cpu", "current": {"averageUtilization": 7, "averageValue": "5m"}}
    status = {
        "currentReplicas": 1,
        "desiredReplicas": 2,
        "currentMetrics": [{"type": "Resource", "resource": current}],
        "conditions": [{"type": "AbleToScale", "status": "True"}],
    }
    hpa = {"apiVersion": "autoscaling/v2", "kind": "HorizontalPodAutoscaler", "metadata": {}}
    _, old = convert.to_version({**hpa, "spec": {}, "status": status}, "autoscaling/v1")
    assert old["status"]["currentCPUUtilizationPercentage"] == 7
    assert convert.to_version(old, "autoscaling/v2")[1]["status"] == status
    assert convert.to_version(old, "autoscaling/v9") is None


def v1_hpa(**annotations):
    spec = {"scaleTargetRef": {"apiVersion": "apps/v1", "kind": "A", "name": "a"}, "maxReplicas": 3}
    metadata = {"name": "a", "annotations": {PREFIX + key: it for key, it in annotations.items()}}
    return writes.create("HorizontalPodAutoscaler", "autoscaling/v1", metadata=metadata, spec=spec)


def test_behavior_annotation_has_go_field_names_and_defaults():
    hpa = v1_hpa(behavior='{"scaleDown": {"StabilizationWindowSeconds": 7}}')
    assert json.loads(hpa["metadata"]["annotations"][PREFIX + "behavior"])["ScaleDown"] == {
        "StabilizationWindowSeconds": 7,
        "SelectPolicy": "Max",
        "Policies": [{"Type": "Percent", "Value": 100, "PeriodSeconds": 15}],
        "Tolerance": None,
    }
    behavior = convert.to_storage(hpa, convert.OLD_AUTOSCALERS)["spec"]["behavior"]
    assert behavior["scaleDown"]["stabilizationWindowSeconds"] == 7


def test_annotations_of_v1_set_the_status_only_through_its_subresource():
    conditions = '[{"type":"A","status":"True","lastTransitionTime":null}]'
    hpa = v1_hpa(conditions=conditions)
    assert "annotations" not in hpa["metadata"]

    def change(new):
        new["metadata"]["annotations"] = {PREFIX + "conditions": conditions}

    assert "annotations" not in writes.update(hpa, change)["metadata"]
    updated = writes.update(hpa, change, subresource="status")
    assert updated["metadata"]["annotations"] == {PREFIX + "conditions": conditions}
