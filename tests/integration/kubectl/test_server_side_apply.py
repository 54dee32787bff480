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


def part(name: str, **spec: Any) -> dict[str, Any]:
    metadata = {"name": name}
    return {"apiVersion": "apps/v1", "kind": "Deployment", "metadata": metadata, "spec": spec}


def apply(
    kube: ApiServerProcess, tree: dict[str, Any], manager: str, query: str = "", below: str = ""
) -> tuple[int, Any]:
    path = f"{DEPLOYMENTS}/{tree['metadata']['name']}{below}?fieldManager={manager}{query}"
    return kube.request("PATCH", path, tree, headers=APPLY)


def managers(obj: dict[str, Any]) -> dict[tuple[str, str, str], Any]:
    return {
        (entry["manager"], entry["operation"], entry.get("subresource", "")): entry["fieldsV1"]
        for entry in obj["metadata"]["managedFields"]
    }


def test_what_is_applied_is_owned_and_goes_when_it_is_no_longer_applied(
    kube: ApiServerProcess,
) -> None:
    status, made = apply(kube, deployment("owned", replicas=3), "a")
    assert status == 201
    assert set(managers(made)) == {("a", "Apply", "")}
    assert managers(made)["a", "Apply", ""]["f:spec"]["f:replicas"] == {}
    status, left = apply(kube, deployment("owned"), "a")
    assert (status, left["spec"]["replicas"]) == (200, 1)
    assert "f:replicas" not in managers(left)["a", "Apply", ""]["f:spec"]


def test_a_second_apply_of_the_same_changes_nothing(kube: ApiServerProcess) -> None:
    _, first = apply(kube, deployment("same"), "a")
    status, second = apply(kube, deployment("same"), "a")
    assert (status, second["metadata"]) == (200, first["metadata"])


def test_a_field_of_another_manager_is_a_conflict_that_names_both(kube: ApiServerProcess) -> None:
    apply(kube, deployment("contested", replicas=1), "a")
    status, refused = apply(kube, part("contested", replicas=2), "b")
    assert (status, refused["reason"]) == (409, "Conflict")
    assert refused["message"] == 'Apply failed with 1 conflict: conflict with "a": .spec.replicas'
    assert refused["details"]["causes"] == [
        {
            "reason": "FieldManagerConflict",
            "message": 'conflict with "a"',
            "field": ".spec.replicas",
        }
    ]
    status, taken = apply(kube, part("contested", replicas=2), "b", "&force=true")
    assert (status, taken["spec"]["replicas"]) == (200, 2)
    assert "f:replicas" not in managers(taken)["a", "Apply", ""]["f:spec"]


def test_two_managers_may_want_the_same(kube: ApiServerProcess) -> None:
    apply(kube, deployment("shared", replicas=2), "a")
    status, _ = apply(kube, part("shared", replicas=2), "b")
    assert status == 200
    status, left = apply(kube, deployment("shared"), "a")
    assert (status, left["spec"]["replicas"]) == (200, 2)
    status, left = apply(kube, part("shared"), "b")
    assert (status, left["spec"]["replicas"]) == (200, 1)


def test_items_of_lists_are_merged_by_their_keys(kube: ApiServerProcess) -> None:
    apply(kube, deployment("lists"), "a")
    side = {"template": {"spec": {"containers": [{"name": "side", "image": "side:1"}]}}}
    status, both = apply(kube, part("lists", **side), "b")
    assert status == 200
    names = [each["name"] for each in both["spec"]["template"]["spec"]["containers"]]
    assert names == ["web", "side"]
    status, one = apply(kube, part("lists"), "b")
    names = [each["name"] for each in one["spec"]["template"]["spec"]["containers"]]
    assert (status, names) == (200, ["web"])


def test_an_update_takes_what_it_changes(kube: ApiServerProcess) -> None:
    apply(kube, deployment("updated", replicas=1), "a")
    kube.kubectl("scale", "deployment/updated", "--replicas=4")
    kube.kubectl("label", "deployment/updated", "tier=front")
    status, now = kube.request("GET", f"{DEPLOYMENTS}/updated")
    assert status == 200
    found = managers(now)
    assert found["kubectl", "Update", "scale"] == {"f:spec": {"f:replicas": {}}}
    assert found["kubectl-label", "Update", ""] == {
        "f:metadata": {"f:labels": {".": {}, "f:tier": {}}}
    }
    assert "f:replicas" not in found["a", "Apply", ""]["f:spec"]
    status, refused = apply(kube, deployment("updated", replicas=1), "a")
    assert status == 409
    assert refused["message"] == (
        'Apply failed with 1 conflict: conflict with "kubectl" with subresource "scale" using '
        "apps/v1: .spec.replicas"
    )


def test_status_has_an_account_of_its_own(kube: ApiServerProcess) -> None:
    apply(kube, deployment("reported"), "a")
    status, now = kube.request("GET", f"{DEPLOYMENTS}/reported")
    now["status"] = {"replicas": 1, "observedGeneration": 1}
    path = f"{DEPLOYMENTS}/reported/status?fieldManager=controller"
    status, reported = kube.request("PUT", path, now)
    assert status == 200
    assert managers(reported)["controller", "Update", "status"] == {
        "f:status": {"f:observedGeneration": {}, "f:replicas": {}}
    }


