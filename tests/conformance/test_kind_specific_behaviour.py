"""Kind-specific behaviour: subresources, immutable fields and validation."""

from typing import Any

import pytest

from tests.support.api_session import MERGE, STRATEGIC, ApiSession
from tests.support.sample_kinds import certificate_request

POD = {"containers": [{"name": "main", "image": "nginx:1"}]}
TEMPLATE = {"metadata": {"labels": {"app": "web"}}, "spec": POD}
SET = {"selector": {"matchLabels": {"app": "web"}}, "template": TEMPLATE}


def condition(kind: str) -> dict[str, str]:
    return {"type": kind, "status": "True", "reason": "Told", "message": "by a test"}


def condition_types(obj: Any) -> list[str]:
    return [each["type"] for each in obj["status"].get("conditions", [])]


def test_namespace_has_finalize_and_status_subresources(api: ApiSession, namespace: str) -> None:
    path = f"/api/v1/namespaces/{namespace}"
    obj = api.get(path)
    obj["spec"]["finalizers"].append("example.com/test")
    assert api.put(path, obj)["spec"]["finalizers"] == ["kubernetes"]
    obj["metadata"].pop("resourceVersion")
    finalized = api.put(f"{path}/finalize", obj)
    assert finalized["spec"]["finalizers"] == ["kubernetes", "example.com/test"]
    finalized["spec"]["finalizers"].pop()
    assert api.put(f"{path}/finalize", finalized)["spec"]["finalizers"] == ["kubernetes"]
    status_patch = {
        "metadata": {"labels": {"a": "b"}},
        "status": {"conditions": [condition("First")]},
    }
    patched = api.patch(f"{path}/status", status_patch)
    assert (patched["status"]["phase"], condition_types(patched)) == ("Active", ["First"])
    patched["status"]["conditions"].append(condition("Second"))
    assert condition_types(api.put(f"{path}/status", patched)) == ["First", "Second"]


def test_csr_has_separate_approval_and_status_subresources(api: ApiSession) -> None:
    requests = "/apis/certificates.k8s.io/v1/certificatesigningrequests"
    spec = {"request": certificate_request(), "signerName": "example.com/test"}
    body = {"metadata": {"generateName": "asked-"}, "spec": {**spec, "usages": ["server auth"]}}
    path = f"{requests}/{api.post(requests, body)['metadata']['name']}"
    patch = {"status": {"conditions": [condition("Looked")], "certificate": "QUJD"}}
    patched = api.patch(f"{path}/approval", patch)
    assert (condition_types(patched), "certificate" in patched["status"]) == (["Looked"], False)
    patched["status"]["conditions"].append(condition("Approved"))
    approved = api.put(f"{path}/approval", patched)
    assert condition_types(approved) == ["Looked", "Approved"]
    approved["status"]["conditions"].append(condition("Told"))
    updated = api.put(f"{path}/status", approved)
    assert condition_types(updated) == ["Looked", "Approved", "Told"]
    assert api.get(f"{path}/approval") == api.get(f"{path}/status") == updated
    updated["status"]["conditions"] = []
    refused = api.expect_error(422, "PUT", f"{path}/status", updated)
    assert (
        'may not remove a condition of type \\"Approved\\"'.replace("\\", "") in refused["message"]
    )


@pytest.mark.parametrize(
    ("resource", "spec"),
    [
        ("api/v1/{}/replicationcontrollers", {"selector": {"app": "web"}, "template": TEMPLATE}),
        ("apis/apps/v1/{}/deployments", SET),
        ("apis/apps/v1/{}/replicasets", SET),
        ("apis/apps/v1/{}/statefulsets", {**SET, "serviceName": "web"}),
    ],
)
def test_workload_is_scaled_through_the_scale_subresource(
    api: ApiSession, namespace: str, resource: str, spec: dict[str, Any]
) -> None:
    collection = f"/{resource.format(f'namespaces/{namespace}')}"
    api.post(collection, {"metadata": {"name": "web"}, "spec": spec})
    path = f"{collection}/web"
    scale = api.get(f"{path}/scale")
    assert (scale["apiVersion"], scale["kind"]) == ("autoscaling/v1", "Scale")
    assert (scale["spec"]["replicas"], scale["status"]["selector"]) == (1, "app=web")
    scale["metadata"]["resourceVersion"] = ""  # unconditional update
    scale["spec"]["replicas"] = 2
    assert api.put(f"{path}/scale", scale)["spec"] == {"replicas": 2}
    from_go = {"metadata": {"creationTimestamp": None}, "status": {"replicas": 0}}
    patched = api.patch(f"{path}/scale", {**from_go, "spec": {"replicas": 4}}, STRATEGIC)
    assert patched["spec"] == {"replicas": 4}
    assert api.get(path)["spec"]["replicas"] == 4
    api.delete(path, {"propagationPolicy": "Background"})


CONFIG = "api/v1/namespaces/{}/configmaps"
SECRET = "api/v1/namespaces/{}/secrets"
CLASS = "apis/scheduling.k8s.io/v1/priorityclasses"


