"""The status subresource updates the status and leaves the rest of the object unchanged."""

from collections.abc import Sequence
from pathlib import Path
from typing import Any

import pytest

from pybernetes.machinery.releases import NEWEST
from tests.support.api_session import APPLY, JSON_PATCH, MERGE, STRATEGIC, ApiSession
from tests.support.sample_kinds import sample_kinds

KINDS = {kind.resource: kind for kind in sample_kinds(Path(__file__).parent / "kinds.yaml", NEWEST)}


def condition(kind: str, **more: Any) -> dict[str, Any]:
    defaults = {
        "reason": "Told",
        "message": "by a test",
        "lastTransitionTime": "2026-01-02T03:04:05Z",
    }
    return {"conditions": [{"type": kind, "status": "True"} | defaults | more]}


def with_managed_conditions(
    managed: Sequence[dict[str, Any]], status: dict[str, Any]
) -> dict[str, Any]:
    """Return `status` preceded by the conditions that the server would immediately restore."""
    return {"conditions": [*(each["conditions"][0] for each in managed), *status["conditions"]]}


CRD_CONDITIONS = (
    condition("NamesAccepted", reason="NoConflicts", message="no conflicts found"),
    condition(
        "Established",
        reason="InitialNamesAccepted",
        message="the initial names have been accepted",
    ),
)
API_SERVICE_CONDITIONS = (
    condition(
        "Available",
        status="False",
        reason="ServiceNotFound",
        message='service/extension in "default" is not present',
    ),
)
OBSERVED = {"observedGeneration": 1}
CREATED_WITH_STATUS = {"v1/nodes"}  # a kubelet registers its Node with a status
STATUSES: dict[str, tuple[dict[str, Any], dict[str, Any]]] = {
    "v1/nodes": ({"phase": "Running"}, {"nodeInfo": {"kubeletVersion": "v1.36.0"}}),
    "v1/persistentvolumeclaims": (
        {"phase": "Bound"},
        {"conditions": [{"type": "Resizing", "status": "True", "reason": "Told"}]},
    ),
    "v1/persistentvolumes": ({"reason": "Told", "message": "by a test"}, {"phase": "Available"}),
    "v1/pods": ({"message": "by a test", "phase": "Running"}, {"reason": "Told"}),
    "v1/replicationcontrollers": ({"replicas": 1}, condition("StatusTold")),
    "v1/resourcequotas": ({"hard": {"cpu": "2"}, "used": {"cpu": "1"}}, {"used": {"cpu": "0"}}),
    "v1/services": (
        {"loadBalancer": {}, **condition("StatusTold")},
        condition("StatusTold", message="again"),
    ),
    "apps/v1/daemonsets": ({"desiredNumberScheduled": 2}, condition("StatusTold")),
    "apps/v1/deployments": (
        {"replicas": 2, "updatedReplicas": 1},
        condition("StatusTold", lastUpdateTime="2026-01-02T03:04:05Z"),
    ),
    "apps/v1/replicasets": ({"replicas": 1}, condition("StatusTold")),
    "apps/v1/statefulsets": ({"replicas": 1}, condition("StatusTold")),
    "autoscaling/v2/horizontalpodautoscalers": (
        {"currentReplicas": 1, "desiredReplicas": 2},
        condition("AbleToScale"),
    ),
    "autoscaling/v1/horizontalpodautoscalers": (
        {"currentReplicas": 1, "desiredReplicas": 2},
        {"desiredReplicas": 3},
    ),
    "autoscaling.k8s.io/v1/verticalpodautoscalers": (
        {"recommendation": {"containerRecommendations": [{"target": {"cpu": "25m"}}]}},
        condition("RecommendationProvided"),
    ),
    "batch/v1/cronjobs": (
        {"lastScheduleTime": "2026-01-02T03:04:05Z"},
        {"lastSuccessfulTime": "2026-01-02T03:05:05Z"},
    ),
    "batch/v1/jobs": (
        condition("StatusTold", lastProbeTime="2026-01-02T03:04:05Z"),
        condition("StatusTold", message="again"),
    ),
    "certificates.k8s.io/v1/certificatesigningrequests": (
        condition("StatusTold", lastUpdateTime="2026-01-02T03:04:05Z"),
        condition("StatusTold", message="again"),
    ),
    "flowcontrol.apiserver.k8s.io/v1/flowschemas": (
        condition("Dangling"),
        condition("Dangling", message="again"),
    ),
    "flowcontrol.apiserver.k8s.io/v1/prioritylevelconfigurations": (
        condition("Told"),
        condition("Told", message="again"),
    ),
    "networking.k8s.io/v1/ingresses": (
        {"loadBalancer": {"ingress": [{"ip": "203.0.113.1"}]}},
        {"loadBalancer": {"ingress": [{"hostname": "web.example.com"}]}},
    ),
    "networking.k8s.io/v1/servicecidrs": (
        condition("Ready", **OBSERVED),
        condition("Ready", message="again"),
    ),
    "policy/v1/poddisruptionbudgets": (
        {"observedGeneration": 1, "disruptionsAllowed": 1, "expectedPods": 3, "currentHealthy": 3}
        | {"desiredHealthy": 2},
        condition("DisruptionAllowed", **OBSERVED),
    ),
    "resource.k8s.io/v1/resourceclaims": (
        {"allocation": {"devices": {}}},
        {
            "allocation": {"devices": {}},
            "reservedFor": [{"resource": "pods", "name": "web", "uid": "1"}],
        },
    ),
    "certificates.k8s.io/v1/podcertificaterequests": (condition("Denied"),) * 2,  # it is final
    "resource.k8s.io/v1/devicetaintrules": (condition("Told"), condition("Told", message="again")),
    "storagemigration.k8s.io/v1/storageversionmigrations": (
        {"resourceVersion": "7", **condition("Running")},
        condition("Succeeded"),
    ),
    "storage.k8s.io/v1/volumeattachments": (
        {"attached": True},
        {"attached": False, "attachError": {"message": "by a test"}},
    ),
    "admissionregistration.k8s.io/v1/validatingadmissionpolicies": (
        {"observedGeneration": 1, **condition("StatusTold")},
        condition("StatusTold", message="again"),
    ),
    "apiextensions.k8s.io/v1/customresourcedefinitions": (
        with_managed_conditions(CRD_CONDITIONS, condition("StatusTold")),
        with_managed_conditions(CRD_CONDITIONS, condition("StatusTold", message="again")),
    ),
    "apiregistration.k8s.io/v1/apiservices": (
        with_managed_conditions(API_SERVICE_CONDITIONS, condition("StatusTold")),
        with_managed_conditions(API_SERVICE_CONDITIONS, condition("StatusTold", message="again")),
    ),
}
IGNORES_METADATA = {
    "admissionregistration.k8s.io/v1/validatingadmissionpolicies",
    "flowcontrol.apiserver.k8s.io/v1/flowschemas",
    "flowcontrol.apiserver.k8s.io/v1/prioritylevelconfigurations",
    "networking.k8s.io/v1/servicecidrs",
    "certificates.k8s.io/v1/podcertificaterequests",
    "resource.k8s.io/v1/devicetaintrules",
    "resource.k8s.io/v1/resourceclaims",
    "storagemigration.k8s.io/v1/storageversionmigrations",
    "storage.k8s.io/v1/volumeattachments",
    "apiregistration.k8s.io/v1/apiservices",
}
"""Resources whose status subresource also ignores metadata changes."""