@pytest.mark.parametrize(
    ("tree", "query", "status", "text"),
    [
        (part("x"), "", 422, "fieldManager: Required value: is required for apply patch"),
        (
            {**part("x"), "metadata": {"name": "x", "managedFields": [{}]}},
            "fieldManager=a",
            400,
            "metadata.managedFields must be nil",
        ),
        (part("y"), "fieldManager=a", 400, "the name of the object (y) does not match"),
        (
            {**part("x"), "apiVersion": "apps/v2"},
            "fieldManager=a",
            400,
            "invalid object type: apps/v2, Kind=Deployment",
        ),
        (
            part("x", template={"spec": {"containers": [{"name": "a"}, {"name": "a"}]}}),
            "fieldManager=a",
            500,
            "failed to create typed patch object (/x; apps/v1, Kind=Deployment): "
            '.spec.template.spec.containers: duplicate entries for key [name="a"]',
        ),
        (
            part("x", color="red"),
            "fieldManager=a&fieldValidation=Ignore",
            500,
            ".spec.color: field not declared in schema",
        ),
        (
            part("x", minReadySeconds="5"),
            "fieldManager=a",
            500,
            ".spec.minReadySeconds: expected numeric (int or float), got string",
        ),
        (
            part("x", template={"spec": {"overhead": {"cpu": "much"}}}),
            "fieldManager=a",
            500,
            "failed to convert new object (/x; apps/v1, Kind=Deployment) to proper version: "
            "unable to convert unstructured object to apps/v1, Kind=Deployment: quantities must",
        ),
        (
            {**part("x"), "metadata": {}},
            "fieldManager=a",
            400,
            "the name of the object (x based on URL) was undeterminable: name must be provided",
        ),
        (
            {**part("x"), "metadata": {"name": "x", "uid": "u"}},
            "fieldManager=a",
            409,
            "uid mismatch: the provided object specified uid u, and no existing object was found",
        ),
    ],
)
def test_an_apply_that_cannot_be_says_why(
    kube: ApiServerProcess, tree: dict[str, Any], query: str, status: int, text: str
) -> None:
    found, refused = kube.request("PATCH", f"{DEPLOYMENTS}/x?{query}", tree, headers=APPLY)
    assert found == status, refused
    assert text in refused["message"]


def test_force_is_for_applies(kube: ApiServerProcess) -> None:
    kind = {"Content-Type": "application/merge-patch+json"}
    status, refused = kube.request("PATCH", f"{DEPLOYMENTS}/x?force=true", {}, headers=kind)
    assert status == 422
    assert "force: Forbidden: may not be specified for non-apply patch" in refused["message"]


def test_kubectl_applies_conflicts_and_forces(kube: ApiServerProcess) -> None:
    told = kube.kubectl("apply", "--server-side", "-f", "-", stdin=deployment("told", replicas=1))
    assert told == "deployment.apps/told serverside-applied\n"
    other = deployment("told", "web:2")
    arguments = ("apply", "--server-side", "--field-manager=other", "-f", "-")
    refused = kube.kubectl(*arguments, stdin=other, fails=True)
    assert 'conflict with "kubectl": .spec.template.spec.containers[name="web"].image' in refused
    kube.kubectl(*arguments, "--force-conflicts", stdin=other)
    shown = json.loads(
        kube.kubectl("get", "deployment", "told", "-o", "json", "--show-managed-fields")
    )
    assert set(managers(shown)) == {("kubectl", "Apply", ""), ("other", "Apply", "")}
    hidden = json.loads(kube.kubectl("get", "deployment", "told", "-o", "json"))
    assert "managedFields" not in hidden["metadata"]
    dry = kube.kubectl(*arguments, "--dry-run=server", "--force-conflicts", stdin=other)
    assert dry == "deployment.apps/told serverside-applied (server dry run)\n"


def test_kubectl_moves_from_client_side_to_server_side(kube: ApiServerProcess) -> None:
    kube.kubectl("apply", "-f", "-", stdin=deployment("moved", replicas=2))
    told = kube.kubectl("apply", "--server-side", "-f", "-", stdin=deployment("moved", "web:2"))
    assert told == "deployment.apps/moved serverside-applied\n"
    _, now = kube.request("GET", f"{DEPLOYMENTS}/moved")
    assert ("kubectl-client-side-apply", "Update", "") not in managers(now)
    assert now["spec"]["template"]["spec"]["containers"][0]["image"] == "web:2"
    assert now["spec"]["replicas"] == 1


def test_the_annotation_of_client_side_applies_is_kept_up_to_date(kube: ApiServerProcess) -> None:
    note = {"note": "<&>"}
    tree = deployment("noted", replicas=2)
    tree["metadata"]["annotations"] = note
    kube.kubectl("apply", "-f", "-", stdin=tree)
    tree["spec"]["replicas"] = 3
    kube.kubectl("apply", "--server-side", "-f", "-", stdin=tree)
    shown = kube.kubectl("apply", "view-last-applied", "deployment/noted", "-o", "json")
    last = json.loads(shown)
    assert (last["spec"]["replicas"], last["metadata"]["annotations"]) == (3, note)
    del tree["spec"]["replicas"]
    kube.kubectl("apply", "-f", "-", stdin=tree)
    _, now = kube.request("GET", f"{DEPLOYMENTS}/noted")
    assert now["spec"]["replicas"] == 1


