"""Patches of every type: an invalid result is rejected with a client error."""

from typing import Any

import orjson
import pytest

from pybernetes.machinery.errors import ApiError, BadRequest
from pybernetes.machinery.resource import Json
from pybernetes.schema import scheme
from pybernetes.services.apiserver.core.resource import Strategy
from pybernetes.services.apiserver.wire.decode import FieldValidation
from pybernetes.services.apiserver.writing.patches import Patch, PatchRequest, PatchType


def patched(type_: PatchType, changes: Any, tree: Json | None = None) -> Json:
    schema = scheme.load().kind("", "v1", "ConfigMap")
    assert schema is not None
    request = PatchRequest(type_, orjson.dumps(changes))
    old = tree or {"data": {"a": "1"}}
    return Patch(request, schema).apply_to(old, FieldValidation.WARN, Strategy(), "a").tree


def test_patched_value_is_checked_although_python_finds_it_equal_to_the_stored_one() -> None:
    schema = scheme.load().kind("apps", "v1", "Deployment")
    assert schema is not None
    patch = Patch(PatchRequest(PatchType.MERGE, b'{"spec":{"replicas":true}}'), schema)
    with pytest.raises(ApiError, match="cannot unmarshal bool"):
        patch.apply_to({"spec": {"replicas": 1}}, FieldValidation.WARN, Strategy(), "kubectl")


def test_patch_result_is_subject_to_the_nesting_depth_limit() -> None:
    deep: Any = 1
    for _ in range(200):
        deep = {"a": deep}
    path = "/a" * 190
    operations = [
        {"op": "add", "path": "/x", "value": deep},
        {"op": "add", "path": f"/x{path}", "value": deep},
    ]
    with pytest.raises(BadRequest, match="exceeded max depth"):
        patched(PatchType.JSON, operations)


@pytest.mark.parametrize("type_", [PatchType.MERGE, PatchType.STRATEGIC])
def test_patched_object_does_not_alias_the_original_or_the_patch(type_: PatchType) -> None:
    schema = scheme.load().kind("", "v1", "ConfigMap")
    assert schema is not None
    patch = Patch(PatchRequest(type_, b'{"metadata":{"labels":{"a":"1"}}}'), schema)
    old: Json = {"metadata": {"name": "m", "finalizers": ["a/b"]}, "data": {"a": "1"}}
    for _ in range(2):  # a conflict makes the server apply the patch again
        result = patch.apply_to(old, FieldValidation.WARN, Strategy(), "a").tree
        assert result["metadata"] == {**old["metadata"], "labels": {"a": "1"}}
        result["metadata"]["labels"]["b"] = result["data"]["b"] = "2"
        result["metadata"]["finalizers"].append("c/d")
    assert old == {"metadata": {"name": "m", "finalizers": ["a/b"]}, "data": {"a": "1"}}


@pytest.mark.parametrize(
    ("type_", "changes"),
    [
        (PatchType.MERGE, {"kind": 3}),
        (PatchType.MERGE, {"apiVersion": ["v1"]}),
        (PatchType.MERGE, {"apiVersion": "a/b/c"}),
        (PatchType.MERGE, {"kind": "Secret"}),
        (PatchType.JSON, [{"op": "replace", "path": "", "value": [1]}]),
        (PatchType.JSON, [{"op": "add", "path": "/kind", "value": 3}]),
    ],
)
def test_patch_that_corrupts_kind_or_api_version_is_rejected(
    type_: PatchType, changes: Any
) -> None:
    with pytest.raises(ApiError) as raised:
        patched(type_, changes)
    assert raised.value.http_code == 422


def test_strategic_merge_patch_may_name_any_kind() -> None:
    result = patched(PatchType.STRATEGIC, {"apiVersion": "apps/v1", "kind": "Deployment"})
    assert (result["apiVersion"], result["kind"]) == ("v1", "ConfigMap")


@pytest.mark.parametrize("type_", [PatchType.MERGE, PatchType.STRATEGIC])
def test_a_merge_does_not_send_a_stored_empty_list(type_: PatchType) -> None:
    schema = scheme.load().kind("storage.k8s.io", "v1", "CSINode")
    for spec in ({}, {"drivers": [{"name": "a", "nodeID": "b"}]}):
        patch = Patch(PatchRequest(type_, orjson.dumps({"spec": spec})), schema)
        old = {"metadata": {"name": "a"}, "spec": {"drivers": []}}
        assert patch.apply_to(old, FieldValidation.WARN, Strategy(), "a").tree["spec"] == spec
