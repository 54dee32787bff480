"""Server-side apply with kubectl: ownership, conflicts, force, migration from client-side."""

import json
from typing import Any

import pytest

from tests.support.apiserver_process import ApiServerProcess
from tests.support.kubectl_session import Session

DEPLOYMENTS = "/apis/apps/v1/namespaces/default/deployments"
APPLY = {"Content-Type": "application/apply-patch+yaml"}


def deployment(name: str, image: str = "web:1", **spec: Any) -> dict[str, Any]:
    return {
        "apiVersion": "apps/v1",
        "kind": "Deployment",
        "metadata": {"name": name},
        "spec": {
            "selector": {"matchLabels": {"app": name}},
            "template": {
                "metadata": {"labels": {"app": name}},
                "spec": {"containers": [{"name": "web", "image": image}]},
            },
            **spec,
        },
    }


def partial_deployment(name: str, **spec: Any) -> dict[str, Any]:
    metadata = {"name": name}
    return {"apiVersion": "apps/v1", "kind": "Deployment", "metadata": metadata, "spec": spec}


def apply(
    kube: ApiServerProcess,
    tree: dict[str, Any],
    manager: str,
    query: str = "",
    subresource: str = "",
) -> tuple[int, Any]:
    path = f"{DEPLOYMENTS}/{tree['metadata']['name']}{subresource}?fieldManager={manager}{query}"
    return kube.request("PATCH", path, tree, headers=APPLY)


def managers(obj: dict[str, Any]) -> dict[tuple[str, str, str], Any]:
    return {
        (entry["manager"], entry["operation"], entry.get("subresource", "")): entry["fieldsV1"]
        for entry in obj["metadata"]["managedFields"]
    }


@pytest.mark.quick
def test_applied_fields_are_owned_and_removed_when_omitted(
    kube: ApiServerProcess,
) -> None:
    status, created = apply(kube, deployment("owned", replicas=3), "a")
    assert status == 201
    assert set(managers(created)) == {("a", "Apply", "")}
    assert managers(created)["a", "Apply", ""]["f:spec"]["f:replicas"] == {}
    status, current = apply(kube, deployment("owned"), "a")
    assert (status, current["spec"]["replicas"]) == (200, 1)
    assert "f:replicas" not in managers(current)["a", "Apply", ""]["f:spec"]


def test_repeated_apply_changes_nothing(kube: ApiServerProcess) -> None:
    _, first = apply(kube, deployment("same"), "a")
    status, second = apply(kube, deployment("same"), "a")
    assert (status, second["metadata"]) == (200, first["metadata"])


def test_conflict_names_the_other_manager_and_the_field(kube: ApiServerProcess) -> None:
    apply(kube, deployment("contested", replicas=1), "a")
    status, error = apply(kube, partial_deployment("contested", replicas=2), "b")
    assert (status, error["reason"]) == (409, "Conflict")
    assert error["message"] == 'Apply failed with 1 conflict: conflict with "a": .spec.replicas'
    assert error["details"]["causes"] == [
        {
            "reason": "FieldManagerConflict",
            "message": 'conflict with "a"',
            "field": ".spec.replicas",
        }
    ]
    status, forced = apply(kube, partial_deployment("contested", replicas=2), "b", "&force=true")
    assert (status, forced["spec"]["replicas"]) == (200, 2)
    assert "f:replicas" not in managers(forced)["a", "Apply", ""]["f:spec"]


def test_two_managers_share_a_field_with_the_same_value(kube: ApiServerProcess) -> None:
    apply(kube, deployment("shared", replicas=2), "a")
    status, _ = apply(kube, partial_deployment("shared", replicas=2), "b")
    assert status == 200
    status, current = apply(kube, deployment("shared"), "a")
    assert (status, current["spec"]["replicas"]) == (200, 2)
    status, current = apply(kube, partial_deployment("shared"), "b")
    assert (status, current["spec"]["replicas"]) == (200, 1)