@pytest.mark.parametrize(
    ("collection", "initial", "forbidden", "allowed"),
    [
        (CONFIG, {"immutable": True, "data": {"a": "b"}}, {"data": {"a": "c"}}, {}),
        (CONFIG, {"immutable": True}, {"immutable": None}, {}),
        (CONFIG, {"immutable": False, "data": {"a": "b"}}, None, {"data": {"a": "c"}}),
        (SECRET, {"immutable": True, "data": {"a": "YQ=="}}, {"data": {"a": "Yg=="}}, {}),
        (SECRET, {"type": "Opaque"}, {"type": "example.com/other"}, {"stringData": {"a": "b"}}),
        (CLASS, {"value": 7}, {"value": 8}, {"description": "changed"}),
        (CLASS, {"value": 7}, {"preemptionPolicy": "Never"}, {}),
        ("apis/node.k8s.io/v1/runtimeclasses", {"handler": "one"}, {"handler": "two"}, {}),
        (
            "apis/storage.k8s.io/v1/storageclasses",
            {"provisioner": "example.com/a", "parameters": {"a": "b"}},
            {"parameters": {"a": "c"}},
            {"allowVolumeExpansion": True},
        ),
        (
            "apis/batch/v1/namespaces/{}/jobs",
            {"spec": {"suspend": True, "template": {"spec": {**POD, "restartPolicy": "Never"}}}},
            {"spec": {"completionMode": "Indexed"}},
            {"spec": {"parallelism": 3}},
        ),
    ],
)
def test_immutable_fields_are_rejected_and_others_can_change(
    api: ApiSession, namespace: str, collection: str, initial: Any, forbidden: Any, allowed: Any
) -> None:
    collection = f"/{collection.format(namespace)}"
    path = f"{collection}/{namespace}"
    api.post(collection, {"metadata": {"name": namespace}, **initial})
    if forbidden is not None:
        api.expect_error(422, "PATCH", path, forbidden, content_type=MERGE)
    changed = api.patch(path, {"metadata": {"labels": {"changed": "true"}}, **allowed})
    assert changed["metadata"]["labels"]["changed"] == "true"
    api.delete(path)


def test_pod_generation_increments_on_spec_changes(api: ApiSession, namespace: str) -> None:
    pods = f"/api/v1/namespaces/{namespace}/pods"
    api.post(pods, {"metadata": {"name": "web", "generation": 100}, "spec": POD})
    path = f"{pods}/web"
    debugger = {"name": "debugger", "image": "busybox"}
    steps: list[tuple[str, Any, int]] = [
        ("", {"metadata": {"labels": {"a": "b"}}}, 1),
        ("", {"spec": {"containers": [{"name": "main", "image": "nginx:2"}]}}, 2),
        ("/status", {"status": {"conditions": [condition("Told")]}}, 2),
        ("/ephemeralcontainers", {"spec": {"ephemeralContainers": [debugger]}}, 3),
        ("", {"spec": {"activeDeadlineSeconds": 60}}, 4),
    ]
    for subresource, patch, generation in steps:
        patched = api.patch(f"{path}{subresource}", patch, STRATEGIC)
        assert patched["metadata"]["generation"] == generation, patch
    assert patched["spec"]["ephemeralContainers"][0]["name"] == "debugger"
    assert condition_types(patched) == ["Told"]


def test_events_of_both_apis_are_selectable_by_reporting_controller(
    api: ApiSession, namespace: str
) -> None:
    new, old = (
        f"{root}/namespaces/{namespace}/events" for root in ("/apis/events.k8s.io/v1", "/api/v1")
    )
    event = {
        "eventTime": "2026-01-02T03:04:05.000006Z",
        "regarding": {"namespace": namespace, "name": "web"},
        "reportingController": "example.com/one",
        "reportingInstance": "one",
        "action": "Test",
        "reason": "Test",
        "type": "Normal",
    }
    for name in ("one", "two"):
        event["reportingController"] = f"example.com/{name}"
        api.post(new, {"metadata": {"name": name}, **event})
    for path, field in (
        (new, "reportingController=example.com/one"),
        (new, "regarding.name=web,reportingController!=example.com/two"),
        (old, "source=example.com/one"),
        (old, "involvedObject.name=web,reportingComponent=example.com/one"),
    ):
        [obj] = api.get(f"{path}?fieldSelector={field.replace('=', '%3D')}")["items"]
        assert obj["metadata"]["name"] == "one"
    api.expect_error(400, "GET", f"{new}?fieldSelector=involvedObject.name%3Dweb")


def test_strict_validation_reports_errors_in_order(api: ApiSession, namespace: str) -> None:
    text = b"""{"metadata": {"name": "web"}, "spec": {"unknownField": "a", "replicas": 2,
        "replicas": 3, "selector": {"matchLabels": {"app": "web"}}}}"""
    path = f"/apis/apps/v1/namespaces/{namespace}/deployments"
    refused = api.expect_error(400, "POST", f"{path}?fieldValidation=Strict", text)
    assert refused["message"].endswith(
        'strict decoding error: unknown field "spec.unknownField", duplicate field "spec.replicas"'
    )


