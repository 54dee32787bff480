"""The typed gRPC services serve the verbs of every built-in resource, and of custom ones."""

import json
from collections.abc import Iterator
from typing import Any

import grpc
import pytest
from grpc_reflection.v1alpha import reflection_pb2

from pybernetes.machinery.releases import NEWEST
from pybernetes.schema import scheme, wire
from pybernetes.schema.normalise import normalise
from pybernetes.schema.nulls import with_nulls
from pybernetes.schema.typed_services import methods_of, service_name
from tests.support import custom_resources
from tests.support.kube_messages import message_of
from tests.support.paths import ROOT
from tests.support.sample_kinds import SampleKind, sample_kinds
from tests.support.typed_client import rpc_error
from tests.support.typed_harness import (
    CUSTOM,
    DEPLOYMENTS,
    MAPS,
    SCOPE,
    Harness,
    running_harness,
)

KINDS = sample_kinds(ROOT / "tests" / "conformance" / "kinds.yaml", NEWEST)


@pytest.fixture(scope="module")
def harness(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Harness]:
    with running_harness(tmp_path_factory.mktemp("typed")) as instance:
        yield instance


def deployment(name: str, **spec: Any) -> dict[str, Any]:
    pod = {"containers": [{"name": "c", "image": "i"}]}
    template = {"metadata": {"labels": {"a": "b"}}, "spec": pod}
    merged = {"selector": {"matchLabels": {"a": "b"}}, "template": template, **spec}
    return {"metadata": {**SCOPE, "name": name}, "spec": merged}


@pytest.mark.core
def test_reflection_describes_every_service_in_both_versions(harness: Harness) -> None:
    built_in = scheme.load()
    expected = {service_name(served): served for served in built_in.resources()}
    for version in ("v1", "v1alpha"):
        call = harness.admin.channel.stream_stream(
            f"/grpc.reflection.{version}.ServerReflection/ServerReflectionInfo",
            reflection_pb2.ServerReflectionRequest.SerializeToString,
            reflection_pb2.ServerReflectionResponse.FromString,
        )
        (response,) = call(iter([reflection_pb2.ServerReflectionRequest(list_services="")]), 60)
        names = {each.name for each in response.list_services_response.service}
        assert names > {*expected, f"kube.{CUSTOM}", "pybernetes.objects.v1.Objects"}
    for name in (*names, "google.rpc.BadRequest"):
        assert harness.admin.pool.FindFileContainingSymbol(name)
    for name, served in expected.items():
        methods = harness.admin.pool.FindServiceByName(name).methods_by_name
        assert list(methods) == [each.name for each in methods_of(served, built_in)]
    assert {"kube.networking.v1.NetworkPolicies", "kube.core.v1.EndpointsService"} < names


@pytest.mark.parametrize("kind", KINDS, ids=lambda kind: kind.resource)
def test_object_lifecycle_for_every_kind(harness: Harness, kind: SampleKind) -> None:
    group, _, version = kind.group_version.rpartition("/")
    served = scheme.load().by_plural(group, version, kind.plural)
    service = service_name(served).removeprefix("kube.")
    scope = SCOPE if kind.namespaced else {}
    tree = kind.make(1, "default", typed=kind.plural)
    tree["metadata"] |= scope
    if tree["metadata"]["name"] == "default-1":  # some kinds share their storage
        tree["metadata"]["name"] += f"-{KINDS.index(kind)}"
    normalise(served.type, tree)
    sent, ref = message_of(served.type, tree), {**scope, "name": tree["metadata"]["name"]}

    def call(method: str, request: Any, **metadata: str) -> Any:
        return harness.admin(f"{service}/{method}", request, **metadata)

    created = call("Create", sent)
    over_rest = harness.rest.get_settled(f"{kind.collection('default')}/{ref['name']}")
    obj = call("Get", ref)
    assert obj.metadata.uid == created.metadata.uid == over_rest["metadata"]["uid"]
    decoded = wire.decode(served.type, obj.SerializeToString())
    normalise(served.type, decoded)
    decoded = with_nulls(served.type, decoded)
    for key in over_rest.keys() - {"kind", "apiVersion", "metadata", "status"}:
        assert decoded[key] == over_rest[key]
    selected = {**scope, "labelSelector": f"typed={kind.plural}"}
    assert obj.metadata.uid in [each.metadata.uid for each in call("List", selected).items]
    events = call("Watch", ref)
    assert (next(events).type, events.cancel()) == ("ADDED", True)
    patched = call("Patch", {**ref, "patch": '{"metadata": {"labels": {"b": "c"}}}'})
    assert patched.metadata.labels["b"] == "c"
    only_labels = {"metadata": {**ref, "labels": {"d": "e"}}}
    assert {"b", "d"} < set(call("Apply", only_labels, field_manager="me").metadata.labels)
    assert call("Delete", ref).WhichOneof("result") in ("object", "status")


def test_zero_replicas_differ_from_unset(harness: Harness) -> None:
    for method, metadata in (("Create", {}), ("Apply", {"field_manager": "me"})):
        for name, spec, expected in (("zero", {"replicas": 0}, 0), ("unset", {}, 1)):
            body = deployment(f"{name}-{method.lower()}", **spec)
            created = harness.admin(f"{DEPLOYMENTS}/{method}", body, **metadata)
            assert (created.spec.HasField("replicas"), created.spec.replicas) == (True, expected)


