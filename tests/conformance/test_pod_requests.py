"""Bindings, evictions, patches and dry runs of pods: which error comes first, and its details."""

import pytest

from tests.support.api_session import APPLY, MERGE, ApiSession

SPEC = {"containers": [{"name": "main", "image": "nginx:1"}]}
WEB = {"metadata": {"name": "web"}}
BINDING = {**WEB, "target": {"name": "one"}}
UNSAFE = "ignoreStoreReadErrorWithClusterBreakingPotential"


@pytest.fixture
def pods(api: ApiSession, namespace: str) -> str:
    path = f"/api/v1/namespaces/{namespace}/pods"
    api.post(path, {**WEB, "spec": SPEC})
    return path


def fields(status):
    return [cause["field"] for cause in status["details"]["causes"]]


def test_a_binding_is_checked_before_its_pod_is_read(api, pods):
    api.expect_error(400, "POST", f"{pods}/other/binding", BINDING)
    elsewhere = {**BINDING, "metadata": {"name": "web", "namespace": "other"}}
    api.expect_error(400, "POST", f"{pods}/web/binding", elsewhere)
    aimless = api.expect_error(422, "POST", f"{pods}/no/binding", {"metadata": {"name": "no"}})
    assert fields(aimless) == ["target.name"]
    api.post(f"{pods}/web/binding", BINDING)
    again = api.expect_error(409, "POST", f"{pods}/web/binding", BINDING)
    assert again["details"] == {"name": "web", "kind": "pods/binding"}


def test_an_eviction_with_bad_options_deletes_nothing(api, pods):
    def refused(code, **options):
        body = {**WEB, "deleteOptions": options}
        return api.expect_error(code, "POST", f"{pods}/web/eviction", body)

    assert fields(refused(422, dryRun=["Some"])) == ["dryRun"]
    assert fields(refused(422, propagationPolicy="Later")) == ["propagationPolicy"]
    assert fields(refused(422, **{UNSAFE: True})) == [f"deleteOptions.{UNSAFE}"]
    assert refused(409, preconditions={"uid": "other"})["details"]["kind"] == "Pod"
    assert "deletionTimestamp" not in api.get(f"{pods}/web")["metadata"]


def test_a_patch_of_the_uid_is_reported_with_the_other_errors(api, pods):
    patch = {"metadata": {"uid": "other"}, "spec": {"hostname": "new"}}
    status = api.expect_error(422, "PATCH", f"{pods}/web", patch, content_type=MERGE)
    assert fields(status) == ["metadata.uid", "spec"]


def test_a_bad_apply_to_the_status_of_a_missing_object_is_not_found(api, pods):
    for name, code in (("web", 400), ("other", 404)):
        path = f"{pods}/{name}/status?fieldManager=a"
        api.expect_error(code, "PATCH", path, {"kind": "Other"}, content_type=APPLY)


def test_a_dry_run_returns_the_resource_version_that_it_was_sent(api, pods):
    pod = {"metadata": {"name": "new", "resourceVersion": "7"}, "spec": SPEC}
    assert api.post(f"{pods}?dryRun=All", pod)["metadata"]["resourceVersion"] == "7"


def test_the_metadata_of_a_patched_scale_is_checked(api, namespace):
    path = f"/api/v1/namespaces/{namespace}/replicationcontrollers"
    template = {"metadata": {"labels": {"app": "web"}}, "spec": SPEC}
    api.post(path, {**WEB, "spec": {"template": template}})
    patch = {"metadata": {"uid": "other"}}
    status = api.expect_error(409, "PATCH", f"{path}/web/scale", patch, content_type=MERGE)
    assert status["details"]["kind"] == "replicationcontrollers/scale"
    patch = {"metadata": {"finalizers": ["plain"]}}
    status = api.expect_error(422, "PATCH", f"{path}/web/scale", patch, content_type=MERGE)
    assert fields(status) == ["metadata.finalizers[0]"]


def test_who_scales_to_zero_does_not_manage_the_replicas(api, namespace):
    path = f"/api/v1/namespaces/{namespace}/replicationcontrollers"
    template = {"metadata": {"labels": {"app": "web"}}, "spec": SPEC}
    api.post(path, {**WEB, "spec": {"template": template}})
    for replicas in (3, 0):
        api.put(f"{path}/web/scale?fieldManager=scaler", {**WEB, "spec": {"replicas": replicas}})
        entries = api.get(f"{path}/web")["metadata"]["managedFields"]
        assert ("scaler" in [each["manager"] for each in entries]) is bool(replicas)