def test_list_items_are_merged_by_key(kube: ApiServerProcess) -> None:
    apply(kube, deployment("lists"), "a")
    side = {"template": {"spec": {"containers": [{"name": "side", "image": "side:1"}]}}}
    status, both = apply(kube, partial_deployment("lists", **side), "b")
    assert status == 200
    names = [each["name"] for each in both["spec"]["template"]["spec"]["containers"]]
    assert names == ["web", "side"]
    status, one = apply(kube, partial_deployment("lists"), "b")
    names = [each["name"] for each in one["spec"]["template"]["spec"]["containers"]]
    assert (status, names) == (200, ["web"])


def test_update_takes_ownership_of_the_fields_it_changes(kube: ApiServerProcess) -> None:
    apply(kube, deployment("updated", replicas=1), "a")
    kube.kubectl("scale", "deployment/updated", "--replicas=4")
    kube.kubectl("label", "deployment/updated", "tier=front")
    status, current = kube.request("GET", f"{DEPLOYMENTS}/updated")
    assert status == 200
    owners = managers(current)
    assert owners["kubectl", "Update", "scale"] == {"f:spec": {"f:replicas": {}}}
    assert owners["kubectl-label", "Update", ""] == {
        "f:metadata": {"f:labels": {".": {}, "f:tier": {}}}
    }
    assert "f:replicas" not in owners["a", "Apply", ""]["f:spec"]
    status, error = apply(kube, deployment("updated", replicas=1), "a")
    assert status == 409
    assert error["message"] == (
        'Apply failed with 1 conflict: conflict with "kubectl" with subresource "scale" using '
        "apps/v1: .spec.replicas"
    )


def test_status_update_has_its_own_managed_fields_entry(kube: ApiServerProcess) -> None:
    apply(kube, deployment("reported"), "a")
    status, current = kube.request("GET", f"{DEPLOYMENTS}/reported")
    current["status"] = {"replicas": 1, "observedGeneration": 1}
    path = f"{DEPLOYMENTS}/reported/status?fieldManager=controller"
    status, reported = kube.request("PUT", path, current)
    assert status == 200
    assert managers(reported)["controller", "Update", "status"] == {
        "f:status": {"f:observedGeneration": {}, "f:replicas": {}}
    }


@pytest.mark.parametrize(
    ("tree", "query", "status", "text"),
    [
        (
            partial_deployment("x"),
            "",
            422,
            "fieldManager: Required value: is required for apply patch",
        ),
        (
            {**partial_deployment("x"), "metadata": {"name": "x", "managedFields": [{}]}},
            "fieldManager=a",
            400,
            "metadata.managedFields must be nil",
        ),
        (
            partial_deployment("y"),
            "fieldManager=a",
            400,
            "the name of the object (y) does not match",
        ),
        (
            {**partial_deployment("x"), "apiVersion": "apps/v2"},
            "fieldManager=a",
            400,
            "invalid object type: apps/v2, Kind=Deployment",
        ),
        (
            partial_deployment(
                "x", template={"spec": {"containers": [{"name": "a"}, {"name": "a"}]}}
            ),
            "fieldManager=a",
            500,
            "failed to create typed patch object (/x; apps/v1, Kind=Deployment): "
            '.spec.template.spec.containers: duplicate entries for key [name="a"]',
        ),
        (
            partial_deployment("x", color="red"),
            "fieldManager=a&fieldValidation=Ignore",
            500,
            ".spec.color: field not declared in schema",
        ),
        (
            partial_deployment("x", minReadySeconds="5"),
            "fieldManager=a",
            500,
            ".spec.minReadySeconds: expected numeric (int or float), got string",
        ),
        (
            partial_deployment("x", template={"spec": {"overhead": {"cpu": "much"}}}),
            "fieldManager=a",
            500,
            "failed to convert new object (/x; apps/v1, Kind=Deployment) to proper version: "
            "unable to convert unstructured object to apps/v1, Kind=Deployment: quantities must",
        ),
        (
            {**partial_deployment("x"), "metadata": {}},
            "fieldManager=a",
            400,
            "the name of the object (x based on URL) was undeterminable: name must be provided",
        ),
        (
            {**partial_deployment("x"), "metadata": {"name": "x", "uid": "u"}},
            "fieldManager=a",
            409,
            "uid mismatch: the provided object specified uid u, and no existing object was found",
        ),
    ],
)
def test_invalid_apply_is_rejected_with_the_cause(
    kube: ApiServerProcess, tree: dict[str, Any], query: str, status: int, text: str
) -> None:
    status_code, error = kube.request("PATCH", f"{DEPLOYMENTS}/x?{query}", tree, headers=APPLY)
    assert status_code == status, error
    assert text in error["message"]


