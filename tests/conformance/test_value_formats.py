"""Quantities and timestamps: accepted formats, and equivalent values being no-op updates."""

from typing import Any

import pytest

from tests.support.api_session import (
    APPLY,
    JSON,
    JSON_PATCH,
    MERGE,
    STRATEGIC,
    ApiSession,
    version_of,
)

WRITTEN = {"cpu": 0.5, "memory": "2048Mi", "ephemeral-storage": "1000M"}
STORED = {"cpu": "500m", "memory": "2Gi", "ephemeral-storage": "1G"}


def deployment(requests: Any) -> Any:
    container = {"name": "main", "image": "nginx:1", "resources": {"requests": requests}}
    labels = {"app": "scales"}
    return {
        "apiVersion": "apps/v1",
        "kind": "Deployment",
        "metadata": {"name": "scales"},
        "spec": {
            "selector": {"matchLabels": labels},
            "template": {"metadata": {"labels": labels}, "spec": {"containers": [container]}},
        },
    }


def requests_of(obj: Any) -> Any:
    return obj["spec"]["template"]["spec"]["containers"][0]["resources"]["requests"]


@pytest.mark.parametrize("form", [JSON, MERGE, STRATEGIC, JSON_PATCH, APPLY])
def test_equivalent_quantities_are_a_no_op_update(
    api: ApiSession, namespace: str, form: str
) -> None:
    collection = f"/apis/apps/v1/namespaces/{namespace}/deployments"
    path = f"{collection}/scales"
    if form == APPLY:
        path += "?fieldManager=tester"
        created = api.patch(path, deployment(WRITTEN), APPLY)
    else:
        created = api.post(collection, deployment(WRITTEN))
    assert requests_of(created) == STORED
    pointer = "/spec/template/spec/containers/0/resources/requests"
    equivalent: Any = {
        JSON: {**created, "spec": deployment(WRITTEN)["spec"]},
        MERGE: {"spec": {"template": deployment(WRITTEN)["spec"]["template"]}},
        JSON_PATCH: [{"op": "replace", "path": pointer, "value": WRITTEN}],
    }.get(form, deployment(WRITTEN))
    again = api.put(path, equivalent) if form == JSON else api.patch(path, equivalent, form)
    assert again == created
    other = api.patch(path, {"metadata": {"uid": created["metadata"]["uid"]}}, MERGE)
    assert version_of(other) == version_of(created)


def test_pod_can_be_replaced_with_its_original_manifest(api: ApiSession, namespace: str) -> None:
    container = {"name": "main", "image": "nginx:1"}
    spec = {"serviceAccountName": "default", "containers": [container]}
    pod = {"metadata": {"name": "once"}, "spec": spec}
    collection = f"/api/v1/namespaces/{namespace}/pods"
    created = api.post(collection, pod)
    assert api.put(f"{collection}/once", pod) == created
    spec["containers"] = [{**container, "image": "nginx:2"}]
    changed = api.put(f"{collection}/once", pod)
    assert changed["spec"]["containers"][0]["image"] == "nginx:2"
    assert changed["spec"]["tolerations"] == created["spec"]["tolerations"]


@pytest.mark.parametrize("media_type", [JSON, "application/yaml"])
def test_lease_times_require_microsecond_precision(
    api: ApiSession, namespace: str, media_type: str
) -> None:
    collection = f"/apis/coordination.k8s.io/v1/namespaces/{namespace}/leases"
    lease: Any = {"metadata": {"name": "captain"}, "spec": {"renewTime": "2031-02-03T04:05:06.7Z"}}
    status = api.expect_error(400, "POST", collection, lease, content_type=media_type)
    assert status["message"] == (
        'Lease in version "v1" cannot be handled as a Lease: parsing time "2031-02-03T04:05:06.7Z" '
        'as "2006-01-02T15:04:05.000000Z07:00": cannot parse ".7Z" as ".000000"'
    )
    lease["spec"]["renewTime"] = "2031-02-03T06:05:06.700000+02:00"
    created = api.request("POST", collection, lease, content_type=media_type)
    assert created.body["spec"]["renewTime"] == "2031-02-03T04:05:06.700000Z"
