"""Update preparation: semantically equal values are not a change."""

import copy
from collections.abc import Callable
from typing import Any

import pytest

from pybernetes.component.clock import FakeClock
from pybernetes.component.ids import SequentialIds
from pybernetes.machinery.errors import Invalid
from pybernetes.machinery.resource import Json
from pybernetes.schema import scheme
from pybernetes.schema.normalise import normalise
from pybernetes.services.apiserver.writing.preparing import Options, Preparer
from pybernetes.services.apiserver.writing.transact import Decision, Leave, Store
from tests.support.writes import CONTAINER, create, create_errors, pod_template


def replaced(old: Json, change: Callable[[Json], Any], subresource: str = "") -> Decision:
    """Return the decision for a replace of `old` after `change`."""
    group, _, version = old["apiVersion"].rpartition("/")
    resource_type = scheme.load().by_kind(group, version, old["kind"])
    assert resource_type is not None
    new = copy.deepcopy(old)
    change(new)
    assert normalise(resource_type.type, new) == []
    preparer = Preparer(FakeClock(), SequentialIds())
    namespace = old["metadata"].get("namespace", "")
    name = old["metadata"]["name"]
    return preparer.decide_update(resource_type, namespace, name, old, new, Options(), subresource)


def with_memory(amount: str) -> Json:
    return {**CONTAINER, "resources": {"requests": {"memory": amount}}}


def request_memory(amount: str) -> Callable[[Json], None]:
    def change(new: Json) -> None:
        spec = new["spec"]["template"]["spec"] if "template" in new["spec"] else new["spec"]
        spec["containers"] = [with_memory(amount)]

    return change


@pytest.mark.parametrize(("amount", "generation"), [("1e9", 1), ("1000001k", 2)])
def test_equal_quantity_in_another_notation_keeps_the_generation(
    amount: str, generation: int
) -> None:
    template = pod_template(containers=[with_memory("1G")])
    selector = {"matchLabels": {"app": "web"}}
    old = create("Deployment", "apps/v1", spec={"selector": selector, "template": template})
    decision = replaced(old, request_memory(amount))
    assert isinstance(decision, Store)
    (container,) = decision.tree["spec"]["template"]["spec"]["containers"]
    assert container["resources"]["requests"]["memory"] == amount
    assert decision.tree["metadata"]["generation"] == generation


def test_an_update_may_keep_an_error_of_the_stored_object_but_add_none() -> None:
    old = create("Pod", spec={"containers": [CONTAINER]})
    old["spec"]["nodeName"] = "Not_A_Name"
    assert isinstance(replaced(old, lambda new: new["metadata"].update(labels={"a": "b"})), Store)
    assert isinstance(replaced(old, lambda new: new["spec"].update(activeDeadlineSeconds=1)), Store)
    with pytest.raises(Invalid, match=r"invalid: spec\.activeDeadlineSeconds") as refused:
        replaced(old, lambda new: new["spec"].update(activeDeadlineSeconds=-1))
    assert "nodeName" not in str(refused.value)


def test_immutable_quantity_may_change_notation() -> None:
    old = create("Pod", spec={"containers": [with_memory("1G")]})
    decision = replaced(old, request_memory("1e9"))
    assert isinstance(decision, Store)
    assert decision.tree["metadata"]["generation"] == 1


@pytest.mark.parametrize("rules", [None, []])
def test_empty_list_equals_a_missing_one(rules: list[Json] | None) -> None:
    def change(new: Json) -> None:
        if "rules" in new:
            del new["rules"]
        else:
            new["rules"] = []

    parts = {} if rules is None else {"rules": rules}
    old = create("Role", "rbac.authorization.k8s.io/v1", **parts)
    assert isinstance(replaced(old, change), Leave)


def test_status_quantity_notation_changes_only_through_status() -> None:
    old = create("Node")
    old["status"] = {"capacity": {"memory": "1G"}}

    def change(new: Json) -> None:
        new["status"]["capacity"]["memory"] = "1e9"

    assert isinstance(replaced(old, change), Leave)
    reported = replaced(old, change, "status")
    assert isinstance(reported, Store)
    assert reported.tree["status"]["capacity"]["memory"] == "1e9"


