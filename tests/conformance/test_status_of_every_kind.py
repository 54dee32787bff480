"""The status subresource updates the status and leaves the rest of the object unchanged."""

from collections.abc import Sequence
from pathlib import Path
from typing import Any

import pytest

from tests.support.api_session import APPLY, JSON_PATCH, MERGE, STRATEGIC, ApiSession
from tests.support.sample_kinds import sample_kinds

KINDS = {kind.resource: kind for kind in sample_kinds(Path(__file__).parent / "kinds.yaml")}


def condition(kind: str, **more: Any) -> dict[str, Any]:
    told = {"reason": "Told", "message": "by a test", "lastTransitionTime": "2026-01-02T03:04:05Z"}
    return {"conditions": [{"type": kind, "status": "True"} | told | more]}


def beside(ours: Sequence[dict[str, Any]], told: dict[str, Any]) -> dict[str, Any]:
    """Return `status` preceded by the conditions that the server would immediately restore."""
    return {"conditions": [*(each["conditions"][0] for each in ours), *told["conditions"]]}


DEFINED = (
    condition("NamesAccepted", reason="NoConflicts", message="no conflicts found"),
    condition(
        "Established",
        reason="InitialNamesAccepted",
        message="the initial names have been accepted",
    ),
)
REGISTERED = (
    condition(
        "Available",
        status="False",
        reason="ServiceNotFound",
        message='service/extension in "default" is not present',
    ),
)
OBSERVED = {"observedGeneration": 1}
KEPT_AT_CREATION = {"v1/nodes"}  # a kubelet registers its Node with a status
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
    "storage.k8s.io/v1/volumeattachments": (
        {"attached": True},
        {"attached": False, "attachError": {"message": "by a test"}},
    ),
    "admissionregistration.k8s.io/v1/validatingadmissionpolicies": (
        {"observedGeneration": 1, **condition("StatusTold")},
        condition("StatusTold", message="again"),
    ),
    "apiextensions.k8s.io/v1/customresourcedefinitions": (
        beside(DEFINED, condition("StatusTold")),
        beside(DEFINED, condition("StatusTold", message="again")),
    ),
    "apiregistration.k8s.io/v1/apiservices": (
        beside(REGISTERED, condition("StatusTold")),
        beside(REGISTERED, condition("StatusTold", message="again")),
    ),
}
GUARDED = {
    "networking.k8s.io/v1/servicecidrs",
    "resource.k8s.io/v1/resourceclaims",
    "storage.k8s.io/v1/volumeattachments",
    "apiregistration.k8s.io/v1/apiservices",
}
"""Resources whose status subresource also ignores metadata changes."""

every_status = pytest.mark.parametrize("resource", STATUSES)


def holds(found: Any, wanted: Any) -> bool:
    """Return whether `found` equals `wanted`, ignoring extra object members in `found`."""
    if isinstance(wanted, dict):
        return all(key in found and holds(found[key], each) for key, each in wanted.items())
    if isinstance(wanted, list):
        return len(found) == len(wanted) and all(map(holds, found, wanted))
    return bool(found == wanted)


def created(api: ApiSession, resource: str, namespace: str) -> tuple[str, dict[str, Any]]:
    kind = KINDS[resource]
    body = kind.make(6, namespace)
    body["status"] = STATUSES[resource][0]
    made: dict[str, Any] = api.post(kind.collection(namespace), body)
    return f"{kind.collection(namespace)}/{made['metadata']['name']}", made


def remove(api: ApiSession, path: str) -> None:
    api.delete(path)
    api.ask("PATCH", path, {"metadata": {"finalizers": None}}, content_type=MERGE)


@every_status
def test_only_a_node_is_created_with_a_status(
    api: ApiSession, resource: str, namespace: str
) -> None:
    path, made = created(api, resource, namespace)
    kept = holds(made.get("status", {}), STATUSES[resource][0])
    assert kept == (resource in KEPT_AT_CREATION)
    remove(api, path)


@every_status
def test_a_status_is_patched_and_replaced_at_its_own_path(
    api: ApiSession, resource: str, namespace: str
) -> None:
    path, made = created(api, resource, namespace)
    first, second = STATUSES[resource]
    assert api.get(f"{path}/status") == made
    patch = {"metadata": {"annotations": {"told": "true"}}, "status": first}
    patched = api.patch(f"{path}/status", patch)
    assert holds(patched["status"], first)
    annotated = "told" in patched["metadata"].get("annotations", {})
    assert annotated == (resource not in GUARDED)
    patched["status"] = {**patched["status"], **second}
    replaced = api.put(f"{path}/status", patched)
    assert holds(replaced["status"], second)
    assert replaced.get("spec") == made.get("spec")
    assert api.get(path) == api.get(f"{path}/status") == replaced
    remove(api, path)


@every_status
def test_a_status_is_applied(api: ApiSession, resource: str, namespace: str) -> None:
    path, made = created(api, resource, namespace)
    config = {
        "apiVersion": made["apiVersion"],
        "kind": made["kind"],
        "metadata": {"name": made["metadata"]["name"]},
        "status": STATUSES[resource][0],
    }
    applied = api.patch(f"{path}/status?fieldManager=teller&force=true", config, APPLY)
    assert holds(applied["status"], STATUSES[resource][0])
    owners = {each["manager"]: each for each in applied["metadata"]["managedFields"]}
    assert (owners["teller"]["operation"], owners["teller"]["subresource"]) == ("Apply", "status")
    told = {**applied["status"], **STATUSES[resource][1]}
    steps = [{"op": "replace", "path": "/status", "value": told}]
    assert holds(api.patch(f"{path}/status", steps, JSON_PATCH)["status"], STATUSES[resource][1])
    assert applied.get("spec") == made.get("spec")
    remove(api, path)


@every_status
def test_a_spec_and_a_status_are_deaf_to_each_other(
    api: ApiSession, resource: str, namespace: str
) -> None:
    path, made = created(api, resource, namespace)
    told = api.patch(f"{path}/status", {"status": STATUSES[resource][0]}, STRATEGIC)
    assert told["metadata"].get("generation") == made["metadata"].get("generation")
    emptied = {**told, "status": {}}
    emptied["metadata"]["annotations"] = {"changed": "true"}
    kept = api.put(path, emptied)
    assert holds(kept["status"], STATUSES[resource][0])
    stripped = {**kept, "spec": {}} if "spec" in kept else kept
    assert api.put(f"{path}/status", stripped).get("spec") == made.get("spec")
    remove(api, path)