def test_force_is_rejected_for_non_apply_patches(kube: ApiServerProcess) -> None:
    kind = {"Content-Type": "application/merge-patch+json"}
    status, error = kube.request("PATCH", f"{DEPLOYMENTS}/x?force=true", {}, headers=kind)
    assert status == 422
    assert "force: Forbidden: may not be specified for non-apply patch" in error["message"]


def test_kubectl_reports_conflicts_and_forces_them(kube: ApiServerProcess) -> None:
    output = kube.kubectl("apply", "--server-side", "-f", "-", stdin=deployment("told", replicas=1))
    assert output == "deployment.apps/told serverside-applied\n"
    other = deployment("told", "web:2")
    arguments = ("apply", "--server-side", "--field-manager=other", "-f", "-")
    error = kube.kubectl(*arguments, stdin=other, fails=True)
    assert 'conflict with "kubectl": .spec.template.spec.containers[name="web"].image' in error
    kube.kubectl(*arguments, "--force-conflicts", stdin=other)
    printed = json.loads(
        kube.kubectl("get", "deployment", "told", "-o", "json", "--show-managed-fields")
    )
    assert set(managers(printed)) == {("kubectl", "Apply", ""), ("other", "Apply", "")}
    hidden = json.loads(kube.kubectl("get", "deployment", "told", "-o", "json"))
    assert "managedFields" not in hidden["metadata"]
    dry = kube.kubectl(*arguments, "--dry-run=server", "--force-conflicts", stdin=other)
    assert dry == "deployment.apps/told serverside-applied (server dry run)\n"


def test_kubectl_moves_from_client_side_to_server_side(kube: ApiServerProcess) -> None:
    kube.kubectl("apply", "-f", "-", stdin=deployment("moved", replicas=2))
    output = kube.kubectl("apply", "--server-side", "-f", "-", stdin=deployment("moved", "web:2"))
    assert output == "deployment.apps/moved serverside-applied\n"
    _, current = kube.request("GET", f"{DEPLOYMENTS}/moved")
    assert ("kubectl-client-side-apply", "Update", "") not in managers(current)
    assert current["spec"]["template"]["spec"]["containers"][0]["image"] == "web:2"
    assert current["spec"]["replicas"] == 1


def test_last_applied_annotation_is_kept_up_to_date(kube: ApiServerProcess) -> None:
    note = {"note": "<&>"}
    tree = deployment("noted", replicas=2)
    tree["metadata"]["annotations"] = note
    kube.kubectl("apply", "-f", "-", stdin=tree)
    tree["spec"]["replicas"] = 3
    kube.kubectl("apply", "--server-side", "-f", "-", stdin=tree)
    printed = kube.kubectl("apply", "view-last-applied", "deployment/noted", "-o", "json")
    last = json.loads(printed)
    assert (last["spec"]["replicas"], last["metadata"]["annotations"]) == (3, note)
    del tree["spec"]["replicas"]
    kube.kubectl("apply", "-f", "-", stdin=tree)
    _, current = kube.request("GET", f"{DEPLOYMENTS}/noted")
    assert current["spec"]["replicas"] == 1