def test_managers_see_each_other_across_versions(kube: ApiServerProcess) -> None:
    path = "/apis/autoscaling/{}/namespaces/default/horizontalpodautoscalers/scaler?fieldManager={}"
    target = {"apiVersion": "apps/v1", "kind": "Deployment", "name": "web"}

    def autoscaler(version: str, manager: str, **spec: Any) -> tuple[int, Any]:
        tree = {
            "apiVersion": f"autoscaling/{version}",
            "kind": "HorizontalPodAutoscaler",
            "metadata": {"name": "scaler"},
            "spec": {"scaleTargetRef": target, "maxReplicas": 5, **spec},
        }
        return kube.request("PATCH", path.format(version, manager), tree, headers=APPLY)

    assert autoscaler("v1", "a", targetCPUUtilizationPercentage=50, minReplicas=2)[0] == 201
    status, refused = autoscaler("v1", "b", targetCPUUtilizationPercentage=60)
    assert (status, refused["details"]["causes"][0]["field"]) == (
        409,
        ".spec.targetCPUUtilizationPercentage",
    )
    usage = {"type": "Utilization", "averageUtilization": 70}
    metrics = [{"type": "Resource", "resource": {"name": "cpu", "target": usage}}]
    status, refused = autoscaler("v2", "b", metrics=metrics)
    assert (status, refused["details"]["causes"][0]["field"]) == (
        409,
        ".spec.targetCPUUtilizationPercentage",
    )
    status, now = autoscaler("v2", "a", metrics=metrics)
    assert (status, now["spec"]["metrics"], now["spec"]["minReplicas"]) == (200, metrics, 1)
    assert [entry["apiVersion"] for entry in now["metadata"]["managedFields"]] == ["autoscaling/v2"]


def test_the_owner_of_a_scale_is_told_of_scales(kube: ApiServerProcess) -> None:
    apply(kube, deployment("scaled"), "a")
    kube.kubectl("scale", "deployment/scaled", "--replicas=4")
    tree = {"apiVersion": "autoscaling/v1", "kind": "Scale", "metadata": {"name": "scaled"}}
    status, refused = apply(kube, {**tree, "spec": {"replicas": 5}}, "b", below="/scale")
    assert (status, refused["message"]) == (
        409,
        'Apply failed with 1 conflict: conflict with "kubectl" with subresource "scale" using '
        "autoscaling/v1: .spec.replicas",
    )
    status, now = apply(kube, {**tree, "spec": {"replicas": 5}}, "b", "&force=true", "/scale")
    assert (status, now["spec"]) == (200, {"replicas": 5})


def test_an_empty_list_closes_accounts_too(kube: ApiServerProcess) -> None:
    _, made = apply(kube, deployment("emptied"), "a")
    made["metadata"]["managedFields"] = []
    status, now = kube.request("PUT", f"{DEPLOYMENTS}/emptied", made)
    assert (status, "managedFields" in now["metadata"]) == (200, False)


def test_accounts_can_be_closed(kube: ApiServerProcess) -> None:
    apply(kube, deployment("closed"), "a")
    patch = json.dumps([{"op": "replace", "path": "/metadata/managedFields", "value": [{}]}])
    kube.kubectl("patch", "deployment", "closed", "--type=json", "-p", patch)
    _, now = kube.request("GET", f"{DEPLOYMENTS}/closed")
    assert "managedFields" not in now["metadata"]
    kube.kubectl("label", "deployment", "closed", "tier=front")
    _, now = kube.request("GET", f"{DEPLOYMENTS}/closed")
    assert "managedFields" not in now["metadata"]
    _, now = apply(kube, part("closed", replicas=1), "b")
    assert set(managers(now)) == {("b", "Apply", ""), ("before-first-apply", "Update", "")}


def test_a_set_prunes_what_left_it(session: Session) -> None:
    made = "apiVersion: v1\nkind: ConfigMap\nmetadata: {name: %s}\ndata: {a: b}\n"
    session.write("both/one.yaml", made % "one")
    session.write("both/two.yaml", made % "two")
    session.write("one.yaml", made % "one")
    session.play("""
$ KUBECTL_APPLYSET=true kubectl apply --server-side -f both --prune --applyset=things -n a-set-prunes-what-left-it
configmap/one serverside-applied
configmap/two serverside-applied
$ KUBECTL_APPLYSET=true kubectl apply --server-side -f one.yaml --prune --applyset=things -n a-set-prunes-what-left-it
configmap/one serverside-applied
configmap/two pruned
$ kubectl get cm,secrets --no-headers -o name
configmap/one
secret/things
$ kubectl get cm one --show-managed-fields -o jsonpath={.metadata.managedFields[*].operation}
Apply
""")
