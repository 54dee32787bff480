"""DRA ResourceClaims need more than RBAC on the resource for admin access and for their status."""

from contextlib import closing
from typing import Any

from tests.support.api_session import MERGE, ApiSession
from tests.support.apiserver_process import ApiServerProcess

RBAC = "/apis/rbac.authorization.k8s.io/v1"
DEVICE = {"driver": "gpu.example.com", "pool": "pool", "device": "gpu-0"}


def claim(**exactly: Any) -> dict[str, Any]:
    request = {"name": "one", "exactly": {"deviceClassName": "gpu", **exactly}}
    return {"metadata": {"name": "gpu"}, "spec": {"devices": {"requests": [request]}}}


def test_admin_access_needs_a_label_on_the_namespace(api: ApiSession, namespace: str) -> None:
    claims_path = f"/apis/resource.k8s.io/v1/namespaces/{namespace}/resourceclaims"
    error = api.expect_error(422, "POST", claims_path, claim(adminAccess=True))
    assert "admin access to devices requires" in error["message"]
    labels = {"resource.kubernetes.io/admin-access": "true"}
    api.patch(f"/api/v1/namespaces/{namespace}", {"metadata": {"labels": labels}})
    api.post(claims_path, claim(adminAccess=True))


def test_device_allocation_and_status_updates_need_separate_permissions(
    api: ApiSession, kube: ApiServerProcess, namespace: str
) -> None:
    claims_path = f"/apis/resource.k8s.io/v1/namespaces/{namespace}/resourceclaims"
    api.post(claims_path, claim())
    user = f"system:serviceaccount:{namespace}:driver"
    status = f"{claims_path}/gpu/status"

    def grant(verbs: str, subresource: str, *names: str) -> None:
        metadata = {"name": f"{namespace}-{subresource}"}
        rule = {"apiGroups": ["resource.k8s.io"], "resources": [f"resourceclaims/{subresource}"]}
        rules = [{**rule, "verbs": verbs.split(), "resourceNames": names}]
        api.post(f"{RBAC}/clusterroles", {"metadata": metadata, "rules": rules})
        binding = {"metadata": metadata, "roleRef": {"kind": "ClusterRole", **metadata}}
        subjects = [{"kind": "User", "name": user}]
        api.post(f"{RBAC}/clusterrolebindings", {**binding, "subjects": subjects})

    allocation = {
        "status": {"allocation": {"devices": {"results": [{"request": "one", **DEVICE}]}}}
    }
    report = {"status": {"devices": [{**DEVICE, "data": {"ready": True}}]}}
    with closing(ApiSession(kube, headers={"Impersonate-User": user})) as driver:
        grant("patch update", "status")
        error = driver.expect_error(422, "PATCH", status, allocation, content_type=MERGE)
        assert 'cannot patch resource "resourceclaims/binding"' in error["message"]
        grant("patch", "binding")
        driver.patch(status, allocation)
        error = driver.expect_error(422, "PATCH", status, report, content_type=MERGE)
        assert 'cannot arbitrary-node:patch resource "resourceclaims/driver"' in error["message"]
        grant("arbitrary-node:patch", "driver", DEVICE["driver"])
        reported = driver.patch(status, report)
        reported["status"]["devices"][0]["data"] = {"ready": False}
        error = driver.expect_error(422, "PUT", status, reported)
        assert "cannot arbitrary-node:update" in error["message"]
