"""Responses that match kube-apiserver's for the same requests, and objects from earlier
releases.
"""

import json
from typing import Any

import pytest

from pybernetes.component.ids import SequentialIds
from pybernetes.machinery.errors import BadRequest
from pybernetes.machinery.resource import Json, Resource
from pybernetes.services.apiserver.core import meta
from pybernetes.services.apiserver.core.resources import endpointslices, pods
from pybernetes.services.apiserver.core.warnings import object_warnings
from pybernetes.services.apiserver.core.writing import convert
from tests.support.writes import (
    CONTAINER,
    NOW,
    create,
    create_errors,
    pod_template,
    update,
    update_errors,
)

HPA = "HorizontalPodAutoscaler"
METRICS = "autoscaling.alpha.kubernetes.io/metrics"
LIMITS = {"cpu": "1", "memory": "1Gi"}


def labelled(obj: Json) -> None:
    obj["metadata"]["labels"] = {"a": "b"}


def pod(**spec: Any) -> Json:
    return create("Pod", spec=pod_template(**spec)["spec"])


@pytest.mark.parametrize(
    ("spec", "causes"),
    [
        (
            {"ipFamilies": ["IPv6"]},
            ['spec.ipFamilies[0]: Invalid value: "IPv6": not configured on this cluster'],
        ),
        (
            {"ipFamilyPolicy": "RequireDualStack"},
            [
                'spec.ipFamilyPolicy: Invalid value: "RequireDualStack": '
                "this cluster is not configured for dual-stack services"
            ],
        ),
        (
            {"clusterIP": "fd00::1"},
            [
                'spec.clusterIPs[0]: Invalid value: ["fd00::1"]: '
                "IPv6 is not configured on this cluster"
            ],
        ),
        (
            {
                **{"clusterIP": "10.0.0.1", "clusterIPs": ["10.0.0.1", "fd00::1"]},
                **{"ipFamilies": ["IPv4"], "ipFamilyPolicy": "PreferDualStack"},
            },
            [
                'spec.clusterIPs[1]: Invalid value: ["10.0.0.1","fd00::1"]: '
                "IPv6 is not configured on this cluster"
            ],
        ),
        (
            {"ipFamilies": ["IPv4", "IPv6"]},
            [
                "spec.ipFamilyPolicy: Invalid value: \"SingleStack\": must be 'RequireDualStack' "
                "or 'PreferDualStack' when multiple IP families are specified"
            ],
        ),
        ({"ipFamilyPolicy": "PreferDualStack"}, []),
        ({"clusterIP": "None"}, []),
    ],
)
def test_new_service_ip_families_must_be_configured_in_the_cluster(
    spec: Json, causes: list[str]
) -> None:
    assert create_errors("Service", spec={"ports": [{"port": 80}], **spec}) == causes


def test_a_service_keeps_ip_families_that_the_cluster_lacks() -> None:
    old = create("Service", spec={"ports": [{"port": 80}], "clusterIP": "10.0.0.1"})
    old["spec"].update(ipFamilies=["IPv4", "IPv6"], ipFamilyPolicy="RequireDualStack")
    assert update(old, labelled)["spec"] == old["spec"]


def test_only_single_stack_releases_the_second_family_of_a_headless_service() -> None:
    old = create("Service", spec={"clusterIP": "None"})
    single = update(old, lambda obj: obj["spec"].update(ipFamilyPolicy="SingleStack"))
    assert single["spec"]["ipFamilies"] == ["IPv4"]
    assert update_errors(old, lambda obj: obj["spec"].update(ipFamilies=["IPv4"])) == [
        "spec.ipFamilyPolicy: Invalid value: \"RequireDualStack\": must be 'SingleStack' to "
        "release the secondary IP family"
    ]


def test_new_hpa_scale_target_requires_an_api_group() -> None:
    spec: Json = {"maxReplicas": 2, "scaleTargetRef": {"kind": "Deployment", "name": "web"}}
    cause = 'spec.scaleTargetRef.apiVersion: Invalid value: "{}": apiVersion must specify API group'
    assert create_errors(HPA, "autoscaling/v2", spec=spec) == [cause.format("")]
    spec["scaleTargetRef"]["apiVersion"] = "apps/v1"
    stored = create(HPA, "autoscaling/v2", spec=spec)

    def without_group(obj: Json) -> None:
        obj["spec"]["scaleTargetRef"]["apiVersion"] = "v1"

    assert update_errors(stored, without_group) == [cause.format("v1")]
    without_group(stored)
    assert update_errors(stored, labelled) == []


AVERAGE = {"type": "AverageValue", "averageValue": "2"}
SERVICE = {"kind": "Service", "name": "s"}


@pytest.mark.parametrize(
    ("kind", "v1", "v2"),
    [
        (
            "pods",
            {"metricName": "m", "targetAverageValue": "2"},
            {"metric": {"name": "m"}, "target": AVERAGE},
        ),
        (
            "object",
            {"target": SERVICE, "metricName": "m", "targetValue": "0", "averageValue": "2"},
            {"describedObject": SERVICE, "metric": {"name": "m"}, "target": AVERAGE},
        ),
        (
            "external",
            {"metricName": "m", "metricSelector": {}, "targetValue": "2"},
            {"metric": {"name": "m", "selector": {}}, "target": {"type": "Value", "value": "2"}},
        ),
        (
            "resource",
            {"name": "memory", "targetAverageUtilization": 5},
            {"name": "memory", "target": {"type": "Utilization", "averageUtilization": 5}},
        ),
    ],
)
def test_hpa_metrics_annotation_uses_the_v1_format(kind: str, v1: Json, v2: Json) -> None:
    for metric in (v1, v2):  # earlier releases served v2's form
        hpa = {"metadata": {"annotations": {METRICS: json.dumps([{"type": "T", kind: metric}])}}}
        stored = convert.to_storage(hpa, convert.OLD_AUTOSCALERS)
        assert stored["spec"]["metrics"] == [{"type": "T", kind: v2}]
        converted = convert.from_storage(stored, convert.OLD_AUTOSCALERS)
        assert json.loads(converted["metadata"]["annotations"][METRICS]) == [
            {"type": "T", kind: v1}
        ]


