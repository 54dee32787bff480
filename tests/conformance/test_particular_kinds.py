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


def kinds_of(obj: Any) -> list[str]:
    return [each["type"] for each in obj["status"].get("conditions", [])]


def test_a_namespace_has_finalizers_and_a_status_of_its_own(
    api: ApiSession, namespace: str
) -> None:
    path = f"/api/v1/namespaces/{namespace}"
    found = api.get(path)
    found["spec"]["finalizers"].append("example.com/test")
    assert api.put(path, found)["spec"]["finalizers"] == ["kubernetes"]
    found["metadata"].pop("resourceVersion")
    finalized = api.put(f"{path}/finalize", found)
    assert finalized["spec"]["finalizers"] == ["kubernetes", "example.com/test"]
    finalized["spec"]["finalizers"].pop()
    assert api.put(f"{path}/finalize", finalized)["spec"]["finalizers"] == ["kubernetes"]
    told = {"metadata": {"labels": {"a": "b"}}, "status": {"conditions": [condition("First")]}}
    patched = api.patch(f"{path}/status", told)
    assert (patched["status"]["phase"], kinds_of(patched)) == ("Active", ["First"])
    patched["status"]["conditions"].append(condition("Second"))
    assert kinds_of(api.put(f"{path}/status", patched)) == ["First", "Second"]