every_status = pytest.mark.parametrize("resource", STATUSES)


def contains(actual: Any, expected: Any) -> bool:
    """Return whether `actual` equals `expected`, ignoring extra object members in `actual`."""
    if isinstance(expected, dict):
        return all(key in actual and contains(actual[key], each) for key, each in expected.items())
    if isinstance(expected, list):
        return len(actual) == len(expected) and all(map(contains, actual, expected))
    return bool(actual == expected)


def create_sample(api: ApiSession, resource: str, namespace: str) -> tuple[str, dict[str, Any]]:
    kind = KINDS[resource]
    body = kind.make(6, namespace)
    body["status"] = STATUSES[resource][0]
    original: dict[str, Any] = api.post(kind.collection(namespace), body)
    return f"{kind.collection(namespace)}/{original['metadata']['name']}", original


def remove(api: ApiSession, path: str) -> None:
    api.delete(path)
    api.request("PATCH", path, {"metadata": {"finalizers": None}}, content_type=MERGE)


@pytest.mark.sampled
@every_status
def test_create_drops_the_status_except_for_nodes(
    api: ApiSession, resource: str, namespace: str
) -> None:
    path, original = create_sample(api, resource, namespace)
    is_retained = contains(original.get("status", {}), STATUSES[resource][0])
    assert is_retained == (resource in CREATED_WITH_STATUS)
    remove(api, path)