@pytest.mark.quick
def test_update_status_scale_and_conflicts(harness: Harness) -> None:
    def call(method: str, request: Any, **metadata: str) -> Any:
        return harness.admin(f"{DEPLOYMENTS}/{method}", request, **metadata)

    strategy = {"rollingUpdate": {"maxSurge": {"strVal": "50%"}, "maxUnavailable": {"intVal": 2}}}
    ref = {**SCOPE, "name": "web"}
    first = call("Apply", deployment("web", replicas=3, strategy=strategy), field_manager="one")
    stored = harness.rest.get("/apis/apps/v1/namespaces/default/deployments/web")
    assert stored["spec"]["strategy"]["rollingUpdate"] == {"maxSurge": "50%", "maxUnavailable": 2}
    first.status.replicas, first.spec.replicas = 2, 9
    second = call("UpdateStatus", first)
    assert (second.status.replicas, second.spec.replicas) == (2, 3)
    assert rpc_error(call, "Update", first)[0] == "ABORTED"
    second.spec.paused = True
    assert call("Update", second).spec.paused
    assert call("PatchScale", {**ref, "patch": '{"spec": {"replicas": 4}}'}).spec.replicas == 4
    other = deployment("web", replicas=5)
    code, message = rpc_error(call, "Apply", other, field_manager="two")
    assert (code, ".spec.replicas" in message) == ("ABORTED", True)
    assert call("Apply", other, field_manager="two", force="true").spec.replicas == 5
    scale = call("GetScale", ref)
    scale.spec.replicas = 0
    assert call("UpdateScale", scale).spec.replicas == call("Get", ref).spec.replicas == 0
    assert call("Delete", ref, dry_run="All").status.status == "Success"
    terminating = call("Delete", {**ref, "options": {"propagationPolicy": "Foreground"}}).object
    assert list(terminating.metadata.finalizers) == ["foregroundDeletion"]


def test_subresources_such_as_binding_and_eviction_are_served(harness: Harness) -> None:
    ref = {**SCOPE, "name": "bound"}
    spec = {"containers": [{"name": "c", "image": "i"}], "terminationGracePeriodSeconds": 0}
    harness.admin("core.v1.Pods/Create", {"metadata": ref, "spec": spec})
    binding = {"metadata": ref, "target": {"name": "node-1"}}
    assert harness.admin("core.v1.Pods/CreateBinding", binding).code == 201
    assert harness.admin("core.v1.Pods/Get", ref).spec.nodeName == "node-1"
    assert harness.admin("core.v1.Pods/CreateEviction", {"metadata": ref}).status == "Success"
    assert rpc_error(harness.admin, "core.v1.Pods/Get", ref)[0] == "NOT_FOUND"


def test_pages_and_watches_continue_after_a_restart(harness: Harness) -> None:
    for number in range(3):
        metadata = {**SCOPE, "name": f"page-{number}", "labels": {"paged": "yes"}}
        harness.admin(f"{MAPS}/Create", {"metadata": metadata})
    selected = {**SCOPE, "labelSelector": "paged"}
    first = harness.admin(f"{MAPS}/List", {**selected, "limit": 2})
    harness.server.kill("apiserver")
    harness.server.start_apiserver()
    grpc.channel_ready_future(harness.admin.channel).result(60)
    token = getattr(first.metadata, "continue")
    second = harness.admin(f"{MAPS}/List", {**selected, "limit": 2, "continue": token})
    names = [each.metadata.name for each in (*first.items, *second.items)]
    assert names == ["page-0", "page-1", "page-2"]
    now = harness.admin(f"{MAPS}/List", selected).metadata.resourceVersion
    events = harness.admin(f"{MAPS}/Watch", {**selected, "resourceVersion": now})
    assert harness.admin(f"{MAPS}/DeleteCollection", selected).status == "Success"
    deleted = [next(events) for _ in names]
    events.cancel()
    assert {(each.type, each.object.metadata.name) for each in deleted} == {
        ("DELETED", name) for name in names
    }


def test_custom_resources_are_json_with_exact_integers(harness: Harness) -> None:
    version = custom_resources.version(subresources={"status": {}})
    custom_resources.define(harness.server, "widgets", version)
    resource = {"group": custom_resources.GROUP, "version": "v1", "resource": "widgets"}
    target, large = {"resource": resource, **SCOPE}, 2**63 - 1
    ref = {**target, "name": "a"}
    tree = {"apiVersion": f"{custom_resources.GROUP}/v1", "kind": "Widget"}
    tree |= {"metadata": {"name": "a"}, "spec": {"size": large, "text": "größe"}}

    def call(method: str, request: Any, **metadata: str) -> Any:
        return json.loads(harness.admin(f"{CUSTOM}/{method}", request, **metadata).json)

    events = harness.admin(f"{CUSTOM}/Watch", target)
    created = call("Create", {**target, "json": json.dumps(tree)})
    assert created["spec"] == call("Get", ref)["spec"] == tree["spec"]
    assert (json.loads(next(events).json), events.cancel()) == (created, True)
    assert [json.loads(each) for each in harness.admin(f"{CUSTOM}/List", target).items] == [created]
    status = {**ref, "resource": resource | {"subresource": "status"}}
    updated = call("Update", {**status, "json": json.dumps(created | {"status": {"n": -large}})})
    assert updated["status"] == {"n": -large}
    assert call("Patch", {**ref, "patch": '{"spec": {"b": 1}}'})["spec"]["b"] == 1
    applied = call("Apply", {**ref, "json": json.dumps(tree | {"x": 1})}, field_manager="me")
    assert applied["x"] == 1
    assert call("DeleteCollection", target, dry_run="All")["status"] == "Success"
    wrong = {**ref, "options": {"preconditions": {"uid": "other"}}}
    assert rpc_error(call, "Delete", wrong)[0] == "ABORTED"
    assert call("Delete", ref)["status"] == "Success"
    assert rpc_error(call, "Get", ref) == ("NOT_FOUND", 'widgets.stable.example.com "a" not found')