def test_a_certificate_is_approved_in_one_place_and_issued_in_another(api: ApiSession) -> None:
    requests = "/apis/certificates.k8s.io/v1/certificatesigningrequests"
    spec = {"request": certificate_request(), "signerName": "example.com/test"}
    body = {"metadata": {"generateName": "asked-"}, "spec": {**spec, "usages": ["server auth"]}}
    path = f"{requests}/{api.post(requests, body)['metadata']['name']}"
    patch = {"status": {"conditions": [condition("Looked")], "certificate": "QUJD"}}
    looked = api.patch(f"{path}/approval", patch)
    assert (kinds_of(looked), "certificate" in looked["status"]) == (["Looked"], False)
    looked["status"]["conditions"].append(condition("Approved"))
    approved = api.put(f"{path}/approval", looked)
    assert kinds_of(approved) == ["Looked", "Approved"]
    approved["status"]["conditions"].append(condition("Told"))
    told = api.put(f"{path}/status", approved)
    assert kinds_of(told) == ["Looked", "Approved", "Told"]
    assert api.get(f"{path}/approval") == api.get(f"{path}/status") == told
    told["status"]["conditions"] = []
    refused = api.refused(422, "PUT", f"{path}/status", told)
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
def test_a_workload_is_scaled_at_its_scale(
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


CONFIG, SECRET = "api/v1/namespaces/{}/configmaps", "api/v1/namespaces/{}/secrets"
CLASS = "apis/scheduling.k8s.io/v1/priorityclasses"


@pytest.mark.parametrize(
    ("collection", "made", "refused", "granted"),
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
def test_what_is_immutable_stays_and_the_rest_changes(
    api: ApiSession, namespace: str, collection: str, made: Any, refused: Any, granted: Any
) -> None:
    collection = f"/{collection.format(namespace)}"
    path = f"{collection}/{namespace}"
    api.post(collection, {"metadata": {"name": namespace}, **made})
    if refused is not None:
        api.refused(422, "PATCH", path, refused, content_type=MERGE)
    changed = api.patch(path, {"metadata": {"labels": {"changed": "true"}}, **granted})
    assert changed["metadata"]["labels"]["changed"] == "true"
    api.delete(path)


def test_a_pods_generation_counts_changes_of_its_spec(api: ApiSession, namespace: str) -> None:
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
    assert kinds_of(patched) == ["Told"]


def test_events_of_both_versions_are_selected_by_who_reports(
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
        [found] = api.get(f"{path}?fieldSelector={field.replace('=', '%3D')}")["items"]
        assert found["metadata"]["name"] == "one"
    api.refused(400, "GET", f"{new}?fieldSelector=involvedObject.name%3Dweb")


def test_strict_validation_names_faults_in_their_order(api: ApiSession, namespace: str) -> None:
    text = b"""{"metadata": {"name": "web"}, "spec": {"unknownField": "a", "replicas": 2,
        "replicas": 3, "selector": {"matchLabels": {"app": "web"}}}}"""
    path = f"/apis/apps/v1/namespaces/{namespace}/deployments"
    refused = api.refused(400, "POST", f"{path}?fieldValidation=Strict", text)
    assert refused["message"].endswith(
        'strict decoding error: unknown field "spec.unknownField", duplicate field "spec.replicas"'
    )


def test_labels_of_a_deployment_are_not_changed_with_its_status(
    api: ApiSession, namespace: str
) -> None:
    patch = {"metadata": {"labels": {"told": "true"}}, "status": {"replicas": 1}}
    for resource, kept in (("replicasets", {"told": "true"}), ("deployments", {"was": "there"})):
        path = f"/apis/apps/v1/namespaces/{namespace}/{resource}"
        api.post(path, {"metadata": {"name": "web", "labels": {"was": "there"}}, "spec": SET})
        patched = api.patch(f"{path}/web/status", patch, STRATEGIC)
        assert patched["metadata"]["labels"] == {"was": "there"} | kept
        assert patched["status"]["replicas"] == 1


def test_the_api_server_is_a_service_with_endpoints(api: ApiSession) -> None:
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
def test_a_key_has_a_name(api: ApiSession, namespace: str, resource: str) -> None:
    body = {"metadata": {"name": "keyless"}, "data": {"": ""}}
    refused = api.refused(422, "POST", f"/api/v1/namespaces/{namespace}/{resource}", body)
    assert refused["details"]["causes"][0]["field"] == "data[]"


def test_a_sysctl_must_have_the_form_of_one(api: ApiSession, namespace: str) -> None:
    names = ["foo-", "kernel.shmmax", "safe-and-unsafe", "bar.."]
    sysctls = [{"name": name, "value": "1"} for name in names]
    spec = {**POD, "securityContext": {"sysctls": sysctls}}
    body = {"metadata": {"name": "tuned"}, "spec": spec}
    refused = api.refused(422, "POST", f"/api/v1/namespaces/{namespace}/pods", body)
    wrong = [each["field"] for each in refused["details"]["causes"]]
    assert wrong == [f"spec.securityContext.sysctls[{place}].name" for place in (0, 3)]


def test_policies_judge_a_new_object_before_its_version_is_refused(
    api: ApiSession, namespace: str
) -> None:
    policies = "/apis/admissionregistration.k8s.io/v1/validatingadmissionpolicies"
    rule = {"apiGroups": [""], "apiVersions": ["v1"], "resources": ["configmaps"]}
    here = {"matchLabels": {"kubernetes.io/metadata.name": namespace}}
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
            "spec": {**binding, "matchResources": {"namespaceSelector": here}},
        },
    )
    path = f"/api/v1/namespaces/{namespace}/configmaps"
    for name, why in (("bad", "denied request: no"), ("good", "resourceVersion should not be set")):
        answer = api.ask("POST", path, {"metadata": {"name": name, "resourceVersion": "1"}})
        assert why in answer.body["message"]


def test_a_refused_write_has_its_warnings_and_shows_what_may_not_change(
    api: ApiSession, namespace: str
) -> None:
    pods = f"/api/v1/namespaces/{namespace}/pods"
    container = {"name": "main", "image": "app", "workingDir": "/a"}
    spec = {"containers": [container], "nodeSelector": {"beta.kubernetes.io/os": "linux"}}
    pod = {"metadata": {"name": "web"}, "spec": spec, "colour": "red"}
    created = api.ask("POST", pods, pod)
    assert (created.status, len(created.warnings)) == (201, 2)
    for _ in range(3):  # repeated pods take a faster path
        again = api.ask("POST", pods, pod)
        assert (again.status, again.warnings) == (409, created.warnings)
    container["workingDir"] = "/b"
    for method, content_type in (("PUT", "application/json"), ("PATCH", STRATEGIC)):
        changed = api.ask(method, f"{pods}/web", pod, content_type=content_type)
        assert (changed.status, changed.warnings) == (422, ('unknown field "colour"',))
        assert '\n-      "workingDir": "/a"\n' in changed.causes[0][2]