def test_change_from_1_to_true_is_detected() -> None:
    schema = {"type": "object", "example": 1}
    version = {"name": "v1", "served": True, "storage": True, "schema": {"openAPIV3Schema": schema}}
    names = {"plural": "ships", "singular": "ship", "kind": "Ship", "listKind": "ShipList"}
    old = create(
        "CustomResourceDefinition",
        "apiextensions.k8s.io/v1",
        name="ships.example.com",
        spec={"group": "example.com", "scope": "Cluster", "names": names, "versions": [version]},
    )

    def change(new: Json) -> None:
        new["spec"]["versions"][0]["schema"]["openAPIV3Schema"]["example"] = True

    assert isinstance(replaced(old, change), Store)


@pytest.mark.parametrize(
    "given",
    [
        [{"manager": "m", "operation": "Update", "apiVersion": "v1", "fieldsV1": {"odd": {}}}],
        [{"manager": "m", "operation": "Update", "apiVersion": "v1", "fieldsV1": [1]}],
        [{"manager": "m", "operation": "Guess", "apiVersion": "v1", "fieldsV1": {}}],
    ],
)
def test_malformed_managed_fields_do_not_replace_existing_ones(given: list[Json]) -> None:
    managed_fields = [
        {
            "manager": "somebody",
            "operation": "Update",
            "apiVersion": "v1",
            "time": "2026-01-02T03:04:05Z",
            "fieldsType": "FieldsV1",
            "fieldsV1": {"f:data": {"f:a": {}}},
        }
    ]
    old = create("ConfigMap", data={"a": "1"})
    old["metadata"]["managedFields"] = managed_fields
    read = [{**each, "fieldsType": "FieldsV1"} for each in given]

    def change(new: Json) -> None:
        new["metadata"]["managedFields"] = read

    assert isinstance(replaced(old, change), Leave)


def test_a_tolerated_spec_is_not_cached_as_valid() -> None:
    pods = scheme.load().by_kind("", "v1", "Pod")
    old = create("Pod", spec={"containers": [CONTAINER]})
    old["spec"]["nodeName"] = "Not_A_Name"
    new = {**copy.deepcopy(old), "spec": {**old["spec"], "activeDeadlineSeconds": 1}}
    preparer = Preparer(FakeClock(), SequentialIds())
    namespace = old["metadata"]["namespace"]
    name = old["metadata"]["name"]
    preparer.decide_update(pods, namespace, name, old, new, Options())
    with pytest.raises(Invalid, match="nodeName"):
        preparer.prepare_create({**new, "metadata": {"name": "other"}}, pods, namespace, Options())


def test_gated_pod_has_a_condition_with_a_time() -> None:
    pod = create("Pod", spec={"containers": [CONTAINER], "schedulingGates": [{"name": "a"}]})
    (condition,) = pod["status"]["conditions"]
    assert condition["lastTransitionTime"] == pod["metadata"]["creationTimestamp"]


def test_mirror_pod_cannot_have_resource_claims() -> None:
    claims = [{"name": "a", "resourceClaimName": "a"}]
    spec = {"containers": [CONTAINER], "nodeName": "n", "resourceClaims": claims}
    metadata = {"annotations": {"kubernetes.io/config.mirror": "x"}}
    assert create_errors("Pod", spec=spec) == []
    assert create_errors("Pod", metadata=metadata, spec=spec) == [
        "[]: Forbidden: static pods do not support resource claims"
    ]


def test_finalize_may_also_change_a_namespaces_metadata() -> None:
    old = create("Namespace", name="team")
    decision = replaced(old, lambda new: new["metadata"].update(annotations={"a": "b"}), "finalize")
    assert decision.tree["metadata"]["annotations"] == {"a": "b"}


def test_a_status_update_without_a_transition_time_keeps_that_of_a_pv() -> None:
    spec = {"accessModes": ["ReadWriteOnce"], "capacity": {"storage": "1"}}
    old = create("PersistentVolume", spec={**spec, "hostPath": {"path": "/a"}})
    decision = replaced(old, lambda new: new.update(status={"reason": "a"}), "status")
    assert decision.tree["status"] == {**old["status"], "reason": "a"}