@pytest.mark.sampled
@every_status
def test_status_subresource_supports_patch_and_update(
    api: ApiSession, resource: str, namespace: str
) -> None:
    path, original = create_sample(api, resource, namespace)
    first, second = STATUSES[resource]
    assert api.get(f"{path}/status") == original
    patch = {"metadata": {"annotations": {"told": "true"}}, "status": first}
    patched = api.patch(f"{path}/status", patch)
    assert contains(patched["status"], first)
    annotated = "told" in patched["metadata"].get("annotations", {})
    assert annotated == (resource not in IGNORES_METADATA)
    patched["status"] = {**patched["status"], **second}
    replaced = api.put(f"{path}/status", patched)
    assert contains(replaced["status"], second)
    assert replaced.get("spec") == original.get("spec")
    assert api.get(path) == api.get(f"{path}/status") == replaced
    remove(api, path)


@pytest.mark.sampled
@every_status
def test_status_subresource_supports_server_side_apply(
    api: ApiSession, resource: str, namespace: str
) -> None:
    path, original = create_sample(api, resource, namespace)
    config = {
        "apiVersion": original["apiVersion"],
        "kind": original["kind"],
        "metadata": {"name": original["metadata"]["name"]},
        "status": STATUSES[resource][0],
    }
    applied = api.patch(f"{path}/status?fieldManager=teller&force=true", config, APPLY)
    assert contains(applied["status"], STATUSES[resource][0])
    entries = applied["metadata"].get("managedFields", ())
    owned = [
        (it["operation"], it.get("subresource")) for it in entries if it["manager"] == "teller"
    ]
    # a CSR's conditions belong to its approval subresource
    assert owned == (
        [] if original["kind"] == "CertificateSigningRequest" else [("Apply", "status")]
    )
    status = {**applied["status"], **STATUSES[resource][1]}
    steps = [{"op": "replace", "path": "/status", "value": status}]
    assert contains(api.patch(f"{path}/status", steps, JSON_PATCH)["status"], STATUSES[resource][1])
    assert applied.get("spec") == original.get("spec")
    remove(api, path)


@pytest.mark.sampled
@every_status
def test_spec_and_status_updates_ignore_each_other(
    api: ApiSession, resource: str, namespace: str
) -> None:
    path, original = create_sample(api, resource, namespace)
    patched = api.patch(f"{path}/status", {"status": STATUSES[resource][0]}, STRATEGIC)
    assert patched["metadata"].get("generation") == original["metadata"].get("generation")
    emptied = {**patched, "status": {}}
    emptied["metadata"]["annotations"] = {"changed": "true"}
    updated = api.put(path, emptied)
    assert contains(updated["status"], STATUSES[resource][0])
    stripped = {**updated, "spec": {}} if "spec" in updated else updated
    assert api.put(f"{path}/status", stripped).get("spec") == original.get("spec")
    remove(api, path)