def test_deployment_status_update_ignores_label_changes(api: ApiSession, namespace: str) -> None:
    patch = {"metadata": {"labels": {"told": "true"}}, "status": {"replicas": 1}}
    for resource, expected in (
        ("replicasets", {"told": "true"}),
        ("deployments", {"was": "there"}),
    ):
        path = f"/apis/apps/v1/namespaces/{namespace}/{resource}"
        api.post(path, {"metadata": {"name": "web", "labels": {"was": "there"}}, "spec": SET})
        patched = api.patch(f"{path}/web/status", patch, STRATEGIC)
        assert patched["metadata"]["labels"] == {"was": "there"} | expected
        assert patched["status"]["replicas"] == 1


def test_kubernetes_service_has_endpoints(api: ApiSession) -> None:
    services = api.get("/api/v1/services")["items"]
    assert ("default", "kubernetes") in {
        (each["metadata"]["namespace"], each["metadata"]["name"]) for each in services
    }
    old = api.get("/api/v1/namespaces/default/endpoints/kubernetes")["subsets"]
    [new] = api.get(
        "/apis/discovery.k8s.io/v1/namespaces/default/endpointslices"
        "?labelSelector=kubernetes.io/service-name%3Dkubernetes"
    )["items"]
    assert [each["ip"] for each in old[0]["addresses"]] == new["endpoints"][0]["addresses"]
    assert old[0]["ports"][0]["port"] == new["ports"][0]["port"]


@pytest.mark.parametrize("resource", ["configmaps", "secrets"])
def test_empty_data_key_is_rejected(api: ApiSession, namespace: str, resource: str) -> None:
    body = {"metadata": {"name": "keyless"}, "data": {"": ""}}
    refused = api.expect_error(422, "POST", f"/api/v1/namespaces/{namespace}/{resource}", body)
    assert refused["details"]["causes"][0]["field"] == "data[]"


def test_malformed_sysctl_names_are_rejected(api: ApiSession, namespace: str) -> None:
    names = ["foo-", "kernel.shmmax", "safe-and-unsafe", "bar.."]
    sysctls = [{"name": name, "value": "1"} for name in names]
    spec = {**POD, "securityContext": {"sysctls": sysctls}}
    body = {"metadata": {"name": "tuned"}, "spec": spec}
    refused = api.expect_error(422, "POST", f"/api/v1/namespaces/{namespace}/pods", body)
    invalid_fields = [each["field"] for each in refused["details"]["causes"]]
    assert invalid_fields == [f"spec.securityContext.sysctls[{index}].name" for index in (0, 3)]


def test_admission_policies_run_before_the_resource_version_check(
    api: ApiSession, namespace: str
) -> None:
    policies = "/apis/admissionregistration.k8s.io/v1/validatingadmissionpolicies"
    rule = {"apiGroups": [""], "apiVersions": ["v1"], "resources": ["configmaps"]}
    selector = {"matchLabels": {"kubernetes.io/metadata.name": namespace}}
    spec = {
        "matchConstraints": {"resourceRules": [{**rule, "operations": ["CREATE"]}]},
        "validations": [{"expression": "object.metadata.name != 'bad'", "message": "no"}],
    }
    api.post(policies, {"metadata": {"name": namespace}, "spec": spec})
    binding = {"policyName": namespace, "validationActions": ["Deny"]}
    api.post(
        policies.replace("policies", "policybindings"),
        {
            "metadata": {"name": namespace},
            "spec": {**binding, "matchResources": {"namespaceSelector": selector}},
        },
    )
    path = f"/api/v1/namespaces/{namespace}/configmaps"
    for name, message in (
        ("bad", "denied request: no"),
        ("good", "resourceVersion should not be set"),
    ):
        response = api.request("POST", path, {"metadata": {"name": name, "resourceVersion": "1"}})
        assert message in response.body["message"]


def test_rejected_write_returns_warnings_and_the_immutable_field_diff(
    api: ApiSession, namespace: str
) -> None:
    pods = f"/api/v1/namespaces/{namespace}/pods"
    container = {"name": "main", "image": "app", "workingDir": "/a"}
    spec = {"containers": [container], "nodeSelector": {"beta.kubernetes.io/os": "linux"}}
    pod = {"metadata": {"name": "web"}, "spec": spec, "colour": "red"}
    created = api.request("POST", pods, pod)
    assert (created.status, len(created.warnings)) == (201, 2)
    for _ in range(3):  # repeated pods take a faster path
        again = api.request("POST", pods, pod)
        assert (again.status, again.warnings) == (409, created.warnings)
    container["workingDir"] = "/b"
    for method, content_type in (("PUT", "application/json"), ("PATCH", STRATEGIC)):
        changed = api.request(method, f"{pods}/web", pod, content_type=content_type)
        assert (changed.status, changed.warnings) == (422, ('unknown field "colour"',))
        assert '\n-      "workingDir": "/a"\n' in changed.causes[0][2]