def test_new_job_without_labels_inherits_its_template_labels() -> None:
    spec = {"template": pod_template(restartPolicy="Never")}
    labels = create("Job", "batch/v1", spec=spec)["metadata"]["labels"]
    assert (labels["app"], labels["job-name"]) == ("web", "web")
    labelled = create("Job", "batch/v1", spec=spec, metadata={"labels": {"a": "b"}})
    assert labelled["metadata"]["labels"] == {"a": "b"}


def test_nominated_node_name_is_forbidden_on_a_bound_pod() -> None:
    def nominated(obj: Json) -> None:
        obj["status"]["nominatedNodeName"] = "other"

    assert update_errors(pod(), nominated, subresource="status") == []
    assert update_errors(pod(nodeName="node"), nominated, subresource="status") == [
        "status.nominatedNodeName: Forbidden: may not be set on pods that are already bound "
        "to a node"
    ]


@pytest.mark.parametrize(
    ("requests", "cpu", "qos"), [({}, "1", "Guaranteed"), ({"cpu": "100m"}, "100m", "Burstable")]
)
def test_pod_level_limits_decide_requests_and_qos(requests: Json, cpu: str, qos: str) -> None:
    containers = [{**CONTAINER, "resources": {"requests": requests}}]
    created = pod(containers=containers, resources={"limits": LIMITS})
    assert created["spec"]["resources"]["requests"] == {"cpu": cpu, "memory": "1Gi"}
    assert created["status"]["qosClass"] == qos
    assert update(created, lambda obj: obj["spec"]["resources"].pop("requests")) == created
    del created["spec"]["resources"]["requests"]  # as earlier releases stored it
    assert update(created, labelled)["spec"] == created["spec"]


def test_feature_gated_volume_sources_are_dropped_from_new_pods() -> None:
    sources = [{"clusterTrustBundle": {"name": "a", "path": "p"}}]
    created = pod(volumes=[{"name": "v", "projected": {"sources": sources}}])
    assert created["spec"]["volumes"][0]["projected"]["sources"] == [{}]
    assert object_warnings.of_new(pods.PODS, created) == [
        'volume "v" (Projected) has no sources provided'
    ]
    created["spec"]["volumes"][0]["projected"]["sources"] = sources  # as earlier releases stored it
    assert update(created, labelled)["spec"] == created["spec"]


def test_non_numeric_resource_version_is_ignored_on_create() -> None:
    obj = {"metadata": {"name": "a", "resourceVersion": "v1"}}
    meta.prepare_metadata_for_create(obj, pods.PODS, "default", NOW, SequentialIds())
    assert "resourceVersion" not in obj["metadata"]
    with pytest.raises(BadRequest, match="should not be set"):
        meta.check_version_of_new("10")


def test_endpoints_column_is_ordered_by_port() -> None:
    subset = {"addresses": [{"ip": "a"}, {"ip": "b"}], "ports": [{"port": 80}, {"port": 81}]}
    cell = endpointslices.Endpoints.columns[1].value({"subsets": [subset]}, NOW)
    assert cell == "a:80,b:80,a:81 + 1 more..."


FORMATS = {
    "properties": {name: {"type": "string", "format": name} for name in ("foo", "date-time")}
}


@pytest.mark.parametrize(
    ("name", "obj", "warning"),
    [
        ("secrets", {"type": "kubernetes.io/tls", "data": {"tls.crt": "YQ=="}},
         "tls: failed to find any PEM data in certificate input"),
        ("services", {"spec": {"trafficDistribution": "PreferClose"}},
         'spec.trafficDistribution: "PreferClose" is deprecated; use "PreferSameZone"'),
        ("services", {"spec": {"externalIPs": ["1.2.3.4"]}},
         "spec.externalIPs is deprecated and may no longer be implemented in some clusters"),
        ("serviceaccounts",
         {"metadata": {"annotations": {"kubernetes.io/enforce-mountable-secrets": "true"}}},
         "metadata.annotations[kubernetes.io/enforce-mountable-secrets]: deprecated in v1.32+; "
         "prefer separate namespaces to isolate access to mounted secrets"),
        ("storageclasses.storage.k8s.io",
         {"allowedTopologies": [{"matchLabelExpressions": [{"key": "beta.kubernetes.io/arch"}]}]},
         "allowedTopologies[0].matchLabelExpressions[0].key: deprecated since v1.14; "
         'use "kubernetes.io/arch" instead'),
        ("customresourcedefinitions.apiextensions.k8s.io",
         {"spec": {"versions": [{"schema": {"openAPIV3Schema": FORMATS}}]}},
         'unrecognized format "foo"'),
    ],
)  # fmt: skip
def test_deprecated_and_unusable_values_get_a_warning(name: str, obj: Json, warning: str) -> None:
    plural, _, group = name.partition(".")
    assert object_warnings.of_new(Resource(group, "v1", "", plural, False), obj) == [warning]