def test_conflicts_are_detected_across_api_versions(kube: ApiServerProcess) -> None:
    path = "/apis/autoscaling/{}/namespaces/default/horizontalpodautoscalers/scaler?fieldManager={}"
    target = {"apiVersion": "apps/v1", "kind": "Deployment", "name": "web"}

    def apply_hpa(version: str, manager: str, **spec: Any) -> tuple[int, Any]:
        tree = {
            "apiVersion": f"autoscaling/{version}",
            "kind": "HorizontalPodAutoscaler",
            "metadata": {"name": "scaler"},
            "spec": {"scaleTargetRef": target, "maxReplicas": 5, **spec},
        }
        return kube.request("PATCH", path.format(version, manager), tree, headers=APPLY)

    assert apply_hpa("v1", "a", targetCPUUtilizationPercentage=50, minReplicas=2)[0] == 201
    status, error = apply_hpa("v1", "b", targetCPUUtilizationPercentage=60)
    assert (status, error["details"]["causes"][0]["field"]) == (
        409,
        ".spec.targetCPUUtilizationPercentage",
    )
    usage = {"type": "Utilization", "averageUtilization": 70}
    metrics = [{"type": "Resource", "resource": {"name": "cpu", "target": usage}}]
    status, error = apply_hpa("v2", "b", metrics=metrics)
    assert (status, error["details"]["causes"][0]["field"]) == (
        409,
        ".spec.targetCPUUtilizationPercentage",
    )
    status, current = apply_hpa("v2", "a", metrics=metrics)
    assert (status, current["spec"]["metrics"], current["spec"]["minReplicas"]) == (200, metrics, 1)
    assert [entry["apiVersion"] for entry in current["metadata"]["managedFields"]] == [
        "autoscaling/v2"
    ]


def test_apply_to_scale_conflicts_with_the_owner_of_replicas(kube: ApiServerProcess) -> None:
    apply(kube, deployment("scaled", replicas=1), "a")
    kube.kubectl("scale", "deployment/scaled", "--replicas=4")
    tree = {"apiVersion": "autoscaling/v1", "kind": "Scale", "metadata": {"name": "scaled"}}
    status, error = apply(kube, {**tree, "spec": {"replicas": 5}}, "b", subresource="/scale")
    assert (status, error["message"]) == (
        409,
        'Apply failed with 1 conflict: conflict with "kubectl" with subresource "scale" using '
        "autoscaling/v1: .spec.replicas",
    )
    status, current = apply(kube, {**tree, "spec": {"replicas": 5}}, "b", "&force=true", "/scale")
    assert (status, current["spec"]) == (200, {"replicas": 5})


def test_empty_list_resets_managed_fields(kube: ApiServerProcess) -> None:
    _, created = apply(kube, deployment("emptied"), "a")
    created["metadata"]["managedFields"] = []
    status, current = kube.request("PUT", f"{DEPLOYMENTS}/emptied", created)
    assert (status, "managedFields" in current["metadata"]) == (200, False)


def test_list_with_one_empty_entry_resets_managed_fields(kube: ApiServerProcess) -> None:
    apply(kube, deployment("closed"), "a")
    patch = json.dumps([{"op": "replace", "path": "/metadata/managedFields", "value": [{}]}])
    kube.kubectl("patch", "deployment", "closed", "--type=json", "-p", patch)
    _, current = kube.request("GET", f"{DEPLOYMENTS}/closed")
    assert "managedFields" not in current["metadata"]
    kube.kubectl("label", "deployment", "closed", "tier=front")
    _, current = kube.request("GET", f"{DEPLOYMENTS}/closed")
    assert "managedFields" not in current["metadata"]
    _, current = apply(kube, partial_deployment("closed", replicas=1), "b")
    assert set(managers(current)) == {("b", "Apply", ""), ("before-first-apply", "Update", "")}


def test_applyset_prunes_removed_objects(session: Session) -> None:
    template = "apiVersion: v1\nkind: ConfigMap\nmetadata: {name: %s}\ndata: {a: b}\n"
    session.write("both/one.yaml", template % "one")
    session.write("both/two.yaml", template % "two")
    session.write("one.yaml", template % "one")
    session.play("""
$ KUBECTL_APPLYSET=true kubectl apply --server-side -f both --prune --applyset=things -n applyset-prunes-removed-objects
configmap/one serverside-applied
configmap/two serverside-applied
$ KUBECTL_APPLYSET=true kubectl apply --server-side -f one.yaml --prune --applyset=things -n applyset-prunes-removed-objects
configmap/one serverside-applied
configmap/two pruned
$ kubectl get cm,secrets --no-headers -o name
configmap/one
secret/things
$ kubectl get cm one --show-managed-fields -o jsonpath={.metadata.managedFields[*].operation}
Apply
""")
